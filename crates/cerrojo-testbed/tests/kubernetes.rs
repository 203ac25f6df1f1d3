//! A cluster of Kubernetes does what the testbed says of it. Ignored where its programs are missing.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a failed step fails the test")]

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::Path,
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use cerrojo_testbed::{
    Fault, KubeCluster, KubeScheduler, KubeUser, Process, Proxy, Relay, Request, Shared, need,
    need_namespaces,
};
use libtest_mimic::{Arguments, Failed, Trial};
use serde_json::{Value, json};

type Proof = fn(&KubeCluster, &str) -> Result<(), Failed>;

const LONG: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

fn main() -> ExitCode {
    let ignored = KubeCluster::PROGRAMS.iter().any(|program| need(program).is_ignored());
    let shared = Arc::new(Shared::default());
    let test = |name: &str, proof: Proof| {
        let shared = Arc::clone(&shared);
        let run = move || {
            let cluster = shared.get_or_start(|| KubeCluster::builder().audit().start())?;
            proof(&cluster, &cluster.namespace()?)
        };
        Trial::test(name, run).with_ignored_flag(ignored)
    };
    let alone = |name: &str, proof| Trial::test(name, proof).with_ignored_flag(ignored);
    let tests = vec![
        alone("both_servers_are_frozen_killed_restored_and_dropped", faults as fn() -> _),
        alone("a_failing_start_shows_the_log", failing_start),
        test("requests_and_kubectl_see_the_same_objects", objects),
        test("each_kubeconfig_names_its_user_port_and_namespace", kubeconfigs),
        test("a_bound_token_ends_with_its_secret", bound_token),
        test("a_pod_finds_its_account_and_a_rotated_token", pod)
            .with_ignored_flag(ignored || need_namespaces().is_ignored()),
        test("a_relay_breaks_requests_and_the_server_counts_those_that_came", relay),
        test("a_watch_streams_through_a_relay", watch),
        test("a_scheduler_releases_its_lease_when_stopped_and_not_when_killed", schedulers),
    ];
    drop(shared);
    libtest_mimic::run(&Arguments::from_args(), tests).exit_code()
}

fn leases(namespace: &str) -> String {
    format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases")
}

fn named(name: &str) -> Value {
    json!({ "metadata": { "name": name } })
}

fn get(cluster: &KubeCluster, path: &str) -> (u16, Value) {
    cluster.request("GET", path, &Value::Null).unwrap()
}

/// Creates a Lease, and returns its version.
fn create(cluster: &KubeCluster, namespace: &str, name: &str) -> u64 {
    let (status, lease) = cluster.request("POST", &leases(namespace), &named(name)).unwrap();
    assert_eq!(status, 201, "{lease}");
    lease["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}

/// Sends a `GET` as the admin, and returns the connection.
fn open(cluster: &KubeCluster, port: u16, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    let headers = format!("Host: 127.0.0.1\r\nAuthorization: Bearer {}", cluster.admin_token());
    write!(stream, "GET {path} HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
    stream
}

fn await_line(lines: &mut impl BufRead, part: &str) {
    assert!(lines.lines().any(|line| line.unwrap().contains(part)), "no {part}");
}

fn faults() -> Result<(), Failed> {
    let cluster = KubeCluster::start()?;
    let (token, lease) = (cluster.token("default", "app", HOUR)?, leases("default") + "/old");
    assert!(cluster.lease_requests("default").is_err());
    create(&cluster, "default", "old");
    let backup = cluster.back_up()?;

    cluster.freeze()?;
    let mut waiting = open(&cluster, cluster.plain_port(), &lease);
    waiting.set_read_timeout(Some(Duration::from_millis(200)))?;
    assert!(waiting.read(&mut [0]).is_err());
    cluster.thaw()?;
    waiting.set_read_timeout(Some(LONG))?;
    await_line(&mut BufReader::new(waiting), "200 OK");

    cluster.etcd().freeze()?;
    // When the time is over, the server answers 504 or cuts the connection.
    let late = cluster.request("GET", &format!("{lease}?timeout=200ms"), &Value::Null);
    assert!(matches!(late, Ok((504, _)) | Err(_)), "{late:?}");
    cluster.etcd().kill()?;
    cluster.etcd().restart()?;
    cluster.await_ready()?;
    let last = (0..50).map(|at| create(&cluster, "default", &format!("new-{at}"))).max().unwrap();

    cluster.kill()?;
    assert!(cluster.request("GET", &lease, &Value::Null).is_err());
    cluster.restore(&backup)?;
    assert!(create(&cluster, "default", "new-0") < last);
    assert_eq!(get(&cluster, &lease).0, 200);
    // The server still knows the token's user, who has no rights.
    assert_eq!(cluster.request_as(&token, "GET", &lease, &Value::Null)?.0, 403);

    let (ids, authority) = ([cluster.id(), cluster.etcd().id()], cluster.authority());
    drop(cluster);
    assert!(ids.iter().all(|id| !Path::new(&format!("/proc/{}", id.unwrap())).exists()));
    assert!(!authority.exists());
    Ok(())
}

fn failing_start() -> Result<(), Failed> {
    let error = KubeCluster::builder().option("no-such-flag", "1").start().unwrap_err();
    assert!(error.to_string().contains("unknown flag: --no-such-flag"), "{error}");
    Ok(())
}

fn objects(cluster: &KubeCluster, namespace: &str) -> Result<(), Failed> {
    assert_ne!(cluster.namespace()?, namespace);
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": { "name": "a" },
    });
    cluster.kubectl_with_input(&["apply", "-n", namespace, "-f", "-"], &lease.to_string())?;
    // The request is larger than a record of TLS, and its answer comes in chunks.
    let patch = json!({ "metadata": { "annotations": { "long": "x".repeat(200_000) } } });
    let (status, lease) = cluster.request("PATCH", &(leases(namespace) + "/a"), &patch)?;
    assert_eq!(status, 200);
    assert_eq!(lease["metadata"]["annotations"]["long"], "x".repeat(200_000));
    assert_eq!(get(cluster, "/readyz"), (200, json!("ok")));
    let error = cluster.kubectl(&["get", "-n", namespace, "lease/b"]).unwrap_err();
    assert!(error.to_string().contains("NotFound"), "{error}");
    cluster.kubectl(&["create", "-n", namespace, "deployment", "a", "--image=a"])?;
    cluster.kubectl(&[
        "create",
        "-n",
        namespace,
        "cronjob",
        "a",
        "--image=a",
        "--schedule=@daily",
    ])?;
    assert_eq!(get(cluster, "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas/exempt").0, 200);
    Ok(())
}

fn kubeconfigs(cluster: &KubeCluster, namespace: &str) -> Result<(), Failed> {
    let (token, proxy) = (cluster.token(namespace, "app", HOUR)?, Proxy::start(cluster.port())?);
    let kubectl = |user, words: &[&str]| {
        let file = cluster.kubeconfig(user, proxy.port(), namespace)?;
        cluster.kubectl(&[&["--kubeconfig", file.to_str().unwrap()], words].concat())
    };
    let who = |user| kubectl(user, &["auth", "whoami", "-o=jsonpath={..username} {..groups}"]);
    assert!(who(KubeUser::Token(&token))?.contains(&format!("serviceaccount:{namespace}:app ")));
    let ann = KubeUser::Certificate("ann", &["a", "b"]);
    assert_eq!(who(ann)?, r#"ann ["a","b","system:authenticated"]"#);
    assert!(cluster.certificate("ann", &["a", "b", "c"]).is_err());
    kubectl(KubeUser::Admin, &["get", "serviceaccount/app"])?;
    proxy.refuse()?;
    assert!(who(KubeUser::Admin).is_err());
    Ok(())
}

fn bound_token(cluster: &KubeCluster, namespace: &str) -> Result<(), Failed> {
    assert!(cluster.token(namespace, "app", Duration::from_secs(599)).is_err());
    let token = cluster.bound_token(namespace, "app", HOUR, "first")?;
    let other = cluster.bound_token(namespace, "app", HOUR, "second")?;
    cluster.await_status(&token, "/version", 200)?;
    let secret = format!("/api/v1/namespaces/{namespace}/secrets/first");
    assert_eq!(cluster.request("DELETE", &secret, &Value::Null)?.0, 200);
    cluster.await_status(&token, "/version", 401)?;
    Ok(cluster.await_status(&other, "/version", 200)?)
}

fn pod(cluster: &KubeCluster, namespace: &str) -> Result<(), Failed> {
    let had_secrets = Path::new("/var/run/secrets").exists();
    let pod = cluster.in_pod(namespace, &cluster.token(namespace, "first", HOUR)?)?;
    assert_eq!(fs::read_link(pod.folder().join("token"))?, Path::new("..data/token"));
    let script = r#"while read -r _; do "$0" auth whoami -o=jsonpath={..username}; echo; done"#;
    let mut shell = Process::spawn(pod.command("sh").args(["-c", script, KubeCluster::KUBECTL]))?;
    assert_eq!(shell.ask("", LONG)?, format!("system:serviceaccount:{namespace}:first"));
    pod.rotate(&cluster.token(namespace, "second", HOUR)?)?;
    assert_eq!(shell.ask("", LONG)?, format!("system:serviceaccount:{namespace}:second"));
    assert_eq!(fs::read_to_string(pod.folder().join("namespace"))?, namespace);
    assert_eq!(Path::new("/var/run/secrets").exists(), had_secrets);
    Ok(())
}

fn relay(cluster: &KubeCluster, namespace: &str) -> Result<(), Failed> {
    let relay = Relay::start(cluster.plain_port())?;
    assert_eq!(Request::new("GET", "/version").send(relay.port())?.status(), 401);
    let post = |name| {
        let request = Request::new("POST", &leases(namespace))
            .with_header("authorization", &format!("Bearer {}", cluster.admin_token()));
        Request { body: named(name).to_string().into(), ..request }.send(relay.port()).unwrap()
    };
    let faults = [Fault::Twice, Fault::Disowned(504), Fault::ReplyLost, Fault::Withheld];
    relay.plan("POST", &faults);
    assert_eq!(["a", "b", "c", "d", "e"].map(|name| post(name).status()), [409, 504, 0, 0, 201]);
    assert_eq!(relay.deliver_withheld()?, [201]);
    relay.plan("GET", &[Fault::Throttled(3)]);
    let throttled = open(cluster, relay.port(), &leases(namespace));
    await_line(&mut BufReader::new(throttled), "retry-after: 3");
    assert_eq!(relay.take_requests().len(), 7);
    assert_eq!(get(cluster, &leases(namespace)).1["items"].as_array().unwrap().len(), 5);
    let by_admin = |verb: &str, count| (("admin".to_owned(), verb.to_owned()), count);
    let counts = [by_admin("create", 6), by_admin("list", 1)];
    assert_eq!(cluster.lease_requests(namespace)?, counts.into());
    Ok(())
}

fn watch(cluster: &KubeCluster, namespace: &str) -> Result<(), Failed> {
    let (relay, path) =
        (Relay::start(cluster.plain_port())?, leases(namespace) + "?watch=true&resourceVersion=0");
    let mut events = BufReader::new(open(cluster, relay.port(), &path));
    await_line(&mut events, "200 OK");
    for name in ["first", "second"] {
        create(cluster, namespace, name);
        await_line(&mut events, &format!(r#""name":"{name}""#));
    }
    // The relay passes on the end of a watch, too.
    let mut short = String::new();
    open(cluster, relay.port(), &(path + "&timeoutSeconds=1")).read_to_string(&mut short)?;
    assert!(short.ends_with("\r\n0\r\n\r\n"), "{short}");
    Ok(())
}

fn schedulers(cluster: &KubeCluster, namespace: &str) -> Result<(), Failed> {
    let role = ["create", "role", "elect", "--verb=get,create,update", "--resource=leases"];
    let binding = ["create", "rolebinding", "elect", "--role=elect", "--user=go"];
    for words in [role, binding] {
        cluster.kubectl(&[&["-n", namespace], &words[..]].concat())?;
    }
    let file = cluster.kubeconfig(KubeUser::Certificate("go", &[]), cluster.port(), "default")?;
    let builder = KubeScheduler::builder(&file, namespace, "lead");
    let spec = || get(cluster, &(leases(namespace) + "/lead")).1["spec"].take();
    let first = builder.start()?;
    first.await_lead()?;
    assert_eq!(spec()["leaseDurationSeconds"], 15);
    first.stop()?;
    assert_eq!(spec()["holderIdentity"], "");

    let builder = builder.pace(HOUR, LONG, Duration::from_millis(200));
    let second = builder.start()?;
    second.await_lead()?;
    second.kill()?;
    assert_ne!(spec()["holderIdentity"], "");
    assert_eq!(spec()["leaseDurationSeconds"], 3600);
    assert!(!builder.start()?.has_led()?);
    Ok(())
}

//! The files of deploy/kubernetes for the store `kubernetes://`, on a real API server.
//!
//! There is no kubelet. A test reads an object back, and starts its container's command as the first process of a pod.

use std::{fs, io, os::unix::fs::symlink, process::Command, time::Duration};

use cerrojo_testbed::{KubePod, KubeUser, Request};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::{Servers, Site};
use crate::{
    suite::Tests,
    world::{Running, World, eventually},
};

pub(super) const TESTS: Tests<Servers> = &[
    ("one_pod_of_the_deployment_leads_and_term_hands_over", one_pod_leads),
    // Proves: once-per-period
    ("the_pods_of_the_cronjob_run_its_job_once_and_retry_a_failure", the_job_runs_once),
    ("the_role_is_the_one_that_a_missing_right_prints", the_role_is_the_printed_one),
    ("the_flow_schema_gives_renewals_the_priority_of_leader_elections", the_flow_schema_matches),
    ("the_server_refuses_a_misspelled_or_unrestricted_manifest", wrong_manifests_are_refused),
];

const ROLE: &str = include_str!("../../../../../deploy/kubernetes/role.yaml");
const LEADER: &str = include_str!("../../../../../deploy/kubernetes/leader.yaml");
const CRONJOB: &str = include_str!("../../../../../deploy/kubernetes/cronjob.yaml");
const FLOW_SCHEMA: &str = include_str!("../../../../../deploy/kubernetes/flowschema.yaml");

/// The user's program. It notes its run, and stays until a file tells its exit code. The file `alone` is locked until it is gone.
const PROGRAM: &str = r#"#!/bin/sh
exec 9> alone; flock -n 9 || touch overlap
trap 'touch "$POD.term"' TERM
echo $POD $CERROJO_TOKEN $CERROJO_PERIOD >> runs
until [ -e "$POD.exit" ]; do [ -e runs ] || exit; sleep 0.02; done
exit $(cat "$POD.exit")
"#;

/// Applies a manifest with strict validation, and returns the object as the server has it. Each warning is an error.
fn apply(site: &Site, manifest: &str) -> io::Result<Value> {
    let namespace = &site.store.namespace;
    // The level `enforce` looks only at pods, and `warn` at their templates too.
    let labels = json!({"metadata": {"labels": {"pod-security.kubernetes.io/warn": "restricted"}}});
    site.cluster.request("PATCH", &format!("/api/v1/namespaces/{namespace}"), &labels)?;
    let words = ["apply", "--server-side", "--validate=strict", "--warnings-as-errors", "-ojson"];
    let words = [&words[..], &["-n", namespace, "-f-"]].concat();
    Ok(serde_json::from_str(&site.cluster.kubectl_with_input(&words, manifest)?)?)
}

/// The pods of one template.
struct Workload<'a> {
    world: &'a World,
    container: &'a Value,
    account: KubePod,
}

impl<'a> Workload<'a> {
    /// The image is the folder `bin`, with cerrojo and the user's program.
    fn of(site: &'a Site, template: &'a Value) -> Self {
        let (Site { cluster, world, .. }, namespace) = (site, &site.store.namespace);
        let container = &template["spec"]["containers"][0];
        fs::create_dir(world.path("bin")).unwrap();
        symlink(env!("CARGO_BIN_EXE_cerrojo"), world.path("bin/cerrojo")).unwrap();
        let program = world.path("bin").join(text(&container["args"][0]));
        // A file that this process has written may still be open in a child of another test, and then cannot be run. A copy can.
        fs::write(world.path("program"), PROGRAM).unwrap();
        let copied = Command::new("install").arg(world.path("program")).arg(program).status();
        assert!(copied.unwrap().success());
        let account = text(&template["spec"]["serviceAccountName"]);
        let token = cluster.token(namespace, account, Duration::from_secs(3_600)).unwrap();
        Self { world, container, account: cluster.in_pod(namespace, &token).unwrap() }
    }

    fn words(&self) -> impl Iterator<Item = &'a str> {
        ["command", "args"].into_iter().flat_map(|key| items(&self.container[key])).map(text)
    }

    fn option(&self, name: &str) -> &'a str {
        self.words().find_map(|word| word.strip_prefix(name)?.strip_prefix('=')).unwrap()
    }

    /// Starts the container's command, with a free port in place of its own.
    fn start(&self, pod: &str) -> Running {
        let mut command = self.world.prepare(self.account.command("unshare"));
        command.args(["--pid", "--kill-child", "--mount-proc"]);
        let port = format!(":{}", self.container["ports"][0]["containerPort"]);
        command.args(self.words().map(|word| word.replace(&port, ":0")));
        let path = format!("{}:/usr/bin:/bin", self.world.path("bin").display());
        command.env("PATH", path).env("POD", pod);
        command.env_remove("CERROJO_STORE").env_remove("POD_NAMESPACE");
        for variable in items(&self.container["env"]) {
            command.env(text(&variable["name"]), text(&variable["value"]));
        }
        Running::start(command)
    }

    /// Whether this probe of the container passes.
    fn passes(&self, pod: &Running, probe: &str) -> bool {
        let get = &self.container[probe]["httpGet"];
        assert_eq!(get["port"], self.container["ports"][0]["name"]);
        passes(pod, text(&get["path"]))
    }

    /// The pod, the token and any period of each run so far.
    fn runs(&self) -> Vec<Vec<String>> {
        assert!(!self.world.path("overlap").exists());
        let runs = self.world.read("runs");
        runs.lines().map(|line| line.split(' ').map(str::to_owned).collect()).collect()
    }

    fn end_program(&self, pod: &str, code: u8) {
        fs::write(self.world.path("code"), code.to_string()).unwrap();
        fs::rename(self.world.path("code"), self.world.path(&format!("{pod}.exit"))).unwrap();
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

fn passes(pod: &Running, path: &str) -> bool {
    let port = || {
        let said = pod.said();
        let (_, rest) = said.split_once("http://0.0.0.0:")?;
        rest.split_once(|letter: char| !letter.is_ascii_digit())?.0.parse().ok()
    };
    eventually("it listens", || port().is_some());
    Request::new("GET", path).send(port().unwrap()).unwrap().status() == 200
}

/// Sends TERM to the container's first process, which is the only child of `unshare`.
fn terminate(pod: &Running) {
    let child = fs::read_to_string(format!("/proc/{0}/task/{0}/children", pod.id())).unwrap();
    kill_process(Pid::from_raw(child.trim().parse().unwrap()).unwrap(), Signal::TERM).unwrap();
}

fn one_pod_leads(servers: &Servers) {
    let site = servers.namespace();
    let deployment = apply(&site, LEADER).unwrap();
    let template = &deployment["spec"]["template"];
    let pods = Workload::of(&site, template);
    let grace: u64 = pods.option("--grace").trim_end_matches('s').parse().unwrap();
    assert!(template["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap() > grace + 5);

    let one = pods.start("one");
    eventually("one leads", || pods.runs().len() == 1);
    let [two, three] = ["two", "three"].map(|name| pods.start(name).waiting());
    // A rolling update goes on only if a standby is ready.
    for pod in [&one, &two, &three] {
        eventually("it is ready", || pods.passes(pod, "readinessProbe"));
        assert!(pods.passes(pod, "livenessProbe"));
    }
    assert_eq!([&one, &two, &three].map(|pod| passes(pod, "/leader")), [true, false, false]);
    let owner = site.world.objects(&["show", "scheduler"])[0]["owner"].clone();
    let table = site.kubectl(&["get", "leases"]);
    assert!(
        table.lines().any(|it| it.contains("scheduler") && it.contains(text(&owner))),
        "{table}"
    );

    terminate(&three);
    three.finish().assert_code(143);
    terminate(&one);
    site.world.await_file("one.term");
    assert!(passes(&one, "/leader"), "it leads until its program has ended");
    pods.end_program("one", 0);
    one.finish().assert_code(0);
    let holder = site.world.objects(&["show", "scheduler"])[0]["owner"].clone();
    assert_ne!(holder, owner, "the lock was not released");
    eventually("two leads", || pods.runs().len() == 2 && passes(&two, "/leader"));
    let tokens = Vec::from_iter(pods.runs().iter().map(|run| run[1].parse::<u64>().unwrap()));
    assert!(tokens[0] < tokens[1], "{tokens:?}");
    pods.end_program("two", 0);
    two.finish().assert_code(0);
}

fn the_job_runs_once(servers: &Servers) {
    let site = servers.namespace();
    let cronjob = apply(&site, CRONJOB).unwrap();
    let (spec, job) = (&cronjob["spec"], &cronjob["spec"]["jobTemplate"]["spec"]);
    let pods = Workload::of(&site, &job["template"]);
    assert_eq!(pods.option("--once-at"), spec["schedule"]);
    assert_eq!(pods.option("--zone"), spec["timeZone"]);
    assert_eq!(pods.option("--retries"), job["backoffLimit"].to_string());

    pods.end_program("failed", 3);
    pods.start("failed").finish().assert_code(3);
    let one = pods.start("one");
    eventually("it runs again", || pods.runs().len() == 2);
    let twin = pods.start("twin");
    eventually("its twin waits", || site.world.objects(&["show", "report"])[0]["waiting"] == 1);
    ["one", "twin", "late"].into_iter().for_each(|pod| pods.end_program(pod, 0));
    one.finish().assert_code(0);
    twin.finish().assert_code(0);
    pods.start("late").finish().assert_code(0);
    // A new period may begin during the test, and rightly has a run of its own.
    let runs = pods.runs();
    assert!(runs[1..].is_sorted_by(|one, next| one[2] < next[2]), "{runs:?}");
    assert_eq!(site.world.objects(&["jobs"])[0]["last_run"]["state"], "succeeded");
}

fn the_role_is_the_printed_one(servers: &Servers) {
    let site = servers.namespace();
    let (cluster, bare) = (&site.cluster, site.cluster.namespace().unwrap());
    let token = cluster.token(&bare, "default", Duration::from_secs(3_600)).unwrap();
    let file = cluster.kubeconfig(KubeUser::Token(&token), cluster.port(), &bare).unwrap();
    let world = World::on(format!("kubernetes://?kubeconfig={}", file.display()));
    let refused = world.run(&["lead", "x", "--", "true"]);
    refused.assert_code(69);
    for command in refused.stderr.split("kubectl ").skip(1) {
        let words = command.trim_end_matches([';', ' ', '\n']).split(' ');
        cluster.kubectl(&Vec::from_iter(words)).unwrap();
    }
    let printed =
        cluster.kubectl(&["-n", &bare, "get", "role", "cerrojo-leases", "-ojson"]).unwrap();
    let printed: Value = serde_json::from_str(&printed).unwrap();
    assert_eq!(apply(&site, ROLE).unwrap()["items"][1]["rules"], printed["rules"]);
}

fn the_flow_schema_matches(servers: &Servers) {
    let site = servers.namespace();
    let ours = format!("namespace: {}", site.store.namespace);
    apply(&site, &FLOW_SCHEMA.replace("namespace: default", &ours)).unwrap();
    let series = "apiserver_flowcontrol_dispatched_requests_total\
                  {flow_schema=\"cerrojo\",priority_level=\"leader-election\"} ";
    let count = || {
        let (_, metrics) = site.cluster.request("GET", "/metrics", &Value::Null).unwrap();
        let count = text(&metrics).lines().find_map(|line| line.strip_prefix(series));
        count.map_or(0, |count| count.parse::<u64>().unwrap())
    };
    eventually("the server uses it", || site.world.attempt(&["x"]) == 0 && count() > 0);
    let before = count();
    assert_eq!(site.world.attempt(&["x"]), 0);
    assert!(count() >= before + 4, "two reads, a grant and a release");
}

/// Without this, the tests above would also pass if the server checked nothing.
fn wrong_manifests_are_refused(servers: &Servers) {
    let site = servers.namespace();
    let refusal = |right, wrong| apply(&site, &LEADER.replace(right, wrong)).err();
    let misspelled = refusal("readinessProbe:", "readynessProbe:").unwrap();
    assert!(misspelled.to_string().contains("readynessProbe"), "{misspelled}");
    // The server may take a moment to see the namespace's label.
    eventually("a warning", || {
        refusal("drop: [ALL]", "drop: []").is_some_and(|it| it.to_string().contains("restricted"))
    });
}

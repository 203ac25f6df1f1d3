//! The systemd unit, the Dockerfile and the Kubernetes manifests of deploy/. No image is built.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

use cerrojo_testbed::{PostgresServer, temporary_folder};
use cerrojo_tests::{block_until, lock_server::LockServer};
use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::support::{
    Api, FIRST,
    Needed::{File, Program},
    SECOND, Secrets, cerrojo, clients, read, repository, run, test,
};

const UNIT: &str = "deploy/systemd/cerrojo.service";
const MANIFESTS: &str = "deploy/kubernetes/cerrojo.yaml";
const PACKAGES: &str = "target/peers/python";
const VALIDATOR: &str = "target/peers/python/kubernetes_validate";

pub(crate) fn tests() -> Vec<Trial> {
    let needs = [File(VALIDATOR), Program("postgres")];
    vec![
        test(&[Program("systemd-analyze")], the_unit_is_valid_and_hardened),
        test(&[], the_command_of_the_unit_serves),
        test(&[], the_command_of_the_image_serves),
        test(&[], each_copied_file_is_unpacked),
        test(&needs[..1], the_manifests_fit_the_schemas),
        test(&needs[..1], the_manifests_refer_to_each_other),
        test(&needs, two_pods_share_a_lock_and_follow_their_secrets),
    ]
}

/// Starts a file's arguments, with the folder of `secrets` for /etc/cerrojo and with a free port.
fn start(arguments: &[&str], secrets: &Secrets) -> (LockServer, Api) {
    let arguments = arguments.strip_prefix(&["--json"]).unwrap_or(arguments);
    let here =
        |word: &&str| word.replace("/etc/cerrojo/", &secrets.path("")).replace(":7420", ":0");
    let words: Vec<_> = arguments.strip_prefix(&["serve"]).unwrap().iter().map(here).collect();
    let server = LockServer::start(cerrojo(), &Vec::from_iter(words.iter().map(String::as_str)));
    let server = server.unwrap();
    assert!(server.url().starts_with("https://0.0.0.0:"), "{}", server.url());
    let api = Api::with_tls(&server, secrets);
    (server, api)
}

/// Asserts that a server with these arguments grants a lock only to a known client, and exits with 0 on TERM.
fn assert_serves(arguments: &[&str]) {
    let secrets = Secrets::new();
    let (mut server, api) = start(arguments, &secrets);
    let request = json!({"name": "report"});
    assert_eq!(api.post("/v1/acquire", &request)["kind"], "unauthenticated");
    assert!(api.bearer(FIRST[0]).post("/v1/acquire", &request)["token"].is_string());
    assert!(server.terminate().unwrap().success());
}

fn the_unit_is_valid_and_hardened() {
    let folder = temporary_folder("unit-").unwrap();
    let unit = read(UNIT).replace("/usr/bin/cerrojo", cerrojo().to_str().unwrap());
    let file = folder.path().join("cerrojo.service");
    fs::write(&file, unit).unwrap();
    let analyze = |words: &[&str]| run(Command::new("systemd-analyze").args(words).arg(&file));
    // systemd-analyze also reports on the machine's own units.
    let warnings = analyze(&["verify", "--man=no"]);
    assert!(!warnings.contains("cerrojo.service"), "{warnings}");
    // The threshold is an exposure of 2 out of 10.
    analyze(&["security", "--offline=true", "--threshold=20"]);
}

fn the_command_of_the_unit_serves() {
    let unit = read(UNIT).replace("\\\n", " ");
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/cerrojo "));
    assert_serves(&Vec::from_iter(line.unwrap().split_whitespace()));
}

/// The arguments of the instructions that start like this.
fn instructions(start: &str) -> Vec<String> {
    let text = read("deploy/docker/Dockerfile").replace("\\\n", " ");
    text.lines().filter_map(|line| line.strip_prefix(start)).map(String::from).collect()
}

fn the_command_of_the_image_serves() {
    assert_eq!(instructions("ENTRYPOINT "), [r#"["/usr/bin/cerrojo"]"#]);
    let command = &instructions("CMD ")[0];
    assert_serves(&serde_json::from_str::<Vec<&str>>(command).unwrap());
}

/// The archive is a stand-in, with the layout that docs/install.md describes.
fn each_copied_file_is_unpacked() {
    assert_eq!(instructions("COPY target/"), ["dist/cerrojo-*-linux.tar.gz /build/"]);
    assert!(read(".dockerignore").ends_with("\n*\n!target/dist/cerrojo-*-linux.tar.gz\n"));
    let build = temporary_folder("image-").unwrap();
    let shell = |script: &str| run(Command::new("sh").args(["-ec", script]).current_dir(&build));
    shell(
        "top=cerrojo-1.0.0-x86_64-linux
        for file in bin/cerrojo share/doc/cerrojo/NOTICES.txt; do install -D /dev/null $top/$file; done
        tar -czf $top.tar.gz $top",
    );
    shell(instructions("RUN ").last().unwrap());
    let copies = instructions("COPY --from=files ").join(" ");
    let sources = Vec::from_iter(copies.split(' ').filter_map(|word| word.strip_prefix("/build/")));
    assert!(sources.contains(&"unpacked/bin/cerrojo"));
    for source in sources {
        assert!(fs::exists(build.path().join(source)).unwrap(), "{source}");
    }
}

fn python() -> Command {
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", repository(PACKAGES));
    python
}

/// The Deployment, the Service and the PodDisruptionBudget.
fn manifests() -> [Value; 3] {
    let script =
        "import json, sys, yaml; print(json.dumps([*yaml.safe_load_all(open(sys.argv[1]))]))";
    serde_json::from_str(&run(python().args(["-c", script]).arg(repository(MANIFESTS)))).unwrap()
}

fn the_manifests_fit_the_schemas() {
    let validate = |version: &str, file: &Path| {
        let mut command = python();
        command.args(["-m", "kubernetes_validate", "--strict", "-k", version]).arg(file);
        command
    };
    for version in ["1.30", "1.37"] {
        let said = run(&mut validate(version, &repository(MANIFESTS)));
        assert_eq!(said.matches(" passed ").count(), 3, "{said}");
    }
    let folder = temporary_folder("manifests-").unwrap();
    let misspelled = folder.path().join("misspelled.yaml");
    fs::write(&misspelled, read(MANIFESTS).replace("preStop:", "prestop:")).unwrap();
    assert!(!validate("1.30", &misspelled).output().unwrap().status.success());
}

fn the_manifests_refer_to_each_other() {
    let [deployment, service, budget] = manifests();
    let template = &deployment["spec"]["template"];
    let labels = &template["metadata"]["labels"];
    assert_eq!(&deployment["spec"]["selector"]["matchLabels"], labels);
    assert_eq!(&budget["spec"]["selector"]["matchLabels"], labels);
    assert_eq!(&service["spec"]["selector"], labels);
    let container = &template["spec"]["containers"][0];
    let port = &container["ports"][0];
    assert_eq!(service["spec"]["ports"][0]["targetPort"], port["name"]);
    assert!(probes(container).all(|get| get["port"] == port["name"] && get["scheme"] == "HTTPS"));
    let listen = format!("--listen=0.0.0.0:{}", port["containerPort"]);
    assert!(arguments(container).contains(&listen.as_str()));
    let sleep = container["lifecycle"]["preStop"]["sleep"]["seconds"].as_u64().unwrap();
    assert!(template["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap() > sleep + 15);
}

fn two_pods_share_a_lock_and_follow_their_secrets() {
    let [deployment, ..] = manifests();
    let pod = &deployment["spec"]["template"]["spec"];
    let container = &pod["containers"][0];
    let (secrets, _postgres) = on_postgres();
    mount(pod, &secrets, "..1");
    let start_pod = || start(&arguments(container), &secrets);
    let ((mut one, to_one), (_other, to_other)) = (start_pod(), start_pod());
    for path in probes(container).map(|get| get["path"].as_str().unwrap()) {
        block_until(path, || to_one.status(path) == "200");
    }
    let (to_one, to_other_as_first) = (to_one.bearer(FIRST[0]), to_other.bearer(FIRST[0]));
    let request = json!({"name": "report", "owner": "1".repeat(32), "ttl": "10m"});
    block_until("a grant", || to_one.post("/v1/acquire", &request)["token"].is_string());
    assert!(one.terminate().unwrap().success());
    block_until("a renewal", || to_other_as_first.post("/v1/renew", &request)["token"].is_string());
    secrets.write("clients.toml", &clients(SECOND));
    mount(pod, &secrets, "..2");
    block_until("the new client", || to_other.bearer(SECOND[0]).status("/v1/info") == "200");
}

fn probes(container: &Value) -> impl Iterator<Item = &Value> {
    let names = ["startupProbe", "livenessProbe", "readinessProbe"];
    names.into_iter().map(|name| &container[name]["httpGet"])
}

fn arguments(container: &Value) -> Vec<&str> {
    container["args"].as_array().unwrap().iter().map(|word| word.as_str().unwrap()).collect()
}

fn on_postgres() -> (Secrets, PostgresServer) {
    let (secrets, postgres) = (Secrets::new(), PostgresServer::builder().fast().start().unwrap());
    // The longer limit outlasts a stall.
    let url = format!("{}?call_limit_ms=30000", postgres.url("postgres", "postgres"));
    run(Command::new(cerrojo()).args(["store", "init"]).env("CERROJO_STORE", &url));
    secrets.write("store.url", &format!("{url}\n"));
    (secrets, postgres)
}

/// The files of a Secret, by the command in the manifests' first comment that creates it.
fn keys(secret: &str) -> Vec<String> {
    let text = read(MANIFESTS);
    let line = text.lines().find(|line| {
        line.starts_with("#   kubectl create secret ") && line.split(' ').any(|word| word == secret)
    });
    let options = line.unwrap().split(' ').filter_map(|word| word.split_once('='));
    options.map(|(_, file)| file.to_owned()).collect()
}

/// Writes each Secret as the kubelet does: into a new folder, to which one link then switches.
fn mount(pod: &Value, secrets: &Secrets, version: &str) {
    let mounts = pod["containers"][0]["volumeMounts"].as_array().unwrap();
    for (mount, volume) in mounts.iter().zip(pod["volumes"].as_array().unwrap()) {
        assert_eq!(mount["name"], volume["name"]);
        let path = mount["mountPath"].as_str().unwrap().strip_prefix("/etc/cerrojo/").unwrap();
        let folder = secrets.folder().join(path);
        fs::create_dir_all(folder.join(version)).unwrap();
        for key in keys(volume["secret"]["secretName"].as_str().unwrap()) {
            fs::copy(secrets.path(&key), folder.join(version).join(&key)).unwrap();
            if !folder.join(&key).is_symlink() {
                symlink(format!("..data/{key}"), folder.join(&key)).unwrap();
            }
        }
        symlink(version, folder.join("..data_tmp")).unwrap();
        fs::rename(folder.join("..data_tmp"), folder.join("..data")).unwrap();
    }
}

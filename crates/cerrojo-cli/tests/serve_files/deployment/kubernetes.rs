//! deploy/kubernetes/cerrojo.yaml

use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

use cerrojo_testbed::{PostgresServer, temporary_folder};
use libtest_mimic::Trial;
use serde_json::{Value, json};

use cerrojo_tests::block_until;

use crate::{
    programs::{
        Needed::{File, Program},
        cerrojo, read, repository, run, test,
    },
    secrets::{FIRST, SECOND, Secrets, clients},
};

const MANIFESTS: &str = "deploy/kubernetes/cerrojo.yaml";
const PACKAGES: &str = "target/peers/python";
const VALIDATOR: &str = "target/peers/python/kubernetes_validate";

pub(super) fn tests() -> Vec<Trial> {
    let needs = [File(VALIDATOR), Program("postgres")];
    vec![
        test(&needs[..1], the_manifests_fit_the_schemas),
        test(&needs[..1], the_manifests_refer_to_each_other),
        test(&needs, two_pods_share_a_lock_and_follow_their_secrets),
    ]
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
    let start = || super::start(&arguments(container), &secrets);
    let ((mut one, to_one), (_other, to_other)) = (start(), start());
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

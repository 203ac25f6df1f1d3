//! The examples as programs of their own.

use std::process::Command;

use cerrojo_testbed::Process;
use cerrojo_tests::{LONG, block_until};

use super::{language::Example, scene::NAME};
use crate::support::{Api, FIRST, Secrets, serve};

pub(crate) fn runs_its_demo_over_tls_and_never_shows_the_bearer_token(example: &Example) {
    let secrets = Secrets::new();
    let [cert, key, clients] =
        ["tls.crt", "tls.key", "clients.toml"].map(|name| secrets.path(name));
    let (server, _) = serve(&["--tls-cert", &cert, "--tls-key", &key, "--tokens", &clients]);
    let api = Api::with_tls(&server, &secrets).bearer(FIRST[0]);
    let demo = |bearer: &str| {
        let mut command = example.demo(NAME);
        command.env("CA", secrets.path("ca.crt")).env("CERROJO_BEARER", bearer);
        command.envs([("CERROJO_TTL_SECONDS", "600"), ("CERROJO_LABEL", "demo")]);
        start(command.env("CERROJO_URL", server.url()))
    };

    // As an editor on Windows saves it.
    let known = demo(&format!("\u{feff}{} \r\n", FIRST[0]));
    block_until("the grant", || api.about("/v1/lock", NAME)["label"] == "demo");
    let lock = api.about("/v1/lock", NAME);
    let (code, said) = finish(known);
    let token = lock["token"].as_str().unwrap();
    let work = format!("holding with token {token}\nwrote hello with token {token}");
    assert!(code == Some(0) && said.contains(&work), "{code:?}: {said}");
    assert_eq!(api.about("/v1/lock", NAME)["held"], false);

    let (code, said) = finish(demo("s3cr3t\ns3cr3t\r"));
    assert!(code == Some(1) && said.contains("unauthenticated"), "{code:?}: {said}");
    assert!(!said.contains("s3cr3t") && !said.contains("holding"), "{said}");
}

pub(crate) fn refuses_an_odd_list_of_servers_in_one_line(example: &Example) {
    let at = format!("127.0.0.1:{}", example.default_server.port());
    for list in [
        "http://A/,A/",
        "http://,A",
        "http://A,A,http://A",
        "A",
        "http://:s3cr3t@A",
        " ",
        "http://A,",
    ] {
        let url = list.replace('A', &at);
        let (code, said) = finish(start(example.demo(NAME).env("CERROJO_URL", url)));
        assert!(code > Some(0) && said.contains("CERROJO_URL must"), "{list}: {code:?}: {said}");
        assert!(said.lines().count() == 1 && !said.contains("s3cr3t"), "{list}: {said}");
    }
}

pub(crate) fn takes_an_empty_setting_as_its_default(example: &Example) {
    let settings = ["URL", "BEARER", "TTL_SECONDS", "WAIT_SECONDS", "LABEL"];
    let empty = settings.map(|name| (format!("CERROJO_{name}"), ""));
    let (code, said) = finish(start(example.demo(NAME).envs(empty)));
    assert!(code == Some(1) && said.contains("the default server"), "{code:?}: {said}");
    // That is how JavaScript prints an error without a name.
    assert!(!said.contains("failed: Error"), "{said}");
}

fn start(command: &mut Command) -> Process {
    Process::spawn(command).unwrap()
}

/// Types one line, and returns the exit code and all that the demo has said.
fn finish(mut demo: Process) -> (Option<i32>, String) {
    // The demo may have ended already.
    drop(demo.say("hello"));
    demo.hang_up();
    let said = demo.rest(LONG).unwrap().join("\n");
    (demo.wait(LONG).unwrap().code(), said)
}

//! The commands of the manual, as typed.

use cerrojo_testbed::Certificates;
use cerrojo_tests::LONG;
use libtest_mimic::Trial;
use serde_json::Value;

use crate::support::{Namespace, OWNER, assert_fields, block, needing, text, until};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        needing(Namespace::PROGRAMS, the_first_page_starts_takes_and_holds),
        needing(Namespace::PROGRAMS, a_client_is_added_and_served_on_every_address),
        needing(Namespace::PROGRAMS, another_address_needs_tls_and_credentials_or_their_waivers),
    ]
}

fn json(line: &str) -> Value {
    serde_json::from_str(line).unwrap_or_else(|_| panic!("no JSON: {line}"))
}

fn the_first_page_starts_takes_and_holds() {
    let namespace = Namespace::new();
    let server = namespace.start(&format!("2>log {}", block("docs/server.md", "cerrojo serve\n")));
    assert!(server.line(LONG).unwrap().contains("http://127.0.0.1:7420"));
    assert!(namespace.run("curl -sf http://127.0.0.1:7420/").contains("<html"));

    let session = block("docs/server.md", "/v1/acquire");
    let lines: Vec<_> = session.lines().map(|line| line.trim_start_matches("$ ")).collect();
    let grant = json(&namespace.run(lines[0]));
    let shown: Vec<_> = json(lines[1]).as_object().unwrap().keys().cloned().collect();
    assert_fields(&grant, &shown.join(" "));
    let as_owner = |line: &str| json(&namespace.run(&line.replace(OWNER, text(&grant["owner"]))));
    assert_eq!(as_owner(lines[2])["token"], grant["token"]);
    assert_eq!(as_owner(lines[3])["released"], true);

    let answers = namespace.run(&block("docs/server.md", "/v1/once"));
    let answers = Vec::from_iter(answers.lines().map(json));
    assert_eq!(answers[0]["yours"], true);
    assert_eq!(answers[1]["job"]["last_success"]["period"], answers[0]["run"]["period"]);

    let curl = namespace.start(&block("docs/server.md", "/v1/hold"));
    assert_eq!(json(&curl.line(LONG).unwrap())["event"], "granted");
    // The command line has the same default store.
    let is_held = || json(&namespace.run("cerrojo show report --json || true"))["held"] == true;
    assert!(is_held());
    drop(curl);
    until("the lock is free", || !is_held());
}

fn a_client_is_added_and_served_on_every_address() {
    let (namespace, certificates) = (Namespace::new(), Certificates::new().unwrap());
    namespace.files.copy("server.pem", &certificates.server());
    namespace.files.copy("server.key", &certificates.server_key());
    namespace.files.copy("ca.pem", &certificates.authority());
    let bearer =
        namespace.run(&(block("docs/server/operations.md", "openssl rand") + "printf $bearer"));
    let start = block("docs/server.md", "--tls-cert");
    let server = namespace
        .start(&format!("2>log {}", start.replace("postgres://app@db.example/app", "local:")));
    assert!(server.line(LONG).unwrap().contains("https://"));

    let acquire =
        |name: &str| {
            let curl = format!("curl -s --cacert ca.pem -H 'Authorization: Bearer {bearer}'");
            json(&namespace.run(&format!(
                r#"{curl} https://localhost:7420/v1/acquire -d '{{"name": "{name}"}}'"#
            )))
        };
    assert_eq!(acquire("billing/run")["name"], "billing/run");
    assert_eq!(acquire("shop/run")["kind"], "forbidden");
}

fn another_address_needs_tls_and_credentials_or_their_waivers() {
    let (namespace, certificates) = (Namespace::new(), Certificates::new().unwrap());
    namespace.files.copy("server.pem", &certificates.server());
    namespace.files.copy("server.key", &certificates.server_key());
    namespace.run(&block("docs/server/operations.md", "openssl rand"));
    let (tls, tokens) = ("--tls-cert server.pem --tls-key server.key", "--tokens clients.toml");
    let start = |options: &str| namespace.start(&format!("cerrojo serve --listen {options} 2>&1"));
    for (options, hint) in [
        ("0.0.0.0:7420".to_owned(), "--without-tls"),
        ("[::]:7420".to_owned(), "--without-tls"),
        (format!("0.0.0.0:7420 {tokens}"), "--without-tls"),
        ("0.0.0.0:7420 --without-credentials".to_owned(), "--without-tls"),
        (format!("0.0.0.0:7420 {tls}"), "--without-credentials"),
        ("0.0.0.0:7420 --without-tls".to_owned(), "--without-credentials"),
    ] {
        let mut server = start(&options);
        assert!(!server.wait(LONG).unwrap().success());
        let message = server.rest(LONG).unwrap().concat();
        assert!(message.contains(hint), "{options}: {message}");
    }

    let _server = start("0.0.0.0:7420 --without-tls --without-credentials");
    // A proxy in front of it passes on its own name.
    let info = "curl -s -H 'Host: locks.example' localhost:7420/v1/info || true";
    until("the server answers", || namespace.run(info).contains("version"));
}

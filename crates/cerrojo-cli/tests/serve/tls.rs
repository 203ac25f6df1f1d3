//! TLS and client certificates, with curl as the client.

use std::{fs, path::Path};

use cerrojo_testbed::{Certificates, Process};
use cerrojo_tests::{LONG, lock_server::LockServer};
use libtest_mimic::Trial;

use crate::support::{
    ALL, Answer, Files, block, command, curl, entry, needing, refusal, serve, test, until,
};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        needing(&["curl"], new_certificates_apply_to_new_connections),
        needing(&["curl"], a_wrong_certificate_leaves_the_last_good_one),
        needing(&["curl"], both_versions_of_http_are_offered),
        needing(&["curl"], the_key_may_be_in_the_certificates_file),
        needing(&["curl"], a_client_is_known_by_its_certificate_or_its_bearer_token),
        needing(&["curl", "openssl"], a_certificate_may_name_its_client_by_a_uri),
        needing(&["curl", "openssl"], the_client_certificate_of_the_manual_is_accepted),
        test(wrong_files_stop_the_start_and_are_named),
    ]
}

/// A server with copies of the certificates, which a test can replace.
struct Site {
    server: LockServer,
    files: Files,
}

impl Site {
    fn start(certificates: &Certificates, clients: Option<(&Path, &str)>) -> Self {
        let files = Files::new();
        let cert = files.copy("server.pem", &certificates.server());
        let key = files.copy("server.key", &certificates.server_key());
        let mut arguments = vec![format!("--tls-cert={cert}"), format!("--tls-key={key}")];
        if let Some((authority, tokens)) = clients {
            arguments.push(format!("--tls-client-ca={}", files.copy("ca.pem", authority)));
            arguments.push(format!("--tokens={}", files.put("clients.toml", tokens)));
        }
        let (server, _) = serve(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
        Self { server, files }
    }

    fn get(&self, target: &str, trusting: &Certificates, more: &[&str]) -> Result<Answer, String> {
        let authority = trusting.authority();
        let arguments = [&["--cacert", name(&authority)], more].concat();
        curl(&format!("{}{target}", self.server.url()), &arguments)
    }

    fn info_as(&self, trusting: &Certificates, cert: &Path, key: &Path) -> Result<Answer, String> {
        self.get("/v1/info", trusting, &["--cert", name(cert), "--key", name(key)])
    }
}

fn name(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn certified(client: &str, certificate: &str) -> String {
    format!(
        "[[client]]\nname = {client:?}\ncertificate = {certificate:?}\nprefixes = [\"\"]\nrights = {ALL:?}\n"
    )
}

fn both_versions_of_http_are_offered() {
    let certificates = Certificates::new().unwrap();
    let site = Site::start(&certificates, None);
    assert!(site.server.url().starts_with("https://"));
    for (option, version) in [("--http1.1", "HTTP/1.1 "), ("--http2", "HTTP/2 ")] {
        let fields = format!(r#"{{"name": "{option}"}}"#);
        let answer = site.get("/v1/acquire", &certificates, &[option, "-d", &fields]).unwrap();
        assert!(answer.ok()["name"] == option && answer.head.starts_with(version), "{answer:?}");
    }
    site.get("/v1/info", &certificates, &["--tls-max", "1.2"]).unwrap().ok();
    let plain = curl(&format!("http://{}/v1/info", site.server.address()), &[]);
    assert!(!plain.is_ok_and(|answer| answer.status == 200));
}

fn the_key_may_be_in_the_certificates_file() {
    let (certificates, files) = (Certificates::new().unwrap(), Files::new());
    let parts = [certificates.server_key(), certificates.server(), certificates.authority()];
    let pem = parts.map(|part| fs::read_to_string(part).unwrap()).join("a remark\n");
    let from_windows = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
    let (server, _) = serve(&["--tls-cert", &files.put("both.pem", from_windows)]);
    Site { server, files }.get("/v1/info", &certificates, &[]).unwrap().ok();
}

fn a_client_is_known_by_its_certificate_or_its_bearer_token() {
    let (ours, theirs) = (Certificates::new().unwrap(), Certificates::new().unwrap());
    let tokens = certified("by DNS name", "localhost") + &entry("bearer-1", &[""], ALL);
    let site = Site::start(&ours, Some((&ours.authority(), &tokens)));
    let by_name = site.info_as(&ours, &ours.server(), &ours.server_key());
    assert_eq!(by_name.unwrap().ok()["client"], "by DNS name");
    let by_bearer = site.get("/v1/info", &ours, &["--oauth2-bearer", "bearer-1"]);
    assert_eq!(by_bearer.unwrap().ok()["client"], "bearer");
    site.get("/v1/info", &ours, &[]).unwrap().problem(401, "unauthenticated");
    assert_eq!(site.get("/healthz", &ours, &[]).unwrap().status, 200);
    let forged = site.info_as(&ours, &theirs.server(), &theirs.server_key());
    assert!(!forged.is_ok_and(|answer| answer.status != 401));

    let by_common_name = || site.info_as(&ours, &ours.client(), &ours.client_key()).unwrap();
    by_common_name().problem(401, "unauthenticated");
    site.files.put("clients.toml", certified("by common name", "client"));
    until("the common name is known", || by_common_name().body.contains("by common name"));
}

fn a_certificate_may_name_its_client_by_a_uri() {
    let uri = "spiffe://shop.example/billing";
    let new = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256";
    let script = format!(
        "{new} -subj /CN=ca -out ca.pem -keyout ca.key
         {new} -subj /O=shop -out client.pem -keyout client.key -CA ca.pem -CAkey ca.key \
           -addext subjectAltName=URI:{uri} -addext basicConstraints=CA:FALSE"
    );
    assert_makes_a_client(&script, uri);
}

fn the_client_certificate_of_the_manual_is_accepted() {
    assert_makes_a_client(&block("docs/server/operations.md", "-CAkey"), "billing");
}

/// The script writes an authority, and a certificate with this name.
fn assert_makes_a_client(script: &str, certified_name: &str) {
    let (ours, files) = (Certificates::new().unwrap(), Files::new());
    let made = command("sh").args(["-ec", script]).current_dir(files.folder()).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    let [ca, cert, key] =
        ["ca.pem", "client.pem", "client.key"].map(|file| files.folder().join(file));
    let site = Site::start(&ours, Some((&ca, &certified("billing", certified_name))));
    assert_eq!(site.info_as(&ours, &cert, &key).unwrap().ok()["client"], "billing");
}

fn new_certificates_apply_to_new_connections() {
    let (old, new) = (Certificates::new().unwrap(), Certificates::new().unwrap());
    let site = Site::start(&old, Some((&old.authority(), &certified("app", "client"))));
    let mut hold = command("curl");
    hold.args(["--disable", "-sN", "-d", r#"{"name": "x", "ttl": "10m"}"#]);
    hold.arg("--cacert").arg(old.authority()).arg("--cert").arg(old.client());
    hold.arg("--key").arg(old.client_key()).arg(format!("{}/v1/hold", site.server.url()));
    let hold = Process::spawn(&mut hold).unwrap();
    assert!(hold.line(LONG).unwrap().contains("granted"));

    site.files.copy("server.pem", &new.server());
    site.files.copy("server.key", &new.server_key());
    site.files.copy("ca.pem", &new.authority());
    let is_served = |client: &Certificates| {
        let info = site.info_as(&new, &client.client(), &client.client_key());
        info.is_ok_and(|answer| answer.status == 200)
    };
    until("the new certificates are in use", || is_served(&new));
    assert!(!is_served(&old) && site.get("/healthz", &old, &[]).is_err());
    let (cert, key) = (new.client(), new.client_key());
    let lock = site.get("/v1/lock?name=x", &new, &["--cert", name(&cert), "--key", name(&key)]);
    assert_eq!(lock.unwrap().ok()["held"], true);
}

/// A rotation that has replaced only one of the two files so far.
fn a_wrong_certificate_leaves_the_last_good_one() {
    let (old, new) = (Certificates::new().unwrap(), Certificates::new().unwrap());
    let site = Site::start(&old, None);
    site.files.copy("server.pem", &new.server());
    until("a failed reload is counted", || {
        let page = site.get("/metrics", &old, &[]).unwrap().body;
        let is_it = |line: &&str| line.contains("\"tls\"") && line.contains("\"failed\"");
        page.lines().find(is_it).is_some_and(|line| !line.ends_with(" 0"))
    });
    site.files.copy("server.key", &new.server_key());
    until("the new certificate is in use", || site.get("/healthz", &new, &[]).is_ok());
}

fn wrong_files_stop_the_start_and_are_named() {
    let (ours, files) = (Certificates::new().unwrap(), Files::new());
    let (cert, key) =
        (files.copy("a.pem", &ours.server()), files.copy("a.key", &ours.server_key()));
    let (other, empty) = (files.copy("other.key", &ours.client_key()), files.put("empty.pem", ""));
    let tokens = files.put("clients.toml", certified("app", "client"));
    let good = ["--tls-cert", &cert, "--tls-key", &key];
    for (arguments, word) in [
        (&["--tls-cert", &files.path("missing.pem")][..], "missing.pem"),
        (&["--tls-cert", &cert], "a.pem"),
        (&["--tls-cert", &empty, "--tls-key", &key], "empty.pem"),
        (&["--tls-cert", &cert, "--tls-key", &other], "other.key"),
        (&["--tls-key", &key], "--tls-cert"),
        (&[&good[..], &["--tls-client-ca", &cert]].concat(), "--tokens"),
        (&[&good[..], &["--tls-client-ca", &empty, "--tokens", &tokens]].concat(), "empty.pem"),
    ] {
        let message = refusal(arguments);
        assert!(message.contains(word), "{word}: {message}");
    }
}

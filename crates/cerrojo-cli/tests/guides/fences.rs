//! The scripts of docs/fences.md and docs/http-fence.md. Each works under a fresh grant, and is refused under an old one.

use std::{fs, os::unix::fs::PermissionsExt};

use cerrojo_testbed::{Cloud, EtcdServer, Port, PostgresServer, RedisServer, ZooKeeperServer};
use cerrojo_tests::LONG;

use crate::{
    page::{Page, read, repository},
    site::{DATABASE, Site, comes_true},
};

/// A service that knows no token. It keeps the last body in the file `account`.
const SHOP: &str = "
import http.server, sys
class Shop(http.server.BaseHTTPRequestHandler):
    def do_PUT(self):
        with open('account', 'wb') as account:
            account.write(self.rfile.read(int(self.headers['Content-Length'])))
        self.send_response(204)
        self.end_headers()
shop = http.server.HTTPServer(('127.0.0.1', int(sys.argv[1])), Shop)
print('open', flush=True)
shop.serve_forever()
";

pub(crate) fn page() -> Page {
    let programs = ["etcd", "etcdctl", "jq", "pip3", "postgres", "redis-server", "zkServer.sh"];
    Page::new(
        "docs/fences.md",
        &[&programs[..], crate::mysql::PROGRAMS, &Cloud::ALL.map(Cloud::program)].concat(),
    )
    .with_rust_in_doctests()
    .test(["fence write count", "run --shared"], a_file_is_counted_up_and_read)
    .test(["fence append"], a_log_gets_a_record)
    .test(["fence read", "--head"], crate::bucket::an_object_is_counted_up_and_deleted)
    .test(["--lock \"$CERROJO_LOCK\"", "fence lower"], a_file_is_bound_and_lowered)
    .test(["fence.lua", "user shop"], python_fences_a_key)
    .test(["psycopg"], python_passes_a_fence_table)
    .test(["fence sql", "PGOPTIONS"], an_unchanged_program_passes_a_trigger)
    .test(["lock_guard"], psql_makes_a_guarded_transaction)
    .test(["DriverManager"], crate::mysql::jdbc_passes_a_fence_table)
    .test(["ROW_COUNT"], crate::mysql::a_script_makes_a_guarded_transaction)
    .test(["etcdctl txn"], etcdctl_makes_a_guarded_write)
    .test(["KazooClient"], kazoo_makes_a_guarded_write)
}

pub(crate) fn http_page() -> Page {
    Page::new("docs/http-fence.md", &["curl", "python3"])
        .with_rust_in_doctests()
        .test(["fence proxy", "Fencing-Token"], curl_passes_the_proxy)
}

/// Runs the script with an old token in place of each that `cerrojo run` gives.
pub(crate) fn as_overtaken(script: &str) -> String {
    script.replace(" -- ", " -- env CERROJO_TOKEN=1 ")
}

fn python(site: &Site, program: &str, lock: &str) -> String {
    site.write("program.py", program);
    format!(
        "export PYTHONPATH={}; cerrojo run {lock} -- python3 program.py",
        repository("target/peers/python").display()
    )
}

fn with_account() -> (Site, PostgresServer) {
    let (site, server) = Site::with_postgres();
    let table = "CREATE TABLE account (id int, balance int); INSERT INTO account VALUES (7, 100)";
    server.superuser_sql(&format!("SET ROLE app; {table}")).unwrap();
    (site, server)
}

fn balance(server: &PostgresServer) -> String {
    server.superuser_sql("SELECT balance FROM account").unwrap().trim().to_owned()
}

fn a_file_is_counted_up_and_read([count, copy]: [&str; 2]) {
    let site = Site::new();
    site.write("count", "41");
    site.run(&format!("{count}\n{copy}"), 0);
    site.run(&as_overtaken(count), 73);
    assert_eq!([site.read("count"), site.read("copy")], ["42\n"; 2]);
}

fn a_log_gets_a_record([script]: [&str; 1]) {
    let site = Site::new();
    site.run(script, 0);
    site.run(&as_overtaken(script), 73);
    assert!(site.run(script, 0).ends_with("\npaid\npaid"));
    assert!(
        site.run("cerrojo fence records payments.log --json", 0).contains(r#""text":"paid\n""#)
    );
    site.run("cerrojo fence records none.log", 64);
}

fn a_file_is_bound_and_lowered([write, lower]: [&str; 2]) {
    let site = Site::new();
    site.run(write, 0);
    let migration = write.replace("run account/7", "run migrations");
    assert!(site.run(&migration, 76).contains("account/7"));
    site.run(&format!("{lower}{migration}"), 0);
}

fn python_fences_a_key([program, user]: [&str; 2]) {
    let rule = Vec::from_iter(user.split_whitespace().skip(2)).join(" ");
    let (mut site, server) =
        (Site::new(), RedisServer::builder().user("shop", &rule).start().unwrap());
    site.replace("data.example", &format!("shop:PASSWORD@{}", server.address()));
    let script = format!("cerrojo fence lua > fence.lua; {}", python(&site, program, "account"));
    assert_eq!(site.run(&script, 0), "10");
    assert!(site.run(&as_overtaken(&script), 1).contains("FENCESTALE"));
    assert_eq!(site.run(&script, 0), "20");
}

fn python_passes_a_fence_table([program]: [&str; 1]) {
    let (mut site, server) = with_account();
    for file in ["fence.sql", "grant.sql"] {
        site.write(file, &read(&format!("crates/cerrojo/src/fence/sql/{file}")));
    }
    // The fences have another owner, so the program has only the rights of grant.sql.
    let owner = server.url("postgres", "app");
    site.replace("OWNER", &format!("'{owner}'"));
    site.run("sed -i s/a_role/app/ grant.sql; psql OWNER -v ON_ERROR_STOP=1 -1 -f fence.sql -f grant.sql", 0);
    let script = python(&site, program, "account/7");
    site.run(&script, 0);
    assert!(site.run(&as_overtaken(&script), 1).contains("stale: token 1"));
    assert_eq!(balance(&server), "90");
}

fn an_unchanged_program_passes_a_trigger([protect, run]: [&str; 2]) {
    let (site, server) = with_account();
    site.write(
        "old-program",
        &format!("#!/bin/sh\npsql {DATABASE} -c 'UPDATE account SET balance = balance - 10'\n"),
    );
    fs::set_permissions(site.path("old-program"), fs::Permissions::from_mode(0o755)).unwrap();
    let script = format!("{protect}\n{run}");
    site.run(&script, 0);
    assert!(site.run("./old-program", 1).contains("has no fencing token"));
    assert!(site.run(&as_overtaken(&script), 1).contains("stale: token 1"));
    assert_eq!(balance(&server), "90");
}

fn curl_passes_the_proxy([proxy, client]: [&str; 2]) {
    let (mut site, [front, back]) = (Site::new(), [(); 2].map(|()| Port::reserve().unwrap()));
    site.replace("shop.example:8080", &back.address());
    site.replace("127.0.0.1:7421", &front.address());
    site.write("shop.py", SHOP);
    let shop = site.start(&format!("exec python3 shop.py {}", back.number()));
    let proxy = site.start(&format!("exec {proxy}"));
    assert_eq!(shop.line(LONG).unwrap(), "open");
    assert!(proxy.line(LONG).unwrap().starts_with("listening on"));
    site.run(client, 0);
    assert!(comes_true(|| site.read("account") == "90"));
    site.remove("account");
    assert!(site.run(&as_overtaken(client), 22).contains(r#""kind":"stale""#));
    assert!(!site.path("account").exists());
}

fn psql_makes_a_guarded_transaction([script]: [&str; 1]) {
    let (site, server) = with_account();
    let script = format!("export CERROJO_STORE={DATABASE}; cerrojo store init\n{script}");
    site.run(&script, 0);
    site.run(&script.replace("\npsql", "\ncerrojo break account/7 --now --yes\npsql"), 3);
    assert_eq!(balance(&server), "90");
}

fn etcdctl_makes_a_guarded_write([script]: [&str; 1]) {
    let (site, server) = (Site::new(), EtcdServer::start().unwrap());
    site.write("pay.sh", script);
    let store = format!("ETCDCTL_ENDPOINTS={0} CERROJO_STORE=etcd://{0}", server.address());
    let run = format!("export {store}; cerrojo run invoice -- sh pay.sh");
    let value = || server.etcdctl(&["get", "--print-value-only", "invoices/42"]).unwrap();
    site.run(&as_overtaken(&run), 1);
    assert_eq!(value().trim(), "");
    site.run(&run, 0);
    assert_eq!(value().trim(), "paid");
}

fn kazoo_makes_a_guarded_write([program]: [&str; 1]) {
    let (mut site, server) = (Site::new(), ZooKeeperServer::builder().fast().start().unwrap());
    site.replace("zookeeper.example:2181", &server.address());
    let create = "zookeeper.start(60)\nzookeeper.ensure_path('/invoices/42')";
    let program =
        program.replace("zookeeper.start()", create) + "print(zookeeper.get('/invoices/42')[0])";
    let run = format!(
        "export CERROJO_STORE=zookeeper://{}; {}",
        server.address(),
        python(&site, &program, "invoice")
    );
    assert!(site.run(&as_overtaken(&run), 1).contains("not enough values"));
    assert!(site.run(&run, 0).ends_with("b'paid'"));
}

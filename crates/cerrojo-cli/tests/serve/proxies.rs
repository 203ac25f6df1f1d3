//! The server behind nginx, with its defaults and as the manual sets it up.

use cerrojo_testbed::Nginx;
use libtest_mimic::Trial;
use serde_json::json;

use crate::support::{Client, OWNER, beside, block, needing, serve, text, until};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        needing(&["nginx"], the_manuals_nginx_passes_waits_holds_events_and_the_pages_requests),
        needing(&["nginx"], the_manuals_nginx_leaves_a_dead_server_and_takes_it_back),
        needing(&["nginx"], a_refusal_for_the_header_host_names_the_setting),
        needing(&["nginx"], no_request_is_idle_for_5_s),
    ]
}

fn as_in_the_manual(servers: [&str; 2]) -> Nginx {
    let site = block("docs/server/operations.md", "upstream cerrojo");
    let site = site.replace("10.0.0.1:7420", servers[0]).replace("10.0.0.2:7420", servers[1]);
    Nginx::with_site(|listen| site.replace("listen 80;", &format!("listen {listen};"))).unwrap()
}

fn the_manuals_nginx_passes_waits_holds_events_and_the_pages_requests() {
    let (server, _) = serve(&[]);
    let (other, _) = beside(&server);
    let nginx = as_in_the_manual([server.address(), other.address()]);
    let client = Client::at(&nginx.address());
    let mut events = client.events("");
    let (hold, _) = client.hold(&json!({"name": "x", "ttl": "10m"}));
    assert_eq!(events.event().0, "granted");
    let mut waiter = client.begin("acquire", &json!({"name": "x", "ttl": "10m"}));
    client.await_places("x", 1);
    drop(hold);
    waiter.answer().ok();
    let browser = client.with("Origin", &nginx.url());
    assert_eq!(browser.post("break", &json!({"name": "x", "now": true})).ok()["free"], "now");
    assert_eq!(nginx.errors(), "");
}

fn the_manuals_nginx_leaves_a_dead_server_and_takes_it_back() {
    let (mut server, _) = serve(&[]);
    let (mut other, _) = beside(&server);
    let nginx = as_in_the_manual([server.address(), other.address()]);
    let client = Client::at(&nginx.address());
    let grant = client.take("x");
    server.kill().unwrap();
    (0..4).for_each(|_| drop(client.renew(&grant).ok()));
    // With its defaults, nginx would leave the first one out for 10 s.
    server.restart().unwrap();
    other.kill().unwrap();
    (0..4).for_each(|_| drop(client.renew(&grant).ok()));
}

fn a_refusal_for_the_header_host_names_the_setting() {
    let (server, _) = serve(&[]);
    let site = |listen: &str| {
        let upstream = format!("upstream cerrojo {{ server {}; }}", server.address());
        format!(
            "{upstream} server {{ listen {listen}; location / {{ proxy_pass http://cerrojo; }} }}"
        )
    };
    let (named, local) =
        (Nginx::with_site(site).unwrap(), Nginx::before(&[server.address()]).unwrap());
    let browser = Client::at(&local.address()).with("Origin", &local.url());
    for client in [Client::at(&named.address()), browser] {
        let problem = client.attempt("x").problem(403, "forbidden");
        assert!(text(&problem["detail"]).contains("proxy_set_header Host $http_host"), "{problem}");
    }
}

fn no_request_is_idle_for_5_s() {
    let (server, _) = serve(&[]);
    let nginx = Nginx::with_directives(&[server.address()], "proxy_read_timeout 5s;").unwrap();
    let client = Client::at(&nginx.address());
    let (_events, _hold) =
        (client.events("?name=y"), client.hold(&json!({"name": "x", "ttl": "10m"})));
    let fields = json!({"name": "x", "owner": OWNER, "answer_within": "1m"});
    until("all have been open for more than twice the limit", || {
        assert_eq!(client.post("acquire", &fields).status, 202);
        client.look("x")["held_for_ms"].as_u64().unwrap() > 11_000
    });
    assert_eq!(nginx.errors(), "");
}

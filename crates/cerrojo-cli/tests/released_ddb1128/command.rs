//! The commands, options, variables, exit codes and JSON fields that ddb1128 added.

use std::fs;

use cerrojo_testbed::{HttpServer, Response};
use serde_json::json;

use crate::{
    program::{Site, has, send},
    samples::{self, OTHER_STORE, STORE},
};

tests![
    names_are_shared,
    several_names_are_held_and_a_candidate_leads,
    fences_take_readers_logs_and_objects,
    the_proxy_fences_a_service,
    a_server_is_a_store,
];

async fn names_are_shared() {
    let site = Site::new();
    let first = site.json(0, "acquire a --exclusive --quiet --ttl 10m");
    has(&first, json!({"share": "exclusive"}), "");
    site.expect(75, "run a --shared -n -q -- true");
    let owner = format!("--owner {}", first["owner"].as_str().unwrap());
    has(
        &site.json(0, &format!("downgrade a {owner}")),
        json!({"name": "a", "share": "shared"}),
        "",
    );
    has(&site.json(0, &format!("renew a --ttl 10m {owner}")), json!({"share": "shared"}), "");
    let second = site.json(0, "acquire a -s -n --ttl 10m");
    site.expect(75, "run a -x -n -- true");
    for command in ["--json show a", "--json ls a"] {
        let holders = samples::objects(&site.expect(0, command));
        assert!(holders.len() == 2 && holders.iter().all(|it| it["share"] == "shared"));
    }
    let one = format!("break a --yes --now --holder {}", &second["owner"].as_str().unwrap()[..8]);
    has(&site.json(0, &one)["holder"], json!({"share": "shared", "token": second["token"]}), "");
    has(&site.json(1, &one), json!({"name": "a", "holder": null}), "");
    has(&site.json(0, &format!("release a {owner}")), json!({"name": "a", "released": true}), "");
    site.expect(79, &format!("downgrade a {owner}"));

    has(&site.json(0, "acquire p --permits 2/3 --ttl 10m"), json!({"share": "2/3"}), "");
    assert_eq!(site.expect(0, "run p --permits 1/3 -n -c 'echo $CERROJO_LOCK_SHARE'"), "1/3\n");
    site.expect(75, "run p --permits 2/3 -n -- true");
    site.expect(69, "run p --permits 1/4 -n -- true");
    site.expect(64, "run p --shared --permits 1/3 -- true");
    has(&site.json(0, "prune"), json!({}), "pruned");
    has(&site.json(0, "store init"), json!({"tables": false}), "");
}

async fn several_names_are_held_and_a_candidate_leads() {
    let site = Site::new();
    let names =
        "echo $CERROJO_LOCK_COUNT $CERROJO_LOCK $CERROJO_LOCK_1 $CERROJO_LOCK_2 $CERROJO_LOCK_3";
    let tokens = "test $CERROJO_TOKEN_1 = $CERROJO_TOKEN -a $CERROJO_TOKEN_3 -gt 0";
    assert_eq!(
        site.expect(0, &format!("run c -a b --and a -c '{names}; {tokens}'")),
        "3 c c b a\n"
    );
    site.expect(0, "run kept --hold-at-least 10m -- true");
    site.expect(75, "run kept -n -- true");
    let _holder = site.start("--json run held --shared > held");
    has(
        &site.first_object("held"),
        json!({"name": "held", "held": true, "share": "shared"}),
        "token store_id",
    );

    let show = r#"lead a --label ann --ttl 1m --grace 1s --fenced -q -- "$0" --json show a"#;
    has(&samples::objects(&site.expect(0, show))[0], json!({"label": "ann"}), "");
    site.expect(7, "lead a -c 'exit 7'");
    site.expect(127, "lead a -- ./no-such-program");
    let _candidate = site.start("--json lead b --again-after 1h -c 'exit 3' 2> resigned");
    has(&site.first_object("resigned")["resigned"], json!({"name": "b", "code": 3}), "pause_ms");
    let _followers =
        [site.start("--json show kept --follow > kept"), site.start("--json show free -f > free")];
    has(
        &site.first_object("kept")["leader"],
        json!({"name": "kept", "share": "exclusive"}),
        "token label",
    );
    has(&site.first_object("free"), json!({"name": "free", "leader": null}), "");
}

async fn fences_take_readers_logs_and_objects() {
    let site = Site::new();
    fs::write(site.path("data"), "paid").unwrap();
    let fence = |code, command: &str| {
        site.json(code, &format!("fence {command} --store-id {STORE} < data"))
    };
    let refused = |code, kind: &str, command: &str| {
        let error = fence(code, &format!("{command} 2>&1"));
        has(&error["error"], json!({"kind": kind}), "message");
    };
    let written = json!({"token": "5", "store_id": STORE, "length_bytes": 4});
    has(&fence(0, "write file --token 5 --share exclusive"), written.clone(), "");
    has(
        &fence(0, "admit file.fence 8 --share shared"),
        json!({"token": "8", "written_token": "5"}),
        "",
    );
    refused(64, "usage", "write file --token 9 --share shared");
    has(&fence(0, "append log --token 5 --wait 1m"), written.clone(), "");
    refused(73, "stale", "append log --token 4");
    has(
        &site.json(0, "fence records log"),
        json!({"token": "5", "store_id": STORE, "text": "paid"}),
        "",
    );
    site.expect(65, "fence records data");

    let object = format!("file://{}", site.path("object").display());
    has(&site.json(1, &format!("fence read {object} --peek")), json!({"text": null}), "");
    has(&fence(0, &format!("write {object} --head --token 5")), written, "");
    has(
        &fence(0, &format!("read {object} --token 8 --share shared -w 1m")),
        json!({"text": "paid"}),
        "",
    );
    assert_eq!(site.expect(0, &format!("fence read {object} --peek")), "paid");
    let state = site.json(0, &format!("fence show {object}"));
    has(
        &state,
        json!({"token": "8", "written_token": "5", "store_id": STORE, "has_data": true}),
        "data_key",
    );
    refused(73, "stale", &format!("delete {object} --token 7"));
    has(
        &fence(0, &format!("delete {object} --token 9")),
        json!({"token": "9"}),
        "store_id length_bytes",
    );
    let adopted = site.json(0, &format!("fence adopt {object} --store-id {OTHER_STORE}"));
    has(&adopted, json!({"store_id": OTHER_STORE, "has_data": false}), "");
    refused(76, "other_store", &format!("read {object} --token 9"));

    for options in ["--by id", "--resource name --grant role --schema fences"] {
        assert!(site.json(0, &format!("fence sql account {options}"))["sql"].is_string());
    }
    assert!(site.json(0, "fence lua")["lua"].is_string());
}

async fn the_proxy_fences_a_service() {
    let site = Site::new();
    let service = HttpServer::start(|request| {
        (request.target != "/mute").then(|| Response::new(200, &[], "done"))
    })
    .unwrap();
    let start = |name: &str, wait: &str| {
        let proxy = site.start(&format!(
            "--json fence proxy --to http://127.0.0.1:{} --listen 127.0.0.1:0 --state turns --segments 2 \
             --open-reads --wait {wait} --body-bytes-max 100 > {name} 2>> log",
            service.port()
        ));
        let started = site.first_object(name);
        has(&started, json!({}), "url state");
        let url = started["url"].as_str().unwrap().trim_end_matches('/');
        (proxy, url.rsplit(':').next().unwrap().parse().unwrap())
    };
    let ((_patient, port), (_hasty, hasty)) = (start("patient", "1m"), start("hasty", "100ms"));
    let newer = ["Fencing-Token: 6", &format!("Fencing-Store: {STORE}")];
    let ask = |request: &str, token: &str, share: &str| {
        let headers =
            format!("Fencing-Token: {token}\r\nFencing-Store: {STORE}\r\nFencing-Share: {share}");
        send(port, request, &[&headers], "")
    };
    assert_eq!(ask("PUT /accounts/7/debit", "5", "exclusive").status, 200);
    let stale = ask("PUT /accounts/7/credit", "4", "exclusive").json(412);
    has(&stale, json!({"kind": "stale", "highest": "5", "status": 412}), "title detail");
    assert_eq!(send(port, "GET /accounts/7", &[], "").status, 200);
    let stranger = ["Fencing-Token: 9", &format!("Fencing-Store: {OTHER_STORE}")];
    let refusals = [
        (send(port, "PUT /accounts/7", &[], ""), 428, "missing"),
        (send(port, "PUT /accounts/7", &stranger, ""), 412, "other_store"),
        (ask("PUT /accounts/7", "x", "exclusive"), 400, "malformed"),
        (ask("PUT /accounts/7", "6", "shared"), 403, "read_only"),
        (ask("PUT /mute", "5", "exclusive"), 502, "indeterminate"),
        (send(hasty, "PUT /mute", &newer, ""), 503, "busy"),
    ];
    for (answer, status, kind) in refusals {
        has(&answer.json(status), json!({"kind": kind}), "");
    }
    let turns = samples::objects(&site.expect(0, "--json fence reopen --state turns"));
    assert!(turns.iter().any(|it| it["resource"] == "/mute" && it["reopened"] == false));
    let reopened = site.json(0, "fence reopen /mute --state turns");
    has(&reopened, json!({"resource": "/mute", "reopened": true}), "");
    site.expect(0, "fence reopen --all --state turns");
    // Options whose effect other tests prove. A wrong option before `--help` is a usage error.
    site.expect(0, "fence proxy --reopen-after 5m -w 1s --help");
    site.expect(0, "fence reopen --to http://127.0.0.1:1 --help");
    site.expect(0, "serve --tls-cert a --tls-key b --tls-client-ca c --without-credentials --help");
    site.expect(0, "help lab");
}

async fn a_server_is_a_store() {
    let site = Site::on("");
    fs::create_dir(site.path("bucket")).unwrap();
    let bucket = format!("file://{}", site.path("bucket").display());
    site.expect(
        0,
        &format!(
            "store init --store '{bucket}?poll_ms=10&clock_margin_ms=10000&call_limit_ms=60000'"
        ),
    );
    fs::write(site.path("url"), &bucket).unwrap();
    let (_server, port) = site.serve("--store-file url");
    let grant =
        Site::on(&format!("http://{}", port.address())).json(0, "acquire a --shared --ttl 10m");
    has(
        &Site::on(&bucket).json(0, "show a"),
        json!({"share": "shared", "token": grant["token"]}),
        "",
    );
}

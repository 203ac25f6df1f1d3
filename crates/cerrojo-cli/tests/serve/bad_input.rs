//! A wrong request gets a problem that says what is wrong. An unusual one that is right works.

use libtest_mimic::Trial;
use serde_json::json;

use crate::support::{OWNER, encoded, serve, test};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(json_is_read_as_editors_and_shells_write_it),
        test(a_body_may_come_in_chunks),
        test(a_malformed_body_is_400),
        test(an_unknown_or_missing_field_is_named),
        test(a_wrong_value_is_422_and_names_its_field),
        test(a_wrong_query_is_named),
        test(an_unknown_path_is_404_and_a_wrong_method_405),
        test(odd_names_and_labels_come_back_unchanged),
        test(a_client_that_closes_its_sending_side_counts_as_gone),
        test(a_request_needs_one_valid_host),
        test(what_is_no_http_ends_only_its_connection),
    ]
}

fn json_is_read_as_editors_and_shells_write_it() {
    let (_server, client) = serve(&[]);
    for (name, body) in [
        ("bom", "\u{feff}{\"name\": \"bom\"}"),
        ("crlf", "\r\n{\r\n\t\"name\": \"crlf\"\r\n}\r\n"),
        ("ñ😀", r#"{"name": "\u00f1\ud83d\ude00"}"#),
        ("nulls", r#"{"name": "nulls", "ttl": null, "wait": null, "owner": null, "pid": null}"#),
    ] {
        assert_eq!(client.send("POST /v1/acquire", body).answer().ok()["name"], name);
    }
    for kind in
        ["application/json; charset=utf-8", "application/x-www-form-urlencoded", "text/plain"]
    {
        client.with("Content-Type", kind).take(kind);
    }
    let upper = json!({"name": "upper", "owner": OWNER.to_uppercase()});
    assert_eq!(client.post("acquire", &upper).ok()["owner"], OWNER);
}

fn a_body_may_come_in_chunks() {
    let (_server, client) = serve(&[]);
    let mut connection = client.connect();
    connection
        .send("POST /v1/acquire HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n");
    connection.send("5\r\n{\"nam\r\n").send("7\r\ne\":\"x\"}\r\n").send("0\r\n\r\n");
    assert_eq!(connection.answer().ok()["name"], "x");
}

fn a_malformed_body_is_400() {
    let (_server, client) = serve(&[]);
    let utf16: Vec<_> =
        "\u{feff}{\"name\": \"x\"}".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let bodies: [&[u8]; 8] = [
        b"",
        b"name=x",
        b"{name: x}",
        b"{\"name\": \"x\"",
        b"{\"name\": \"x\",}",
        b"{\"name\": \"x\"} {}",
        b"{\"name\": \"a\xf1o\"}",
        &utf16,
    ];
    for body in bodies {
        client.send("POST /v1/acquire", body).answer().problem(400, "invalid");
    }
    let deep = format!("{{\"name\": {}", "[".repeat(16_000));
    for body in ["[\"x\"]", "\"x\"", "null", r#"{"name": "x", "name": "y"}"#, &deep] {
        let answer = client.send("POST /v1/acquire", body).answer();
        assert!([400, 422].contains(&answer.status), "{answer:?}");
        answer.problem(answer.status, "invalid");
    }
    assert_eq!(client.get("/v1/locks").ok()["locks"], json!([]));
}

fn an_unknown_or_missing_field_is_named() {
    let (_server, client) = serve(&[]);
    for (request, fields, word) in [
        ("acquire", json!({"name": "x", "timeout": 5}), "timeout"),
        ("hold", json!({"name": "x", "TTL": 5}), "TTL"),
        ("renew", json!({"name": "x", "owner": OWNER, "wait": 1}), "wait"),
        ("release", json!({"name": "x", "owner": OWNER, "token": "1"}), "token"),
        ("break", json!({"name": "x", "force": true}), "force"),
        ("prune", json!({"prefix": "x"}), "prefix"),
        ("acquire", json!({}), "name"),
        ("release", json!({"name": "x"}), "owner"),
        ("cancel", json!({"name": "x"}), "owner"),
    ] {
        let answer = client.post(request, &fields);
        assert!([400, 422].contains(&answer.status), "{fields}: {answer:?}");
        answer.invalid(answer.status, word);
    }
}

fn a_wrong_value_is_422_and_names_its_field() {
    let (_server, client) = serve(&[]);
    let wrong = json!({
        "name": ["", "a\nb", "a\u{0}b", "\u{1b}[31m", "x".repeat(513), "ñ".repeat(257)],
        "ttl": [0, "9ms", "25h", "", "soon", "-5s", "99999999999999999999h", u32::MAX],
        "wait": ["forever", "-1s"],
        "share": ["", "read", "4", "0/4", "5/4", "1/10001", "-1/4"],
        "owner": ["", &OWNER[..8], "z".repeat(32), format!("{OWNER}0")],
        "host": ["h".repeat(257)],
        "label": ["ñ".repeat(129)],
    });
    for (field, values) in wrong.as_object().unwrap() {
        for value in values.as_array().unwrap() {
            let mut fields = json!({"name": "x"});
            fields[field] = value.clone();
            client.post("acquire", &fields).invalid(422, field);
        }
    }
    assert_eq!(client.get("/v1/locks").ok()["locks"], json!([]));
}

fn a_wrong_query_is_named() {
    let (_server, client) = serve(&[]);
    for (target, word) in [
        ("lock", "name"),
        ("lock?name=", "name"),
        ("lock?name=a%0Ab", "name"),
        ("lock?name=a&name=b", "name"),
        ("lock?name=a%F1o", "UTF-8"),
        ("lock?name=x&verbose=1", "verbose"),
        ("locks?limit=0", "limit"),
        ("locks?limit=1001", "limit"),
        ("locks?limit=many", "limit"),
        ("waiters", "name"),
        ("events?name=a&prefix=b", "prefix"),
        ("info?verbose=1", "verbose"),
    ] {
        let answer = client.get(&format!("/v1/{target}"));
        assert!([400, 422].contains(&answer.status), "{target}: {answer:?}");
        answer.invalid(answer.status, word);
    }
    // Ignored, this parameter would turn one attempt into an endless wait.
    let answer = client.send("POST /v1/acquire?wait=0", r#"{"name": "x"}"#).answer();
    assert!([400, 422].contains(&answer.status), "{answer:?}");
}

fn an_unknown_path_is_404_and_a_wrong_method_405() {
    let (_server, client) = serve(&[]);
    for target in ["/v1/nothing", "/v2/info", "/index.php"] {
        client.get(target).problem(404, "invalid");
    }
    for (start, allowed) in [("GET /v1/acquire", "POST"), ("DELETE /v1/lock?name=x", "GET")] {
        let answer = client.send(start, "").answer();
        answer.problem(405, "invalid");
        assert!(answer.header("allow").unwrap().contains(allowed));
    }
}

fn odd_names_and_labels_come_back_unchanged() {
    let (_server, client) = serve(&[]);
    let (longest, label) = ("ñ".repeat(256), "ñ".repeat(128));
    let names = [
        "../../up",
        " a b ",
        "a+b&c=d#e?f%20",
        "\"quoted\\",
        "<script>alert(1)</script>",
        "'; DROP TABLE locks; --",
        "{x}*_%",
        "鎖😀",
        &longest,
    ];
    for name in names {
        let fields = json!({"name": name, "ttl": "10m", "label": label});
        let grant = client.post("acquire", &fields).ok();
        let listed = client.get(&format!("/v1/locks?prefix={}", encoded(name))).ok();
        for holder in [&client.look(name), &listed["locks"][0]] {
            assert!(holder["name"] == name && holder["label"] == label, "{holder}");
        }
        client.release(&grant).ok();
    }
}

fn what_is_no_http_ends_only_its_connection() {
    let (_server, client) = serve(&[]);
    let hellos: [&[u8]; 3] =
        [b"hello\r\n\r\n", b"\x16\x03\x01\x02\x00\x01", b"*1\r\n$4\r\nPING\r\n"];
    for hello in hellos {
        assert!(client.connect().send(hello).is_closed_soon());
    }
    client.take("x");
}

fn a_client_that_closes_its_sending_side_counts_as_gone() {
    let (_server, client) = serve(&[]);
    let _holder = client.take("x");
    let mut waiter = client.queue("acquire", &json!({"name": "x"}));
    client.await_places("x", 1);
    waiter.close_sending_side();
    client.await_places("x", 0);
    assert!(waiter.try_answer().is_err());
}

fn a_request_needs_one_valid_host() {
    let (_server, client) = serve(&[]);
    let ask = |version: &str, hosts: &str| {
        client.connect().send(format!("GET /v1/info HTTP/{version}\r\n{hosts}\r\n")).answer()
    };
    for hosts in ["", "Host: localhost\r\nHost: localhost\r\n", "Host: user@localhost\r\n"] {
        ask("1.1", hosts).invalid(400, "`Host`");
    }
    ask("1.0", "").ok();
}

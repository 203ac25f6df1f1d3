//! The examples on a mock, for answers that today's server does not give.

use std::sync::{Arc, Mutex};

use cerrojo_testbed::{HttpServer, Response};
use serde_json::{Value, json};

use super::scene::{ENDLESS, NAME, Scene};

const OWNER: &str = "0123456789abcdef0123456789abcdef";
/// A float would round it.
const TOKEN: u64 = (1 << 53) + 1;

/// A server of 0.1.0 refuses `answer_within`, and on Redlock it answers another owner than was named.
pub(crate) fn retries_at_an_older_server_and_releases_the_owner_of_its_answer(scene: &Scene) {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let requests = Arc::clone(&seen);
    let mock = HttpServer::start(move |request| {
        let body: Value = serde_json::from_slice(&request.body).unwrap();
        let mut requests = requests.lock().unwrap();
        let (status, answer) = if body.get("answer_within").is_some() {
            (400, json!({"kind": "invalid", "detail": "unknown field `answer_within`"}))
        } else {
            requests.push((request.target, body));
            answer(requests.len())
        };
        Some(Response::new(status, &[], format!("{answer}\n")))
    });
    let mock = mock.unwrap();
    let port = mock.port();
    let ann = scene.start("ann", &format!("http://127.0.0.1:{port},127.0.0.1:{port}/a/"), ENDLESS);
    assert_eq!(ann.holds(), Some(TOKEN));
    ann.finishes();

    let seen = seen.lock().unwrap();
    assert!(seen.iter().all(|(target, _)| target.starts_with("/a/v1/")), "{seen:?}");
    assert!(seen[..4].iter().all(|(_, body)| body["owner"] == seen[0].1["owner"]), "{seen:?}");
    let release = ("/a/v1/release".to_owned(), json!({"name": NAME, "owner": OWNER}));
    assert!(seen.contains(&release), "{seen:?}");
}

/// The grant also serves as the first line of a hold.
fn answer(count: usize) -> (u16, Value) {
    let grant = json!({
        "event": "granted", "name": NAME, "owner": OWNER, "token": TOKEN.to_string(),
        "store_id": OWNER, "ttl_ms": 600_000, "valid_for_ms": 600_000, "waited_ms": 0,
    });
    match count {
        1 => (429, json!({"kind": "limit"})),
        2 => (503, json!({"kind": "unavailable"})),
        3 => (504, json!({"kind": "indeterminate"})),
        _ => (200, grant),
    }
}

//! The examples on a mock, for answers that today's server does not give, or not at a chosen moment.

use std::{
    io::{self, BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex},
};

use cerrojo_testbed::{HttpServer, Response};
use cerrojo_tests::{LONG, block_until};
use serde_json::{Value, json};

use super::{
    language::Example,
    scene::{DEFAULT, ENDLESS, NAME, Scene},
};

const OWNER: &str = "0123456789abcdef0123456789abcdef";
/// A token that a float would round.
const TOKEN: u64 = (1 << 53) + 1;
/// The head of an answer that ends with its connection.
const OK: &str = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n";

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

pub(crate) fn keeps_its_lock_after_the_error_pages_of_a_proxy(scene: &Scene) {
    let (_mock, url, seen) = mock(|count, _| match count {
        // The client's first renewal is due after 5 s.
        1 => (200, grant(20_000).to_string()),
        2 => (500, "<html>Internal Server Error</html>".to_owned()),
        3 => (404, "<html>Not Found</html>".to_owned()),
        4 => (500, json!({"kind": "corrupt"}).to_string()),
        _ => (200, grant(600_000).to_string()),
    });
    let ann = scene.start("ann", &url, DEFAULT);
    ann.holds();
    block_until("a renewal, or the loss", || {
        seen.lock().unwrap().len() > 4 || ann.said("stopping").is_some()
    });
    assert_eq!(ann.said("stopping"), None);
    ann.finishes();
}

/// The lock may have been handed to a waiter as it left.
pub(crate) fn releases_after_a_refusal_and_takes_a_4xx_as_the_answer(example: &Example) {
    let (_mock, url, seen) = mock(|_, target| match target {
        "/v1/release" => (422, json!({"kind": "invalid"}).to_string()),
        _ => (409, json!({"kind": "contended"}).to_string()),
    });
    let demo = example.demo(NAME).env("CERROJO_URL", url).output().unwrap();
    assert!(String::from_utf8_lossy(&demo.stdout).contains("contended"), "{demo:?}");
    let releases = seen.lock().unwrap().iter().filter(|target| *target == "/v1/release").count();
    // On a busy machine, copies go out before the answer is read. Retries would make seven or more.
    assert!((1..7).contains(&releases), "{releases}");
}

/// A server whose store is gone still sends lines, all with the same end.
pub(crate) fn leaves_a_server_whose_lines_promise_no_more(scene: &Scene) {
    let (listener, url) = listen();
    let ann = scene.start("ann", &format!("{url}/a,{url}/b"), DEFAULT);
    let (_, mut hold) = next_request(&listener);
    writeln!(hold, "{OK}{}", grant(10_000)).unwrap();
    let (target, _unanswered) = next_renewal(&listener);
    assert_eq!(target, "/a/v1/renew");
    let line = json!({"event": "held", "waited_ms": 3_000, "valid_for_ms": 7_000});
    writeln!(hold, "{line}").unwrap();
    let (target, mut renewal) = next_renewal(&listener);
    assert_eq!(target, "/b/v1/renew");
    writeln!(renewal, "{OK}{}", grant(600_000)).unwrap();
    drop((renewal, listener));
    ann.finishes();
}

/// With a long wait or TTL, hundreds of copies would stay open.
pub(crate) fn gives_up_requests_that_are_not_answered(scene: &Scene) {
    let (listener, url) = listen();
    let ann = scene.start("ann", &url, ENDLESS);
    io::copy(&mut next_request(&listener).1, &mut io::sink()).unwrap();
    // The copies so far are about to end too.
    while listener.accept().is_ok() {}
    writeln!(next_request(&listener).1, "{OK}{}", grant(600_000)).unwrap();
    io::copy(&mut next_renewal(&listener).1, &mut io::sink()).unwrap();
    drop(listener);
    ann.finishes();
}

/// A mock that the test drives line by line, and its URL.
fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, url)
}

/// The next request's target, and the connection for the answer.
fn next_request(listener: &TcpListener) -> (String, TcpStream) {
    let mut accepted = None;
    block_until("a request", || {
        accepted = listener.accept().ok();
        accepted.is_some()
    });
    let (stream, _) = accepted.unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    let lines = BufReader::new(&stream).lines().map(Result::unwrap);
    let head: Vec<_> = lines.take_while(|line| !line.starts_with('{')).collect();
    (head[0].split(' ').nth(1).unwrap().to_owned(), stream)
}

/// On a busy machine, copies of the first hold come before it.
fn next_renewal(listener: &TcpListener) -> (String, TcpStream) {
    let mut requests = std::iter::repeat_with(|| next_request(listener));
    requests.find(|(target, _)| !target.ends_with("/hold")).unwrap()
}

/// A mock that answers by the number and the target of each request, and lists the targets.
fn mock(answer: fn(usize, &str) -> (u16, String)) -> (HttpServer, String, Arc<Mutex<Vec<String>>>) {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let targets = Arc::clone(&seen);
    let mock = HttpServer::start(move |request| {
        let mut targets = targets.lock().unwrap();
        let (status, body) = answer(targets.len() + 1, &request.target);
        targets.push(request.target);
        Some(Response::new(status, &[], body + "\n"))
    });
    let mock = mock.unwrap();
    let url = format!("http://127.0.0.1:{}", mock.port());
    (mock, url, seen)
}

/// A grant, which also serves as the first line of a hold.
fn grant(ms: u64) -> Value {
    json!({
        "event": "granted", "name": NAME, "owner": OWNER, "token": TOKEN.to_string(),
        "store_id": OWNER, "ttl_ms": ms, "valid_for_ms": ms, "waited_ms": 0,
    })
}

fn answer(count: usize) -> (u16, Value) {
    match count {
        1 => (429, json!({"kind": "limit"})),
        2 => (503, json!({"kind": "unavailable"})),
        3 => (504, json!({"kind": "indeterminate"})),
        _ => (200, grant(600_000)),
    }
}

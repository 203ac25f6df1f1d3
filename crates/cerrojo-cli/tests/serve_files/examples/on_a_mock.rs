//! The examples on a mock, for answers that the real server gives only by chance.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    thread,
    time::Duration,
};

use cerrojo_trials::LONG;
use serde_json::{Value, json};

use super::{
    language::Example,
    running::{HOLDING, LOST, Running},
};
use cerrojo_trials::block_until;

const OWNER: &str = "0123456789abcdef0123456789abcdef";
/// A float would round it.
const TOKEN: u64 = (1 << 53) + 1;

pub(crate) fn retries_with_one_owner_and_releases_that_of_the_answer(example: &Example) {
    let (mock, mut holder) = Mock::start(example);
    let first = mock.expect("acquire").body;
    let again = || {
        let request = mock.expect("acquire");
        assert_eq!(request.body["owner"], first["owner"].as_str().unwrap());
        request
    };
    for (status, kind) in [(429, "limit"), (503, "unavailable"), (504, "indeterminate")] {
        again().answer(status, &json!({"kind": kind}));
    }
    again().answer(200, &grant(TOKEN, 600_000));
    assert_eq!(holder.holds(), TOKEN);
    holder.process.hang_up();
    assert_eq!(mock.expect("release").body, json!({"name": "report", "owner": OWNER}));
}

pub(crate) fn sees_another_token_as_a_loss(example: &Example) {
    let (mock, mut holder) = Mock::start(example);
    mock.expect("acquire").answer(200, &grant(TOKEN, 15_000));
    let renewal = mock.expect("renew");
    assert!(renewal.body["ttl"].as_str().unwrap().starts_with("600"), "{}", renewal.body);
    renewal.answer(200, &grant(TOKEN - 1, 600_000));
    // After a slow start it renews before the work, and then fails without a signal.
    let loss = holder.await_line(&[LOST, "failed"]);
    assert!(loss.ends_with("its token changed"), "{loss}");
    holder.fails();
}

pub(crate) fn counts_the_validity_from_before_the_request(example: &Example) {
    let (mock, holder) = Mock::start(example);
    let request = mock.expect("acquire");
    // The delay is the fault: the answer comes after the validity that it grants.
    thread::sleep(Duration::from_millis(1100));
    request.answer(200, &grant(TOKEN, 1000));
    mock.expect("renew").answer(410, &json!({"kind": "lost"}));
    mock.expect("release").answer(410, &json!({"kind": "lost"}));
    let said = holder.fails();
    assert!(!said.contains(HOLDING), "{said}");
}

pub(crate) fn sees_another_token_after_connecting_again_as_a_loss(example: &Example) {
    let (mock, mut holder) = Mock::start(example);
    mock.expect("hold").answer(503, &json!({"kind": "unavailable"}));
    mock.expect("hold").answer(200, &grant(TOKEN, 600_000));
    assert_eq!(holder.holds(), TOKEN);
    mock.expect("hold").answer(200, &grant(TOKEN - 1, 600_000));
    assert_eq!(holder.await_line(&[LOST]), "lost the lock: its token changed");
    holder.await_end();
    holder.fails();
}

/// It serves as an answer and as the first line of a hold.
fn grant(token: u64, valid_for_ms: u64) -> Value {
    json!({
        "event": "granted", "name": "report", "owner": OWNER, "token": token.to_string(),
        "store_id": OWNER, "ttl_ms": 600_000, "valid_for_ms": valid_for_ms, "waited_ms": 0,
    })
}

struct Mock(TcpListener);

/// When it is dropped, it gets no answer.
struct Request {
    stream: TcpStream,
    body: Value,
}

impl Mock {
    fn start(example: &Example) -> (Self, Running) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        (Self(listener), Running::start(&mut example.command(&url, "report", 600)))
    }

    #[track_caller]
    fn expect(&self, path: &str) -> Request {
        let mut found = None;
        block_until(path, || {
            found = self.0.accept().ok().and_then(|(stream, _)| Request::read(stream));
            found.is_some()
        });
        let (line, request) = found.unwrap();
        assert_eq!(line, format!("post /v1/{path} http/1.1"));
        request
    }
}

impl Request {
    /// With its first line, in lower case.
    fn read(stream: TcpStream) -> Option<(String, Self)> {
        stream.set_read_timeout(Some(LONG)).unwrap();
        let mut reader = BufReader::new(&stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<_> =
            lines.take_while(|line| !line.is_empty()).map(|line| line.to_lowercase()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: "))?;
        let body = serde_json::from_reader(reader.take(length.parse().unwrap())).unwrap();
        Some((head[0].clone(), Self { stream, body }))
    }

    fn answer(mut self, status: u16, body: &Value) {
        let body = format!("{body}\n");
        let pause = if status == 429 { "Retry-After: 1\r\n" } else { "" };
        let head = format!("{pause}Connection: close\r\nContent-Length: {}", body.len());
        // After a stall the client may have gone.
        drop(
            self.stream
                .write_all(format!("HTTP/1.1 {status} -\r\n{head}\r\n\r\n{body}").as_bytes()),
        );
    }
}

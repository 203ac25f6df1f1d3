//! HTTP/2 without TLS. All requests of a test share one connection.

use cerrojo_tests::{lock_server::LockServer, runtime, soon};
use http_body_util::{BodyExt, Full};
use hyper::{
    Request, Response,
    body::{Bytes, Incoming},
    client::conn::http2::{SendRequest, handshake},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use libtest_mimic::Trial;
use serde_json::{Value, json};
use tokio::{net::TcpStream, runtime::Runtime, task::JoinHandle};

use crate::support::{Answer, serve, serve_on, test};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(answers_and_problems_are_the_same),
        test(a_thousand_waiters_do_not_block_a_release),
        test(a_reset_stream_leaves_the_queue),
        test(a_reset_hold_frees_its_lock_and_no_other),
    ]
}

type Pending = JoinHandle<hyper::Result<Response<Incoming>>>;

struct Http2 {
    sender: SendRequest<Full<Bytes>>,
    url: String,
    runtime: Runtime,
}

impl Http2 {
    fn to(server: &LockServer) -> Self {
        let runtime = runtime();
        let socket = runtime.block_on(TcpStream::connect(server.address())).unwrap();
        socket.set_nodelay(true).unwrap();
        let opened = runtime.block_on(handshake(TokioExecutor::new(), TokioIo::new(socket)));
        let (sender, connection) = opened.unwrap();
        runtime.spawn(connection);
        Self { sender, url: server.url().to_owned(), runtime }
    }

    fn begin(&self, request: &str, fields: &Value) -> Pending {
        let request = Request::post(format!("{}/v1/{request}", self.url));
        let request = request.body(Full::from(fields.to_string())).unwrap();
        self.runtime.spawn(self.sender.clone().send_request(request))
    }

    fn head(&self, pending: Pending) -> Response<Incoming> {
        self.runtime.block_on(soon("an answer", pending)).unwrap().unwrap().unwrap()
    }

    fn answer(&self, pending: Pending) -> Answer {
        let (head, body) = self.head(pending).into_parts();
        let body = self.runtime.block_on(soon("a body", body.collect())).unwrap().unwrap();
        let kind = head.headers["content-type"].to_str().unwrap();
        let head = format!("HTTP/2 {}\ncontent-type: {kind}", head.status);
        Answer::new(&head, &String::from_utf8_lossy(&body.to_bytes()))
    }

    fn post(&self, request: &str, fields: &Value) -> Answer {
        self.answer(self.begin(request, fields))
    }
}

fn answers_and_problems_are_the_same() {
    let (server, _) = serve(&[]);
    let http2 = Http2::to(&server);
    let grant = http2.post("acquire", &json!({"name": "x", "ttl": "10m"})).ok();
    http2.post("acquire", &json!({"name": "x", "wait": 0})).problem(409, "contended");
    http2.post("acquire", &json!({"name": ""})).invalid(422, "name");
    http2.post("acquire", &json!({"name": "x".repeat(17_000)})).problem(413, "invalid");
    let ours = json!({"name": "x", "owner": grant["owner"]});
    assert_eq!(http2.post("renew", &ours).ok()["token"], grant["token"]);
    http2.post("release", &ours).ok();
    http2.post("renew", &ours).problem(410, "lost");
}

/// The store is `memory:`. On a busy machine, the embedded store can exceed its time limit in such a burst.
fn a_thousand_waiters_do_not_block_a_release() {
    let (server, client) = serve_on("memory:");
    let (http2, grant) = (Http2::to(&server), client.take("x"));
    let fields = json!({"name": "x", "ttl": "10m"});
    let first = http2.begin("acquire", &fields);
    client.await_places("x", 1);
    let _others: Vec<_> = (1..1000).map(|_| http2.begin("acquire", &fields)).collect();
    client.await_waiting(1000);
    http2.post("release", &json!({"name": "x", "owner": grant["owner"]})).ok();
    http2.answer(first).ok();
    drop(http2);
    client.await_waiting(0);
}

fn a_reset_stream_leaves_the_queue() {
    let (server, client) = serve(&[]);
    let (http2, grant) = (Http2::to(&server), client.take("x"));
    let fields = json!({"name": "x", "ttl": "10m"});
    let gone = http2.begin("acquire", &fields);
    client.await_waiting(1);
    let stays = http2.begin("acquire", &fields);
    client.await_waiting(2);
    gone.abort();
    client.await_waiting(1);
    client.release(&grant).ok();
    http2.answer(stays).ok();
}

fn a_reset_hold_frees_its_lock_and_no_other() {
    let (server, client) = serve(&[]);
    let http2 = Http2::to(&server);
    let hold = |name| http2.head(http2.begin("hold", &json!({"name": name, "ttl": "10m"})));
    let (gone, stays) = (hold("x"), hold("y"));
    assert!(gone.status().is_success() && stays.status().is_success());
    drop(gone);
    client.await_free("x");
    assert_eq!(client.look("y")["held"], true);
    drop(http2);
    client.await_free("y");
}

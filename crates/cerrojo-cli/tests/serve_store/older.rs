//! A server that does not know shares, played by a mock with its answers.

use std::io;

use cerrojo::{Break, Error, ErrorKind, OwnerId};
use cerrojo_tests::{Group, Outcome, named, test, ttl};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

use crate::site::locker;

pub(crate) fn group() -> Group {
    let tests = named! { |name, proof| test(name, proof);
        self::a_server_without_shares_grants_plain_locks_and_nothing_in_place_of_a_share,
    };
    Group::waiting("older", tests)
}

/// For the name `careless` it ignores a field that it does not know, as no real server does.
fn answer(path: &str, fields: &Value) -> (u16, Value) {
    let invalid =
        |status, detail| (status, json!({"status": status, "kind": "invalid", "detail": detail}));
    let unknown =
        ["share", "holders", "answer_within"].into_iter().find(|field| fields.get(field).is_some());
    if let Some(field) = unknown.filter(|_| fields["name"] != "careless") {
        return invalid(400, format!("the body is wrong: {field}: unknown field `{field}`"));
    }
    let body = match path.trim_start_matches("/v1/") {
        // Behind a balancer, a newer server may have answered this.
        "info" => json!({"fenced": true, "answer_within_ms_max": 3_000}),
        "acquire" | "renew" => json!({
            "owner": fields["owner"], "token": "1", "store_id": "1".repeat(32),
            "ttl_ms": 600_000, "valid_for_ms": 590_000, "waited_ms": 0,
        }),
        "release" => json!({"released": true}),
        "lock?name=job" => {
            json!({"name": "job", "held": true, "owner": "5f0c6a1e", "broken": false})
        }
        _ => return invalid(404, "there is no such path".to_owned()),
    };
    (200, body)
}

/// One request of HTTP/1.1. The preface of HTTP/2 gets no answer.
async fn respond(socket: TcpStream) -> io::Result<()> {
    let (mut socket, mut head) = (BufReader::new(socket), String::new());
    while !head.ends_with("\r\n\r\n") && socket.read_line(&mut head).await? > 0 {}
    let Some(path) = head.split(' ').nth(1).filter(|path| *path != "*") else { return Ok(()) };
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    socket.read_exact(&mut body).await?;
    let (status, body) = answer(path, &serde_json::from_slice(&body).unwrap_or_default());
    let answer = format!("HTTP/1.1 {status} \r\nconnection: close\r\n\r\n{body}");
    socket.write_all(answer.as_bytes()).await
}

async fn a_server_without_shares_grants_plain_locks_and_nothing_in_place_of_a_share() -> Outcome {
    let mock = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", mock.local_addr()?);
    tokio::spawn(async move {
        while let Ok((socket, _)) = mock.accept().await {
            tokio::spawn(respond(socket));
        }
    });
    let locks = locker(&url).await?;
    let name = "job".parse()?;
    let mut guard = locks.acquire("job").ttl(ttl(600_000)).await?;
    assert!(locks.holder("job").await?.is_some());
    let refusals: [Option<Error>; 8] = [
        locks.acquire("read").shared().await.err(),
        locks.acquire("gpu").permits(1, 4).await.err(),
        locks.acquire("careless").shared().await.err(),
        locks.resume(&name, OwnerId::random(), ttl(600_000)).await.err(),
        locks.holders("job").await.err(),
        locks.break_lock(&name, Break::Now).await.err(),
        locks.break_holder(&name, "5f0c6a1e", Break::Now).await.err(),
        guard.downgrade().await.err(),
    ];
    for (at, error) in refusals.into_iter().enumerate() {
        let error = error.ok_or_else(|| format!("call {at} was not refused"))?;
        let advises = error.to_string().contains("upgrade `cerrojo serve`");
        assert!(error.kind() == ErrorKind::Invalid && advises, "call {at}: {error:?}");
    }
    Ok(guard.release().await?)
}

//! etcd's JSON gateway.

use std::{
    io::{self, BufRead, BufReader, Write},
    net::TcpStream,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;

/// Calls a method such as `lease/grant`, and waits for as long as that takes. A failure has the server's message.
pub(super) fn call(address: &str, method: &str, request: &Value) -> io::Result<Value> {
    let (mut stream, body) = (TcpStream::connect(address)?, request.to_string());
    let head = format!("POST /v3/{method} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all((head + &body).as_bytes())?;
    let mut stream = BufReader::new(stream);
    (&mut stream).lines().map_while(Result::ok).find(String::is_empty);
    // The server may close the connection seconds later, so only one value is read.
    let answer = serde_json::Deserializer::from_reader(stream).into_iter::<Value>().next();
    let answer = answer.ok_or(io::ErrorKind::UnexpectedEof)??;
    match answer.get("message").and_then(Value::as_str) {
        Some(message) => Err(io::Error::other(message)),
        None => Ok(answer),
    }
}

/// Bytes as the gateway takes them: base64.
pub(super) fn encode(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

//! etcd's JSON gateway.

use std::{
    io::{self, BufRead, BufReader, Write},
    net::TcpStream,
};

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
    const DIGITS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let group = |chunk: &[u8]| {
        let length = chunk.len();
        let bits = chunk.iter().fold(0, |bits, byte| bits << 8 | usize::from(*byte));
        let bits = bits << (8 * (3 - length));
        let digit = move |place: usize| DIGITS.chars().nth(bits >> (18 - 6 * place) & 63);
        (0..4).map(move |place| digit(place).filter(|_| place <= length).unwrap_or('='))
    };
    bytes.chunks(3).flat_map(group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_encoded_with_padding() {
        let encoded = ["", "j", "jo", "job", "job-1"].map(|text| encode(text.as_bytes()));
        assert_eq!(encoded, ["", "ag==", "am8=", "am9i", "am9iLTE="]);
    }
}

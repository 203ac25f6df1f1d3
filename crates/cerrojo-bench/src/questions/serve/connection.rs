//! One HTTP/1.1 connection that is kept alive, for requests and answers in JSON.

use http_body_util::{BodyExt, Full};
use hyper::{
    Request,
    body::Bytes,
    client::conn::http1::{self, SendRequest},
    header::{CONTENT_TYPE, HOST, HeaderValue},
};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;

use crate::Result;

pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    host: HeaderValue,
}

impl Connection {
    /// `address` is `HOST:PORT`.
    pub(super) async fn open(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await?;
        // If it fails, the next request fails too.
        tokio::spawn(driver);
        Ok(Self { sender, host: address.parse()? })
    }

    /// Any answer but a success is an error.
    pub(super) async fn post<T: DeserializeOwned>(
        &mut self,
        path: &str,
        json: String,
    ) -> Result<T> {
        let request = Request::post(path).header(HOST, self.host.clone());
        let request = request.header(CONTENT_TYPE, "application/json").body(Full::from(json))?;
        self.sender.ready().await?;
        let (head, body) = self.sender.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        if !head.status.is_success() {
            let body = String::from_utf8_lossy(&body);
            return Err(format!("{path}: {}: {body}", head.status).into());
        }
        Ok(serde_json::from_slice(&body)?)
    }
}

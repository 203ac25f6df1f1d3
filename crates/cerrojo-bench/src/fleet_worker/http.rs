//! One HTTP/1.1 client for `cerrojo serve` and for the gateway of etcd.

use data_encoding::BASE64;
use http_body_util::{BodyExt, Full};
use hyper::{
    Request,
    body::Bytes,
    client::conn::http1::{self, SendRequest},
    header::{CONTENT_TYPE, HOST, HeaderValue},
};
use hyper_util::rt::TokioIo;
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use tokio::{net::TcpStream, sync::Mutex};

use super::etcd::LEASE_S;
use crate::Result;

/// The connection of one task.
pub(crate) struct Http {
    sender: Mutex<SendRequest<Full<Bytes>>>,
    host: HeaderValue,
    /// Only the gateway has one. All cycles use it, which is the gateway's best case.
    lease: Option<String>,
}

/// An answer to `acquire` or to `lock`.
#[derive(Deserialize)]
struct Grant {
    /// What a release has to name.
    #[serde(alias = "key")]
    owner: String,
}

#[derive(Deserialize)]
struct Lease {
    #[serde(rename = "ID")]
    id: String,
}

impl Http {
    /// `url` is `http://HOST:PORT` for Cerrojo's server, or `etcd://HOST:PORT` for the gateway.
    pub(super) async fn connect(url: &str) -> Result<Self> {
        let (scheme, address) = url.split_once("://").ok_or("the URL has no scheme")?;
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await?;
        // If it fails, the next request fails too.
        tokio::spawn(driver);
        let mut http = Self { sender: Mutex::new(sender), host: address.parse()?, lease: None };
        if scheme == "etcd" {
            let json = format!(r#"{{"TTL":{LEASE_S}}}"#);
            http.lease = Some(http.post::<Lease>("/v3/lease/grant", json).await?.id);
        }
        Ok(http)
    }

    /// Waits for the lock and returns the owner.
    pub(super) async fn take(&self, name: &str, ttl_ms: u64) -> Result<String> {
        let (path, json) = match &self.lease {
            None => ("/v1/acquire", format!(r#"{{"name":"{name}","ttl":"{ttl_ms}ms"}}"#)),
            Some(lease) => {
                let name = BASE64.encode(name.as_bytes());
                ("/v3/lock/lock", format!(r#"{{"name":"{name}","lease":"{lease}"}}"#))
            }
        };
        Ok(self.post::<Grant>(path, json).await?.owner)
    }

    pub(super) async fn release(&self, name: &str, owner: &str) -> Result<()> {
        let (path, json) = match self.lease {
            None => ("/v1/release", format!(r#"{{"name":"{name}","owner":"{owner}"}}"#)),
            Some(_) => ("/v3/lock/unlock", format!(r#"{{"key":"{owner}"}}"#)),
        };
        self.post::<IgnoredAny>(path, json).await.map(drop)
    }

    /// Any answer but a success is an error.
    async fn post<T: DeserializeOwned>(&self, path: &str, json: String) -> Result<T> {
        let request = Request::post(path).header(HOST, self.host.clone());
        let request = request.header(CONTENT_TYPE, "application/json").body(Full::from(json))?;
        let mut sender = self.sender.lock().await;
        sender.ready().await?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        if !head.status.is_success() {
            let body = String::from_utf8_lossy(&body);
            return Err(format!("{path}: {}: {body}", head.status).into());
        }
        Ok(serde_json::from_slice(&body)?)
    }
}

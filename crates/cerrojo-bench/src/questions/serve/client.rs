//! A client that acquires and releases one lock, in our protocol or in that of etcd's gateway, on one HTTP/1.1 connection.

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
use tokio::net::TcpStream;

use crate::Result;

const TTL_S: u32 = 30;

/// The requests of a cycle.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    /// `acquire` and `release`. Each lock has its own TTL.
    Ours,
    /// `lock` and `unlock`, always on the same lease: the gateway's best case.
    OneLease,
    /// `grant`, `lock` and `revoke`, which also frees the lock. Each lock has its own TTL.
    LeasePerCycle,
}

pub(super) struct Client {
    connection: Connection,
    protocol: Protocol,
    name: String,
    /// The id of its latest lease in etcd.
    lease: String,
}

/// An answer to `acquire` or to `lock`.
#[derive(Deserialize)]
pub(super) struct Grant {
    /// What a release has to name.
    #[serde(alias = "key")]
    owner: String,
    /// The gateway gives none.
    token: Option<String>,
}

#[derive(Deserialize)]
struct Lease {
    #[serde(rename = "ID")]
    id: String,
}

impl Client {
    /// `name` has 32 hexadecimal digits. That is also valid Base64, which the gateway wants.
    pub(super) async fn connect(address: &str, protocol: Protocol, name: String) -> Result<Self> {
        let connection = Connection::open(address).await?;
        let mut client = Self { connection, protocol, name, lease: String::new() };
        if protocol == Protocol::OneLease {
            client.grant_lease().await?;
        }
        Ok(client)
    }

    /// Waits without a limit.
    pub(super) async fn acquire(&mut self) -> Result<Grant> {
        if self.protocol == Protocol::LeasePerCycle {
            self.grant_lease().await?;
        }
        let Self { name, lease, .. } = self;
        let (path, json) = match self.protocol {
            Protocol::Ours => ("/v1/acquire", format!(r#"{{"name":"{name}","ttl":"{TTL_S}s"}}"#)),
            _ => ("/v3/lock/lock", format!(r#"{{"name":"{name}","lease":"{lease}"}}"#)),
        };
        self.connection.post(path, json).await
    }

    pub(super) async fn release(&mut self, Grant { owner, .. }: &Grant) -> Result<()> {
        let name = &self.name;
        let (path, json) = match self.protocol {
            Protocol::Ours => ("/v1/release", format!(r#"{{"name":"{name}","owner":"{owner}"}}"#)),
            Protocol::OneLease => ("/v3/lock/unlock", format!(r#"{{"key":"{owner}"}}"#)),
            Protocol::LeasePerCycle => return self.revoke_lease().await,
        };
        self.connection.post::<IgnoredAny>(path, json).await.map(drop)
    }

    /// Leaves no lease whose end would cost etcd time in another contestant's round.
    pub(super) async fn close(mut self) -> Result<()> {
        if self.protocol == Protocol::OneLease { self.revoke_lease().await } else { Ok(()) }
    }

    async fn grant_lease(&mut self) -> Result<()> {
        let json = format!(r#"{{"TTL":{TTL_S}}}"#);
        self.lease = self.connection.post::<Lease>("/v3/lease/grant", json).await?.id;
        Ok(())
    }

    async fn revoke_lease(&mut self) -> Result<()> {
        let json = format!(r#"{{"ID":"{}"}}"#, self.lease);
        self.connection.post::<IgnoredAny>("/v3/lease/revoke", json).await.map(drop)
    }
}

impl Grant {
    pub(super) fn token(&self) -> Result<Option<u64>> {
        Ok(self.token.as_deref().map(str::parse).transpose()?)
    }
}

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

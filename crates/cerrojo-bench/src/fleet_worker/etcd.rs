//! etcd's own lock.

use prost::Message;
use tonic::{client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};
use tonic_prost::ProstCodec;

use crate::Result;

/// Long enough that no heartbeat is needed.
pub(super) const LEASE_S: i64 = 600;

/// The Lock RPC. The server creates an entry with this lease, and answers when the entry is first in the queue.
pub(crate) struct LockRpc {
    connection: Channel,
    lease: i64,
}

/// `v3lockpb.LockRequest`. These messages have only the fields that are needed here.
#[derive(Message)]
struct ToLock {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(int64, tag = "2")]
    lease: i64,
}

/// `v3lockpb.LockResponse`.
#[derive(Message)]
struct Locked {
    #[prost(bytes = "vec", tag = "2")]
    key: Vec<u8>,
}

/// `v3lockpb.UnlockRequest`.
#[derive(Message)]
struct ToUnlock {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
}

/// `v3lockpb.UnlockResponse`.
#[derive(Message)]
struct Unlocked {}

/// `etcdserverpb.LeaseGrantRequest`.
#[derive(Message)]
struct ToGrant {
    #[prost(int64, tag = "1")]
    ttl_s: i64,
}

/// `etcdserverpb.LeaseGrantResponse`.
#[derive(Message)]
struct Granted {
    #[prost(int64, tag = "2")]
    id: i64,
}

/// `etcdserverpb.PutRequest`.
#[derive(Message)]
struct ToPut {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

/// A write without a lock.
pub(crate) async fn put(connection: &Channel, key: &str, value: &str) -> Result<()> {
    call(connection, "/etcdserverpb.KV/Put", ToPut { key: key.into(), value: value.into() }).await
}

impl LockRpc {
    /// One lease for each task, on one connection. Two tasks with one lease would share an entry.
    pub(super) async fn connect(url: &str, tasks: u32) -> Result<Vec<Self>> {
        let connection =
            Channel::from_shared(url.replacen("etcd://", "http://", 1))?.connect().await?;
        let mut locks = Vec::new();
        for _ in 0..tasks {
            let granted: Granted =
                call(&connection, "/etcdserverpb.Lease/LeaseGrant", ToGrant { ttl_s: LEASE_S })
                    .await?;
            locks.push(Self { connection: connection.clone(), lease: granted.id });
        }
        Ok(locks)
    }

    /// The key of the entry.
    pub(super) async fn take(&self, name: &str) -> Result<Vec<u8>> {
        let wanted = ToLock { name: name.into(), lease: self.lease };
        let locked: Locked = call(&self.connection, "/v3lockpb.Lock/Lock", wanted).await?;
        Ok(locked.key)
    }

    pub(super) async fn release(&self, key: Vec<u8>) -> Result<()> {
        let Unlocked {} = call(&self.connection, "/v3lockpb.Lock/Unlock", ToUnlock { key }).await?;
        Ok(())
    }
}

async fn call<Q, A>(connection: &Channel, path: &'static str, request: Q) -> Result<A>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    let mut connection = Grpc::new(connection.clone());
    connection.ready().await?;
    let path = PathAndQuery::from_static(path);
    let codec = ProstCodec::default();
    Ok(connection.unary(tonic::Request::new(request), path, codec).await?.into_inner())
}

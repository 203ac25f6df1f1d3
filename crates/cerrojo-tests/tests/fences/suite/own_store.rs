//! A value in the lock's own PostgreSQL, etcd or ZooKeeper.
//!
//! etcd and ZooKeeper guard no reads. A read counts here if an empty write shows afterwards that the lock is still held.

use std::collections::{HashMap, hash_map::Entry};

use base64::{Engine, prelude::BASE64_STANDARD};
use cerrojo::{
    Error, ErrorKind, FencedGuard,
    backend::{
        etcd::{self, Etcd, HeldKey},
        postgres::Postgres,
        zookeeper::{self, HeldNode, ZooKeeper},
    },
};
use cerrojo_fence_suite::{Client, Failure, Rejection, Storage};
use cerrojo_testbed::{EtcdServer, ZooKeeperServer};
use cerrojo_tests::{LONG, runtime};
use http_body_util::BodyExt;
use hyper_util::{client::legacy, rt::TokioExecutor};
use serde_json::{Value, json};
use zookeeper_client::{Acls, CreateMode};

use super::{
    set_up::SetUp,
    tables::{Database, READ, WRITE},
};
use crate::servers::postgres_client;

const KEY: &str = "/value";

pub(super) const POSTGRES: SetUp<Own<Database>, OfPostgres> = SetUp {
    name: "own-postgres",
    can: &[],
    fresh: || {
        let sql = cerrojo::init_store_sql("postgres://app@localhost/app", &[])?;
        let database = Database::with(&sql.unwrap_or_default())?;
        Ok(Own { url: database.address(), server: database, restart: Storage::restart })
    },
    open: |url| {
        Box::pin(async move {
            Ok(OfPostgres(Postgres::connect(url).await?, postgres_client(url).await?))
        })
    },
};
pub(super) const ETCD: SetUp<Own<EtcdServer>, OfEtcd> = SetUp {
    name: "own-etcd",
    can: &[],
    fresh: || {
        let server = EtcdServer::start()?;
        let restart =
            |server: &mut EtcdServer| Ok(server.kill().and_then(|()| server.restart())?);
        Ok(Own { url: format!("etcd://{}", server.address()), server, restart })
    },
    open: |url| {
        Box::pin(async move {
            let range = format!("{}/v3/kv/range", url.replace("etcd:", "http:"));
            Ok(OfEtcd { store: Etcd::connect(url).await?, range, held: HashMap::new() })
        })
    },
};
pub(super) const ZOOKEEPER: SetUp<Own<ZooKeeperServer>, OfZooKeeper> = SetUp {
    name: "own-zookeeper",
    can: &[],
    fresh: || {
        // A holder must outlast a slow restart, and then the driver's pause, which can be as long again.
        let server =
            ZooKeeperServer::builder().fast().option("minSessionTimeout", "60000").start()?;
        let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
        runtime().block_on(async {
            reader(&server.address()).await?.create(KEY, b"", &options).await
        })?;
        let restart =
            |server: &mut ZooKeeperServer| Ok(server.kill().and_then(|()| server.restart())?);
        Ok(Own { url: format!("zookeeper://{}", server.address()), server, restart })
    },
    open: |url| {
        Box::pin(async move {
            let reader = reader(url.trim_start_matches("zookeeper://")).await?;
            Ok(OfZooKeeper { store: ZooKeeper::connect(url).await?, reader, held: HashMap::new() })
        })
    },
};

pub(super) struct Own<S> {
    pub(super) url: String,
    pub(super) server: S,
    pub(super) restart: fn(&mut S) -> Result<(), Failure>,
}

impl<S> Storage for Own<S> {
    fn address(&self) -> String {
        self.url.clone()
    }

    fn lock_url(&self) -> Option<String> {
        Some(self.url.clone())
    }

    fn restart(&mut self) -> Result<(), Failure> {
        (self.restart)(&mut self.server)
    }
}

pub(super) fn rejection(error: Error) -> Rejection {
    if error.kind() == ErrorKind::Lost { Rejection::Refused } else { error.into() }
}

pub(super) struct OfPostgres(Postgres, tokio_postgres::Client);

impl Client for OfPostgres {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        let transaction = self.0.transaction(guard, &mut self.1).await.map_err(rejection)?;
        let value = transaction.query_one(READ, &[]).await?.get(0);
        transaction.commit().await.map(|()| value).map_err(rejection)
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        let transaction = self.0.transaction(guard, &mut self.1).await.map_err(rejection)?;
        checked();
        transaction.execute(WRITE, &[&value]).await?;
        transaction.commit().await.map_err(rejection)
    }
}

pub(super) struct OfEtcd {
    store: Etcd,
    /// The URL of the gateway's read.
    range: String,
    /// The holder's key for each token. So the server refuses an old guard's write, and not the search for its key.
    held: HashMap<u64, HeldKey>,
}

impl OfEtcd {
    async fn held(&mut self, guard: &FencedGuard) -> Result<&mut HeldKey, Rejection> {
        Ok(match self.held.entry(guard.token().get()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(self.store.held_key(guard).await.map_err(rejection)?),
        })
    }
}

impl Client for OfEtcd {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        let request = json!({"key": BASE64_STANDARD.encode(KEY)}).to_string();
        let client = legacy::Client::builder(TokioExecutor::new()).build_http();
        let answer = client.request(hyper::Request::post(&self.range).body(request)?).await?;
        let answer: Value = serde_json::from_slice(&answer.collect().await?.to_bytes())?;
        let value = answer["kvs"][0]["value"].as_str().ok_or_else(|| answer.to_string())?;
        self.held(guard).await?.write(etcd::Writes::new()).await.map_err(rejection)?;
        Ok(String::from_utf8(BASE64_STANDARD.decode(value)?)?)
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        let held = self.held(guard).await?;
        checked();
        held.write(etcd::Writes::new().put(KEY, value)).await.map_err(rejection)
    }
}

pub(super) struct OfZooKeeper {
    store: ZooKeeper,
    reader: zookeeper_client::Client,
    held: HashMap<u64, HeldNode>,
}

async fn reader(address: &str) -> Result<zookeeper_client::Client, zookeeper_client::Error> {
    zookeeper_client::Client::connector().with_session_timeout(LONG).connect(address).await
}

impl OfZooKeeper {
    async fn held(&mut self, guard: &FencedGuard) -> Result<&mut HeldNode, Rejection> {
        Ok(match self.held.entry(guard.token().get()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(self.store.held_node(guard).await.map_err(rejection)?),
        })
    }
}

impl Client for OfZooKeeper {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        self.reader.sync(KEY).await?;
        let (value, _) = self.reader.get_data(KEY).await?;
        self.held(guard).await?.write(zookeeper::Writes::new()).await.map_err(rejection)?;
        Ok(String::from_utf8(value)?)
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        let held = self.held(guard).await?;
        checked();
        held.write(zookeeper::Writes::new().set(KEY, value)).await.map_err(rejection)
    }
}

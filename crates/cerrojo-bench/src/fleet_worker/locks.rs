//! One interface for the locks of all libraries.

use std::{fs::File, sync::Arc, time::Duration};

use cerrojo::{AnyGuard, AnyLocker, PassingGuard};
use cerrojo_bench::peer::Peer;
use rslock::{LockGuard, LockManager};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::{
    Job,
    etcd::LockRpc,
    http::Http,
    mysql::{GetLock, NamedLock, ShedLock},
    sql::Sql,
    zookeeper::Recipe,
};
use crate::Result;

/// A library's lock, as one task uses it.
#[derive(Clone)]
pub(crate) enum Locks {
    Ours(AnyLocker),
    OurReader(AnyLocker),
    Passing(AnyLocker),
    Rslock(LockManager),
    Sql(Arc<Sql>),
    ShedLock(Arc<ShedLock>),
    GetLock(Arc<GetLock>),
    LockRpc(Arc<LockRpc>),
    Http(Arc<Http>),
    Recipe(Recipe),
    Mutex(Arc<Mutex<()>>),
    Flock(Arc<File>),
    NoLock,
}

pub(crate) enum Held {
    Ours(AnyGuard),
    Passing(PassingGuard<AnyGuard>),
    Rslock(LockGuard),
    Sql { owner: i64 },
    ShedLock { owner: u64 },
    GetLock(NamedLock),
    LockRpc { key: Vec<u8> },
    Http { owner: String },
    Recipe { path: String },
    Mutex(OwnedMutexGuard<()>),
    Flock,
    NoLock,
}

impl Locks {
    /// One value for each task. Tasks share a client, except with SQL on PostgreSQL and HTTP (a connection each) and
    /// etcd's RPC (a lease each).
    pub(super) async fn open(job: &Job) -> Result<Vec<Self>> {
        let shared = match (job.peer, &job.url) {
            (Peer::Ours, _) if job.shared => Self::OurReader(connect_ours(job).await?),
            (other, _) if job.shared => return Err(format!("{other} has no readers here").into()),
            (Peer::Ours, _) => Self::Ours(connect_ours(job).await?),
            (Peer::Passing, _) => Self::Passing(connect_ours(job).await?),
            (Peer::Rslock, _) => Self::Rslock(connect_rslock(job).await?),
            (Peer::Mutex, _) => Self::Mutex(Arc::default()),
            (Peer::NoLock, _) => Self::NoLock,
            (other, None) => return Err(format!("{other} needs a URL").into()),
            (Peer::Recipe, Some(url)) => Self::Recipe(Recipe::connect(url).await?),
            (Peer::ShedLock | Peer::GetLock, Some(url)) => {
                Self::in_mysql(job.peer, url, job.tasks).await?
            }
            (Peer::Flock, Some(path)) if job.tasks == 1 => {
                Self::Flock(Arc::new(File::create(path)?))
            }
            (Peer::Flock, _) => return Err("flock blocks its thread: it is for one task".into()),
            (Peer::LockRpc, Some(url)) => {
                let locks = LockRpc::connect(url, job.tasks).await?.into_iter();
                return Ok(locks.map(|lock| Self::LockRpc(Arc::new(lock))).collect());
            }
            (_, Some(url)) => return Self::with_a_connection_each(job, url).await,
        };
        Ok(vec![shared; job.tasks as usize])
    }

    /// One client in MySQL, for that many holders and waiters at once.
    pub(crate) async fn in_mysql(peer: Peer, url: &str, tasks: u32) -> Result<Self> {
        Ok(match peer {
            Peer::Ours => Self::Ours(AnyLocker::connect(url).await?),
            Peer::ShedLock => Self::ShedLock(ShedLock::connect(url, tasks).await?),
            Peer::GetLock => Self::GetLock(GetLock::connect(url, tasks).await?),
            other => return Err(format!("{other} has no locks in MySQL").into()),
        })
    }

    async fn with_a_connection_each(job: &Job, url: &str) -> Result<Vec<Self>> {
        let mut locks = Vec::new();
        for _ in 0..job.tasks {
            locks.push(match job.peer {
                Peer::Serve | Peer::Gateway => Self::Http(Arc::new(Http::connect(url).await?)),
                _ => Self::Sql(Arc::new(Sql::connect(job.peer, url).await?)),
            });
        }
        Ok(locks)
    }

    /// Waits as the library waits.
    pub(crate) async fn acquire(&self, name: &str, ttl_ms: u64) -> Result<Held> {
        let ttl = Duration::from_millis(ttl_ms);
        Ok(match self {
            Self::Ours(locks) => Held::Ours(locks.acquire(name).ttl(ttl).await?),
            Self::OurReader(locks) => Held::Ours(locks.acquire(name).shared().ttl(ttl).await?),
            Self::Passing(locks) => Held::Passing(locks.acquire(name).ttl(ttl).passing().await?),
            Self::Rslock(locks) => Held::Rslock(locks.acquire(name, ttl).await?),
            Self::Sql(sql) => Held::Sql { owner: sql.take(name, ttl_ms).await? },
            Self::ShedLock(rows) => Held::ShedLock { owner: rows.take(name, ttl_ms).await? },
            Self::GetLock(locks) => Held::GetLock(locks.take(name).await?),
            Self::LockRpc(lock) => Held::LockRpc { key: lock.take(name).await? },
            Self::Http(http) => Held::Http { owner: http.take(name, ttl_ms).await? },
            Self::Recipe(recipe) => Held::Recipe { path: recipe.take(name).await? },
            Self::Mutex(mutex) => Held::Mutex(Arc::clone(mutex).lock_owned().await),
            Self::Flock(file) => file.lock().map(|()| Held::Flock)?,
            Self::NoLock => Held::NoLock,
        })
    }

    pub(crate) async fn release(&self, name: &str, held: Held) -> Result<()> {
        match (self, held) {
            (_, Held::Ours(guard)) => guard.release().await?,
            (_, Held::Passing(guard)) => guard.release().await?,
            (_, Held::Rslock(guard)) => guard.release().await,
            (Self::Sql(sql), Held::Sql { owner }) => sql.release(name, owner).await?,
            (Self::ShedLock(rows), Held::ShedLock { owner }) => rows.release(name, owner).await?,
            (Self::GetLock(locks), Held::GetLock(lock)) => locks.release(name, lock).await?,
            (Self::LockRpc(lock), Held::LockRpc { key }) => lock.release(key).await?,
            (Self::Http(http), Held::Http { owner }) => http.release(name, &owner).await?,
            (Self::Recipe(recipe), Held::Recipe { path }) => recipe.release(&path).await?,
            (_, Held::Mutex(guard)) => drop(guard),
            (Self::Flock(file), Held::Flock) => file.unlock()?,
            _ => {}
        }
        Ok(())
    }
}

pub(super) fn redis_url(port: u16) -> String {
    format!("redis://127.0.0.1:{port}")
}

async fn connect_rslock(job: &Job) -> Result<LockManager> {
    let locks = LockManager::new(job.nodes.iter().map(|port| redis_url(*port)).collect());
    // rslock connects on first use, which must not count as part of a cycle.
    locks.query_redis_for_key_value(b"none").await?;
    Ok(locks)
}

async fn connect_ours(job: &Job) -> Result<AnyLocker> {
    let format = job.format.as_ref().map(|format| format!("format={format}")).unwrap_or_default();
    let url = match (&job.url, job.nodes.as_slice()) {
        (Some(url), _) if format.is_empty() => url.clone(),
        (Some(url), _) => format!("{url}?{format}"),
        (None, [one]) => format!("{}?{format}", redis_url(*one)),
        // Nodes that have just been started for this job have forgotten nothing: they vote at once.
        (None, nodes) => {
            let hosts: Vec<_> = nodes.iter().map(|port| format!("127.0.0.1:{port}")).collect();
            format!("redlock://{}?restart_grace_ms=0&{format}", hosts.join(","))
        }
    };
    Ok(AnyLocker::connect(&url).await?)
}

//! One interface for the locks of all libraries.

use std::{fs::File, sync::Arc, time::Duration};

use cerrojo::{AnyGuard, AnyLocker, ErrorKind};
use cerrojo_bench::peer::Peer;
use cerrojo_testbed::Process;
use rslock::{LockError, LockGuard, LockManager};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::{
    Job,
    etcd::{Etcdctl, LockRpc},
    redis::{self, Raw},
    sql::Sql,
    zookeeper::Recipe,
};
use crate::Result;

/// A library's lock, as one task uses it.
#[derive(Clone)]
pub(super) enum Locks {
    Ours(AnyLocker),
    OurReader(AnyLocker),
    Raw(Raw),
    Rslock(LockManager),
    Sql(Arc<Sql>),
    LockRpc(Arc<LockRpc>),
    Etcdctl(Etcdctl),
    Recipe(Recipe),
    Mutex(Arc<Mutex<()>>),
    Flock(Arc<File>),
    NoLock,
}

pub(super) enum Held {
    Ours(AnyGuard),
    Raw { name: String, owner: u64 },
    Rslock(LockGuard),
    Sql { name: String, owner: i64 },
    LockRpc { key: Vec<u8> },
    Etcdctl(Process),
    Recipe { path: String },
    Mutex(OwnedMutexGuard<()>),
    Flock,
    NoLock,
}

impl Locks {
    /// One value for each task. Tasks share a client, except with SQL (a connection each) and etcd's RPC (a lease
    /// each).
    pub(super) async fn open(job: &Job) -> Result<Vec<Self>> {
        match (job.peer, &job.url) {
            (Peer::Ours, _) if job.shared => {
                Ok(vec![Self::OurReader(connect_ours(job).await?); job.tasks as usize])
            }
            (other, _) if job.shared => Err(format!("{other} has no readers here").into()),
            (Peer::Ours | Peer::Etcdctl | Peer::Mutex, _) | (_, None) => {
                Ok(vec![Self::of_all(job).await?; job.tasks as usize])
            }
            (Peer::LockRpc, Some(url)) => {
                let locks = LockRpc::connect(url, job.tasks).await?.into_iter();
                Ok(locks.map(|lock| Self::LockRpc(Arc::new(lock))).collect())
            }
            (Peer::Recipe, Some(url)) => {
                Ok(vec![Self::Recipe(Recipe::connect(url).await?); job.tasks as usize])
            }
            (Peer::Flock, Some(path)) if job.tasks == 1 => {
                Ok(vec![Self::Flock(Arc::new(File::create(path)?))])
            }
            (Peer::Flock, _) => Err("flock blocks its thread: it is for one task".into()),
            (_, Some(url)) => Self::with_sql(job, url).await,
        }
    }

    async fn with_sql(job: &Job, url: &str) -> Result<Vec<Self>> {
        let mut locks = Vec::new();
        for _ in 0..job.tasks {
            locks.push(Self::Sql(Arc::new(Sql::connect(job.peer, url).await?)));
        }
        Ok(locks)
    }

    async fn of_all(job: &Job) -> Result<Self> {
        match job.peer {
            Peer::Ours => Ok(Self::Ours(connect_ours(job).await?)),
            Peer::Raw => Ok(Self::Raw(Raw::connect(job.one_node()?).await?)),
            Peer::Rslock => Ok(Self::Rslock(redis::rslock(job).await?)),
            Peer::Etcdctl => Ok(Self::Etcdctl(Etcdctl::of(job)?)),
            Peer::Mutex => Ok(Self::Mutex(Arc::default())),
            Peer::NoLock => Ok(Self::NoLock),
            other => Err(format!("{other} has a program of its own, or no server").into()),
        }
    }

    /// Waits as the library waits; raw scripts do not.
    pub(super) async fn acquire(&self, name: &str, ttl_ms: u64) -> Result<Held> {
        match self {
            Self::Ours(locks) => {
                Ok(Held::Ours(locks.acquire(name).ttl(Duration::from_millis(ttl_ms)).await?))
            }
            Self::OurReader(locks) => Ok(Held::Ours(
                locks.acquire(name).shared().ttl(Duration::from_millis(ttl_ms)).await?,
            )),
            Self::Raw(raw) => {
                Ok(Held::Raw { name: name.to_owned(), owner: raw.take(name, ttl_ms).await? })
            }
            Self::Rslock(locks) => {
                Ok(Held::Rslock(locks.acquire(name, Duration::from_millis(ttl_ms)).await?))
            }
            Self::Sql(sql) => {
                Ok(Held::Sql { name: name.to_owned(), owner: sql.take(name, ttl_ms).await? })
            }
            Self::LockRpc(lock) => Ok(Held::LockRpc { key: lock.take(name).await? }),
            Self::Etcdctl(etcdctl) => Ok(Held::Etcdctl(etcdctl.take(name)?)),
            Self::Recipe(recipe) => Ok(Held::Recipe { path: recipe.take(name).await? }),
            Self::Mutex(mutex) => Ok(Held::Mutex(Arc::clone(mutex).lock_owned().await)),
            Self::Flock(file) => Ok(file.lock().map(|()| Held::Flock)?),
            Self::NoLock => Ok(Held::NoLock),
        }
    }

    /// Does not wait. `None`: the lock is held.
    pub(super) async fn try_acquire(&self, name: &str, ttl_ms: u64) -> Result<Option<Held>> {
        match self {
            Self::Ours(locks) => {
                match locks.try_acquire(name).ttl(Duration::from_millis(ttl_ms)).await {
                    Err(error) if error.kind() == ErrorKind::Contended => Ok(None),
                    tried => Ok(Some(Held::Ours(tried?))),
                }
            }
            Self::Rslock(locks) => match locks.lock(name, Duration::from_millis(ttl_ms)).await {
                Err(LockError::Unavailable) => Ok(None),
                tried => Ok(Some(Held::Rslock(LockGuard { lock: tried? }))),
            },
            _ => Err("only lock libraries are tried".into()),
        }
    }

    pub(super) async fn release(&self, held: Held) -> Result<()> {
        match (self, held) {
            (_, Held::Ours(guard)) => guard.release().await?,
            (Self::Raw(raw), Held::Raw { name, owner }) => raw.release(&name, owner).await?,
            (Self::Sql(sql), Held::Sql { name, owner }) => sql.release(&name, owner).await?,
            (Self::LockRpc(lock), Held::LockRpc { key }) => lock.release(key).await?,
            (_, Held::Etcdctl(process)) => Etcdctl::release(process)?,
            (_, Held::Rslock(guard)) => guard.release().await,
            (Self::Recipe(recipe), Held::Recipe { path }) => recipe.release(&path).await?,
            (_, Held::Mutex(guard)) => drop(guard),
            (Self::Flock(file), Held::Flock) => file.unlock()?,
            _ => {}
        }
        Ok(())
    }
}

pub(super) async fn connect_ours(job: &Job) -> Result<AnyLocker> {
    let url = match &job.url {
        Some(url) if job.format.is_none() => url.clone(),
        Some(url) => format!("{url}?{}", format_option(job)),
        None => redis_url(job),
    };
    Ok(AnyLocker::connect(&url).await?)
}

fn format_option(job: &Job) -> String {
    job.format.as_ref().map(|format| format!("format={format}")).unwrap_or_default()
}

/// Nodes that have just been started for this job have forgotten nothing: they vote at once.
fn redis_url(job: &Job) -> String {
    let format = format_option(job);
    match job.nodes.as_slice() {
        [one] => format!("{}?{format}", redis::url(*one)),
        nodes => {
            let hosts: Vec<_> = nodes.iter().map(|port| format!("127.0.0.1:{port}")).collect();
            format!("redlock://{}?restart_grace_ms=0&{format}", hosts.join(","))
        }
    }
}

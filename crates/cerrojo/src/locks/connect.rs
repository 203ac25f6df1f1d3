//! The one place that knows URL schemes.

use futures_util::future::BoxFuture;

use crate::{
    AnyLocker, Erased, Error, ErrorKind, FencedLocker, FencedStore, Locker, Options, Result,
    backend::memory::Memory,
    clock::{self, Instant},
    net::typed,
    runtime::backoff::{Backoff, Pauses},
};

/// One scheme of URLs.
struct Scheme {
    names: &'static [&'static str],
    example: &'static str,
    /// The crate feature that it needs and whether that is on; `None`: always there.
    feature: Option<(&'static str, bool)>,
}

/// The pauses between attempts to open a store that cannot be reached. They end after [`Options::connect_patience`].
const PAUSES: Pauses = Pauses::millis(50, 1_000);

const SCHEMES: &[Scheme] = &[
    Scheme { names: &["memory"], example: "memory:", feature: None },
    Scheme {
        names: &["local"],
        example: crate::system::EXAMPLE_URLS,
        feature: Some(("local", cfg!(feature = "local"))),
    },
    Scheme {
        names: &[
            "redis",
            "rediss",
            "redis+unix",
            "redis+sentinel",
            "rediss+sentinel",
            "redis+cluster",
            "rediss+cluster",
        ],
        example: "redis://host:port",
        feature: Some(("redis", cfg!(feature = "redis"))),
    },
    Scheme {
        names: &["etcd", "etcds"],
        example: "etcd://host:port,host:port,host:port",
        feature: Some(("etcd", cfg!(feature = "etcd"))),
    },
    Scheme {
        names: &["http", "https"],
        example: "https://host:port",
        feature: Some(("http", cfg!(feature = "http"))),
    },
    Scheme {
        names: &["kubernetes"],
        example: "kubernetes://namespace",
        feature: Some(("kubernetes", cfg!(feature = "kubernetes"))),
    },
    Scheme {
        names: &["mysql", "mariadb"],
        example: "mysql://user@host/database",
        feature: Some(("mysql", cfg!(feature = "mysql"))),
    },
    Scheme {
        names: &["postgres", "postgresql"],
        example: "postgres://user@host/database",
        feature: Some(("postgres", cfg!(feature = "postgres"))),
    },
    Scheme {
        names: &["redlock", "redlocks"],
        example: "redlock://host:port,host:port,host:port",
        feature: Some(("redis", cfg!(feature = "redis"))),
    },
    Scheme {
        names: &["s3", "gs", "az", "file"],
        example: "s3://bucket/prefix (or gs:, az:, file:)",
        feature: Some(("object-store", cfg!(feature = "object-store"))),
    },
    Scheme {
        names: &["zookeeper", "zookeepers"],
        example: "zookeeper://host:port,host:port,host:port",
        feature: Some(("zookeeper", cfg!(feature = "zookeeper"))),
    },
];

/// Opens the store that a URL names.
///
/// * `memory:` one store of this process alone, however often it is opened, for tests;
/// * `local:PATH` the embedded store in the folder PATH, which is a whole path;
/// * `etcd:` and `etcds:`, as [`Etcd::connect`](crate::backend::etcd::Etcd::connect) reads them;
/// * `http:` and `https:`, as [`Http::connect`](crate::backend::http::Http::connect) reads them: fenced if the server's store is;
/// * `kubernetes:`, as [`Kubernetes::connect`](crate::backend::kubernetes::Kubernetes::connect) reads it;
/// * `mysql:` and `mariadb:`, as [`MySql::connect`](crate::backend::mysql::MySql::connect) reads them. [`init_store`] makes the table;
/// * `postgres:` and `postgresql:`, as [`Postgres::connect`](crate::backend::postgres::Postgres::connect) reads them: a URL, or keywords and
///   values behind the colon, as `postgres:host=db dbname=app`. [`init_store`] makes the tables;
/// * `redis:` and its kin, as [`Redis::connect`](crate::backend::redis::Redis::connect) reads them: approximate;
/// * `redlock:` and `redlocks:`, as [`Redlock::connect`](crate::backend::redlock::Redlock::connect) reads them: approximate;
/// * `s3:`, `gs:`, `az:` and `file:`, as [`Bucket::connect`](crate::backend::bucket::Bucket::connect) reads them. [`init_store`] makes
///   the store;
/// * `zookeeper:` and `zookeepers:`, as [`ZooKeeper::connect`](crate::backend::zookeeper::ZooKeeper::connect) reads them.
///
/// A store that cannot be reached now is asked again for as long as [`Options::connect_patience`] says.
///
/// # Errors
///
/// [`ErrorKind::Invalid`] for an unknown scheme or one whose feature is off, with the schemes that there are, and for a URL with
/// a line end, an invisible character, or a space at one of its ends; else what the store says.
///
/// # Cancel safety
///
/// May be dropped at any time.
pub async fn connect(url: &str, options: Options) -> Result<AnyLocker> {
    let end = Instant::now() + options.connect_patience;
    let mut backoff = Backoff::default();
    loop {
        let error = match opening(url, &options).await {
            Err(error) if error.kind().may_pass() => error,
            answer => return answer,
        };
        let asked_for = error.retry_after().unwrap_or_default();
        if asked_for >= end.remaining() {
            return Err(error);
        }
        tell!(debug, %error, "the store cannot be opened, asking again");
        clock::sleep(backoff.next(PAUSES).max(asked_for).min(end.remaining())).await;
    }
}

/// An async function is compiled in each crate that awaits it, and this one has all stores in it. Behind the box they are compiled once, here.
#[inline(never)]
fn opening<'a>(url: &'a str, options: &'a Options) -> BoxFuture<'a, Result<AnyLocker>> {
    Box::pin(open(url, options))
}

async fn open(url: &str, options: &Options) -> Result<AnyLocker> {
    let options = options.clone();
    let (scheme, rest) = url.split_once(':').unwrap_or((url, ""));
    match scheme {
        "memory" if rest.is_empty() => Ok(fenced(Memory::of_this_process(), options)),
        "memory" => Err(invalid(format!("`{url}`: memory: takes nothing after the colon"))),
        #[cfg(feature = "local")]
        "local" => Ok(fenced(crate::backend::local::Local::connect_url(rest).await?, options)),
        #[cfg(feature = "etcd")]
        _ if knows("etcd", scheme) => {
            Ok(fenced(crate::backend::etcd::Etcd::connect(url).await?, options))
        }
        #[cfg(feature = "http")]
        _ if knows("http", scheme) => {
            Ok(match crate::backend::http::Http::connect_any(url).await? {
                Ok(with_tokens) => fenced(with_tokens, options),
                Err(without_tokens) => approximate(without_tokens, options),
            })
        }
        #[cfg(feature = "kubernetes")]
        "kubernetes" => {
            Ok(fenced(crate::backend::kubernetes::Kubernetes::connect(url).await?, options))
        }
        #[cfg(feature = "mysql")]
        _ if knows("mysql", scheme) => {
            Ok(fenced(crate::backend::mysql::MySql::connect(url).await?, options))
        }
        #[cfg(feature = "postgres")]
        _ if knows("postgres", scheme) => {
            Ok(fenced(crate::backend::postgres::Postgres::connect(url).await?, options))
        }
        #[cfg(feature = "redis")]
        _ if knows("redis", scheme) => {
            Ok(approximate(crate::backend::redis::Redis::connect(url).await?, options))
        }
        #[cfg(feature = "redis")]
        _ if knows("redlock", scheme) => {
            Ok(approximate(crate::backend::redlock::Redlock::connect(url).await?, options))
        }
        #[cfg(feature = "object-store")]
        _ if knows("s3", scheme) => {
            Ok(fenced(crate::backend::bucket::Bucket::connect(url).await?, options))
        }
        #[cfg(feature = "zookeeper")]
        _ if knows("zookeeper", scheme) => {
            let mut builder = crate::backend::zookeeper::ZooKeeper::builder(url);
            if let Some(ttl) = options.first_ttl {
                builder = builder.first_ttl(ttl);
            }
            Ok(fenced(builder.connect().await?, options))
        }
        _ => Err(unknown(url)),
    }
}

/// Whether a store exists at a URL: false if [`connect`] would create one.
///
/// Only `local:` and `file:` are checked, by a look at their folder. For any other URL the answer is true, and only [`connect`]
/// can tell.
///
/// # Errors
///
/// [`ErrorKind::Invalid`] for a URL that names no store.
pub fn store_exists(url: &str) -> Result<bool> {
    without_roles(url, &[])?;
    #[cfg(feature = "local")]
    if let Some(folder) = url.strip_prefix("local:") {
        return crate::backend::local::Local::is_at_url(folder);
    }
    #[cfg(feature = "object-store")]
    if knows("s3", scheme_of(url)) {
        return crate::backend::bucket::Bucket::is_at_url(url);
    }
    Ok(true)
}

/// The outcome of [`init_store`].
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Initialized {
    /// Tables and functions have been made, brought up to date, or found to be so.
    Tables,
    /// A store of this kind has none: it was opened, and is ready.
    Nothing,
    /// The bucket obeys conditional writes, and has a store.
    Bucket,
}

/// Makes what a store needs before it can be connected to, or brings it up to date.
///
/// It may be called any number of times, also by many processes at once.
///
/// * `postgres:`: tables and functions, as [`Builder::init`](crate::backend::postgres::Builder::init) makes them, and the
///   right to use them for each role of `grant_to`. The role in the URL owns them from then on;
/// * `mysql:`: one table, as [`Builder::init`](crate::backend::mysql::Builder::init) makes it, and the right to use it for each
///   account of `grant_to`;
/// * `s3:`, `gs:`, `az:` and `file:`: the object with the store's id, once [`Builder::init`](crate::backend::bucket::Builder::init) has
///   seen that the server obeys conditional writes;
/// * all others need nothing: they are opened, which makes the folder of `local:`, and the Lease with the id of `kubernetes:`.
///
/// # Errors
///
/// [`ErrorKind::Invalid`] when the role may not make tables, a role of `grant_to` does not exist, the store has no roles,
/// or a bucket ignores conditions; else as [`connect`]. Only on MySQL can it be half done: then call it again.
///
/// # Cancel safety
///
/// When dropped, it takes effect wholly or not at all, with the same exception.
pub async fn init_store(url: &str, grant_to: &[&str]) -> Result<Initialized> {
    #[cfg(feature = "postgres")]
    if knows("postgres", scheme_of(url)) {
        return postgres(url, grant_to).init().await.map(|()| Initialized::Tables);
    }
    #[cfg(feature = "mysql")]
    if knows("mysql", scheme_of(url)) {
        return Box::pin(mysql(url, grant_to).init()).await.map(|_| Initialized::Tables);
    }
    without_roles(url, grant_to)?;
    #[cfg(feature = "object-store")]
    if knows("s3", scheme_of(url)) {
        let init = Box::pin(crate::backend::bucket::Bucket::builder(url).init());
        return init.await.map(|_| Initialized::Bucket);
    }
    connect(url, Options::default()).await.map(|_| Initialized::Nothing)
}

/// The SQL that [`init_store`] would run, for an administrator to read and apply; `None` for a store without tables. Reads only
/// the files that the URL names.
///
/// # Errors
///
/// [`ErrorKind::Invalid`] for a wrong URL, and where the store has no roles.
pub fn init_store_sql(url: &str, grant_to: &[&str]) -> Result<Option<String>> {
    #[cfg(feature = "postgres")]
    if knows("postgres", scheme_of(url)) {
        return postgres(url, grant_to).init_sql().map(Some);
    }
    #[cfg(feature = "mysql")]
    if knows("mysql", scheme_of(url)) {
        return mysql(url, grant_to).init_sql().map(Some);
    }
    without_roles(url, grant_to).map(|()| None)
}

#[cfg(feature = "mysql")]
fn mysql(url: &str, grant_to: &[&str]) -> crate::backend::mysql::Builder {
    let builder = crate::backend::mysql::MySql::builder(url);
    grant_to.iter().fold(builder, |builder, account| builder.grant_to(*account))
}

#[cfg(feature = "postgres")]
fn postgres(url: &str, grant_to: &[&str]) -> crate::backend::postgres::Builder {
    let builder = crate::backend::postgres::Postgres::builder(url);
    grant_to.iter().fold(builder, |builder, role| builder.grant_to(*role))
}

/// Refuses an unknown scheme, and roles for a store that has none.
fn without_roles(url: &str, grant_to: &[&str]) -> Result<()> {
    let scheme = scheme_of(url);
    if !there().any(|row| row.names.contains(&scheme)) {
        return Err(unknown(url));
    }
    match grant_to {
        [] => Ok(()),
        _ if scheme == "kubernetes" => Err(invalid(
            "Cerrojo grants no rights in Kubernetes: apply deploy/kubernetes/role.yaml".to_owned(),
        )),
        _ => Err(invalid(format!("`{scheme}:` has no roles to grant anything to"))),
    }
}

fn scheme_of(url: &str) -> &str {
    url.split_once(':').map_or(url, |(scheme, _)| scheme)
}

/// Whether the row of `first` has this scheme.
#[cfg(any(
    feature = "etcd",
    feature = "http",
    feature = "mysql",
    feature = "object-store",
    feature = "postgres",
    feature = "redis",
    feature = "zookeeper"
))]
fn knows(first: &str, scheme: &str) -> bool {
    let row = SCHEMES.iter().find(|row| row.names.first() == Some(&first));
    row.is_some_and(|row| row.names.contains(&scheme))
}

fn fenced(backend: impl FencedStore, options: Options) -> AnyLocker {
    AnyLocker::Fenced(Locker::with_options(Erased::new(backend), options))
}

#[cfg(any(feature = "http", feature = "redis"))]
fn approximate(backend: impl crate::ApproximateStore, options: Options) -> AnyLocker {
    AnyLocker::Approximate(Locker::with_options(Erased::new(backend), options))
}

/// The schemes that this build can open.
fn there() -> impl Iterator<Item = &'static Scheme> {
    SCHEMES.iter().filter(|row| row.feature.is_none_or(|(_, on)| on))
}

/// Says which schemes there are, and which feature would bring the one asked for.
fn unknown(url: &str) -> Error {
    let scheme = scheme_of(url);
    let row = SCHEMES.iter().find(|row| row.names.contains(&scheme));
    let off = row.and_then(|row| row.feature);
    let there = there().map(|row| row.example).collect::<Vec<_>>().join(", ");
    invalid(match off {
        Some((feature, _)) => format!(
            "`{scheme}:` needs the crate feature `{feature}`, which this build does not have; it has {there}"
        ),
        // The text may be a whole URL with a password in it: it is not repeated.
        None => {
            let why = typed::plain(url).err().map(|why| format!(" ({why})")).unwrap_or_default();
            format!("unknown store{why}: a store URL starts with its scheme, one of {there}")
        }
    })
}

fn invalid(message: String) -> Error {
    Error::new(ErrorKind::Invalid, message)
}

impl AnyLocker {
    /// [`connect`] with default [`Options`]. Errors and cancel safety are the same.
    pub async fn connect(url: &str) -> Result<Self> {
        connect(url, Options::default()).await
    }
}

impl FencedLocker {
    /// [`connect`] with default [`Options`], for code that needs fencing tokens.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for an approximate store; else as [`connect`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        AnyLocker::connect(url).await?.into_fenced()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unknown_scheme_is_told_which_there_are() {
        for url in
            ["carrier-pigeon://coop", "", "/var/lib/locks", "nope:secret@host", "\"memory:\""]
        {
            let error = connect(url, Options::default()).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Invalid);
            assert!(error.to_string().contains("memory:"), "{error}");
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }

    #[tokio::test]
    async fn memory_is_fenced_and_takes_no_path() {
        assert!(connect("memory:", Options::default()).await.unwrap().is_fenced());
        assert!(connect("memory:x", Options::default()).await.is_err());
    }

    #[tokio::test]
    async fn all_connections_to_memory_share_one_store() {
        let (first, second) = tokio::join!(
            connect("memory:", Options::default()),
            connect("memory:", Options::default())
        );
        let (Ok(AnyLocker::Fenced(first)), Ok(AnyLocker::Fenced(second))) = (first, second) else {
            panic!("memory: is there, and fenced");
        };
        let guard = first.try_acquire("all-who-connect").await.unwrap();
        let refused = second.try_acquire("all-who-connect").await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Contended);
        guard.release().await.unwrap();
    }

    #[tokio::test]
    async fn a_store_that_needs_nothing_is_opened_and_has_no_sql() {
        assert_eq!(init_store("memory:", &[]).await.unwrap(), Initialized::Nothing);
        assert_eq!(init_store_sql("memory:", &[]).unwrap(), None);
        for url in ["memory:", "nope:secret@host", ""] {
            let error = init_store(url, &["app"]).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Invalid);
            assert_eq!(init_store_sql(url, &["app"]).unwrap_err().to_string(), error.to_string());
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }

    #[cfg(feature = "postgres")]
    #[test]
    fn the_sql_is_for_the_schema_and_the_roles_that_are_named() {
        for url in ["postgres://u:secret@h/app?schema=jobs", "postgres:host=h schema=jobs"] {
            let sql = init_store_sql(url, &["ann", "a\"b"]).unwrap().unwrap();
            for wanted in ["\"jobs\".\"lock_acquire\"", "TO \"ann\";", "TO \"a\"\"b\";"] {
                assert!(sql.contains(wanted), "{wanted} is not in {sql}");
            }
            assert!(!sql.contains("secret") && !sql.contains("\"cerrojo\""), "{sql}");
        }
        let error = init_store_sql("postgres://u:secret@h?pool=3", &[]).unwrap_err();
        assert!(!error.to_string().contains("secret"), "{error}");
    }

    #[cfg(not(feature = "local"))]
    #[tokio::test]
    async fn a_scheme_whose_feature_is_off_names_the_feature() {
        let error = connect("local:", Options::default()).await.unwrap_err();
        assert!(error.to_string().contains("feature `local`"), "{error}");
    }
}

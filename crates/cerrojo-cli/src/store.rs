//! Chooses the store, checks the options against its URL, connects to it, and closes it.

pub(crate) mod default_folder;

use std::{convert::Infallible, env, ffi::OsStr, path::Path, sync::LazyLock, time::Duration};

use cerrojo::{
    AnyLocker, Deadline, Error, ErrorKind, Instant, LockName, Options, Ttl, WaiterInfo, clock,
    record::Recorder,
};

use crate::{args::LockArgs, exit::Failure, output::Output};

/// How long the program waits at its end for pending releases.
const CLOSE_LIMIT: Duration = Duration::from_secs(5);

/// A shorter outage of the store is not reported.
pub(crate) const REPORT_DELAY: Duration = Duration::from_secs(2);

/// The first and the longest pause of [`retry_until`].
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// An empty variable may come from a missing secret, so it does not select the default store.
const EMPTY_VARIABLE: &str = "the environment variable CERROJO_STORE is set, but empty: is a secret missing? Set it to the \
     store's URL, or run `unset CERROJO_STORE` to use the default store";
const EMPTY_OPTION: &str =
    "--store is empty: give the store's URL, or leave the option out to use the default store";

const IN_MEMORY: &str = "a lock in `memory:` excludes no other process: use `local:` or a server";

/// The variable in which `cerrojo run` passes the store of [`CERROJO_LOCK`](LOCK) to its command, unless the URL may
/// contain a secret.
pub(crate) const LOCK_STORE: &str = "CERROJO_LOCK_STORE";
/// The variable in which `cerrojo run` passes the lock's name.
pub(crate) const LOCK: &str = "CERROJO_LOCK";

/// The variable that names a file in which all calls are recorded for the lab's judge.
const HISTORY_FILE: &str = "CERROJO_HISTORY";
/// The variable with the client's name in that history. Each process adds its id to the name.
const HISTORY_CLIENT: &str = "CERROJO_HISTORY_CLIENT";

/// The store's URL. A named store comes first. Inside `cerrojo run` the enclosing lock's store is next, because a lock
/// in another store would exclude nobody. Otherwise it is the default store, which is created here under a file lock,
/// so that no other process creates one in the other default folder.
pub(crate) async fn choose_url(
    named: Option<String>,
    may_create: bool,
    output: Output,
) -> Result<String, Failure> {
    match (named, env::var_os(LOCK)) {
        (Some(url), _) if url.is_empty() => Err(empty().into()),
        (Some(url), _) if url != "local:" => Ok(url),
        (None, Some(lock)) => env::var(LOCK_STORE).map_err(|_| unnamed_inside(&lock)),
        _ if may_create => create_default(output).await,
        _ => default_url(output),
    }
}

fn empty() -> Error {
    let is_variable = env::var_os("CERROJO_STORE").is_some_and(|url| url.is_empty());
    Error::new(ErrorKind::Invalid, if is_variable { EMPTY_VARIABLE } else { EMPTY_OPTION })
}

fn default_url(output: Output) -> Result<String, Failure> {
    default_folder::find(output).map(|folder| format!("local:{folder}"))
}

async fn create_default(output: Output) -> Result<String, Failure> {
    let creation_lock = default_folder::creation_lock();
    let url = default_url(output)?;
    if creation_lock.is_some() {
        connect(&url).await?;
        default_folder::link_from_home(&url);
    }
    Ok(url)
}

fn unnamed_inside(lock: &OsStr) -> Failure {
    Failure::usage(format!(
        "no store is given: use --store or CERROJO_STORE. The outer `cerrojo run {}` does not \
         pass on its store URL, which may contain a password",
        lock.display()
    ))
}

/// The URL, if it certainly contains no password.
pub(crate) fn without_secret(url: &str) -> Option<&str> {
    let (scheme, rest) = url.split_once(':')?;
    // Percent-encoding may hide anything, and a ZooKeeper ACL may contain a password digest.
    let lower = rest.to_ascii_lowercase();
    let has_secret_option = ["password", "digest", "%"].iter().any(|word| lower.contains(word));
    let login = rest.rsplit_once('@').map(|(login, _)| login.trim_start_matches('/'));
    let has_secret = has_secret_option || login.is_some_and(|login| login.contains(':'));
    (scheme == "local" || !has_secret).then_some(url)
}

/// Whether new connections need files below the folder that the program was started in. Only the stores `postgres:`,
/// `mysql:` and `http:` read their certificates and passwords each time.
pub(crate) fn has_relative_paths(url: &str) -> bool {
    let is_whole =
        |path: &str| Path::new(path).has_root() || path.to_lowercase().starts_with("%2f");
    let is_here = |rest: &str| !is_whole(rest.trim_start_matches([' ', '=', '\'']));
    let options: &[_] = match url.split(':').next() {
        Some("http" | "https") => &["ca=", "cert=", "key=", "token_file="],
        Some("mysql" | "mariadb") => {
            &["ca=", "cert=", "key=", "socket=", "localSocket=", "socketPath="]
        }
        _ => &["sslrootcert", "sslcert", "sslkey", "passfile"],
    };
    options.iter().any(|option| url.split(option).skip(1).any(is_here))
}

/// `--hold-at-least` needs a store that outlives this process, and in which the next run sees the end of the hold.
pub(crate) fn check_minimum_hold(
    url: &str,
    hold: Ttl,
    ttl: Ttl,
    lock_args: &LockArgs,
) -> cerrojo::Result<()> {
    if url == "memory:" {
        return refuse(
            "--hold-at-least cannot work in `memory:`, whose locks end with this process: use `local:` or a server",
        );
    }
    // Only a hold of less than one TTL is released. A longer one expires, which a bucket or Kubernetes without
    // a clock shows only to a long waiter.
    let waits_for_expiry =
        !lock_args.nonblock && lock_args.wait.is_none_or(|wait| wait > hold.get());
    if option(url, "clock_margin_ms") == Some("off") && hold > ttl && !waits_for_expiry {
        return refuse(
            "with `clock_margin_ms=off`, --hold-at-least would keep the lock for ever from runs that wait less than that: \
             remove `clock_margin_ms=off` from the store's URL, or give a longer --wait",
        );
    }
    Ok(())
}

/// On Redis and Redlock, the value of another library's lock has no room for a label.
pub(crate) fn check_label(url: &str, label: Option<&str>) -> cerrojo::Result<()> {
    let is_redis = url.starts_with("redis") || url.starts_with("redlock");
    match option(url, "format") {
        Some(format) if label.is_some() && is_redis && format != "cerrojo" => refuse(
            "--label cannot be stored in another library's `format`, so nobody would see it: leave out --label",
        ),
        _ => Ok(()),
    }
}

fn option<'a>(url: &'a str, name: &str) -> Option<&'a str> {
    let (_, options) = url.rsplit_once('?')?;
    options.split('&').find_map(|option| option.strip_prefix(name)?.strip_prefix('='))
}

fn refuse(message: &str) -> cerrojo::Result<()> {
    Err(Error::new(ErrorKind::Invalid, message))
}

/// Opens the store that a URL names.
pub(crate) async fn connect(url: &str) -> Result<AnyLocker, Failure> {
    Ok(open(url, Options::default()).await?)
}

/// The process has one recorder, because the recorder numbers the calls.
static RECORDER: LazyLock<Option<Result<Recorder, String>>> = LazyLock::new(|| {
    let file = env::var_os(HISTORY_FILE).filter(|file| !file.is_empty())?;
    let client = env::var_os(HISTORY_CLIENT).filter(|client| !client.is_empty());
    let client = client.unwrap_or_else(|| "cerrojo".into());
    let name = format!("{}/{}", client.display(), std::process::id());
    Some(
        Recorder::append_to(Path::new(&file), name)
            .map_err(|error| format!("{HISTORY_FILE}: {error}")),
    )
});

/// Calls [`cerrojo::connect`], through the recorder if [`HISTORY_FILE`] is set.
async fn open(url: &str, options: Options) -> cerrojo::Result<AnyLocker> {
    match &*RECORDER {
        None => cerrojo::connect(url, options).await,
        Some(Ok(recorder)) => recorder.connect(url, options).await,
        Some(Err(why)) => Err(Error::new(ErrorKind::Invalid, why.clone())),
    }
}

/// Connects, runs `work`, which acquires nothing, and closes the store.
pub(crate) async fn with<T>(
    url: &str,
    output: Output,
    work: impl AsyncFnOnce(&AnyLocker) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let store = connect_if_exists(url, output).await?;
    let outcome = work(&store).await;
    close(&store, output).await;
    outcome
}

/// Creates no store. A missing store is treated as an empty one.
async fn connect_if_exists(url: &str, output: Output) -> Result<AnyLocker, Failure> {
    connect(if exists(url, output)? { url } else { "memory:" }).await
}

/// Warns of a missing store, because the URL may be mistyped.
pub(crate) fn exists(url: &str, output: Output) -> Result<bool, Failure> {
    let exists = cerrojo::store_exists(url)?;
    if !exists {
        let message = format!("there is no store at `{url}`: the first acquisition creates it");
        output.warning(&Error::new(ErrorKind::Invalid, message));
    }
    Ok(exists)
}

/// The queue of a name. `None`: the store cannot list one.
pub(crate) async fn waiters(
    store: &AnyLocker,
    name: &LockName,
) -> cerrojo::Result<Option<Vec<WaiterInfo>>> {
    match store.waiters(name).await {
        Err(error) if error.kind() == ErrorKind::Invalid => Ok(None),
        waiters => waiters.map(Some),
    }
}

/// Opens a store for a command that acquires: with `--fenced` it has to give tokens.
pub(crate) async fn connect_to_acquire(
    url: &str,
    lock_args: &LockArgs,
    first_ttl: Option<Ttl>,
    output: Output,
) -> Result<AnyLocker, Failure> {
    connect_for(url, lock_args, first_ttl, Some(std::process::id()), output).await
}

/// Opens a store for a command that acquires. Others see `pid` as the holder. A command that will detach its lease passes no
/// [`first_ttl`](Options::first_ttl).
pub(crate) async fn connect_for(
    url: &str,
    lock_args: &LockArgs,
    first_ttl: Option<Ttl>,
    pid: Option<u32>,
    output: Output,
) -> Result<AnyLocker, Failure> {
    let mut options = Options::default();
    (options.identity.pid, options.identity.label) = (pid, lock_args.label.clone());
    options.first_ttl = first_ttl;
    let store = connect_with_retries(url, options, lock_args, output).await?;
    default_folder::link_from_home(url);
    if url == "memory:" && !lock_args.quiet {
        output.warning(&Error::new(ErrorKind::Invalid, IN_MEMORY));
    }
    if lock_args.fenced && !store.is_fenced() {
        let message =
            "--fenced needs a fenced store, but the locks of this store carry no fencing token";
        return Err(Error::new(ErrorKind::Invalid, message).into());
    }
    Ok(store)
}

/// Retries a store that is down or has no free connection, for as long as the wait for the lock may last.
async fn connect_with_retries(
    url: &str,
    mut options: Options,
    lock_args: &LockArgs,
    output: Output,
) -> cerrojo::Result<AnyLocker> {
    let pause = |error: &Error| error.retry_after().unwrap_or_default();
    let error = match open(url, options.clone()).await {
        Err(error) if should_retry(url, &error) && pause(&error) < lock_args.connect_timeout() => {
            error
        }
        answer => return answer,
    };
    let again = async {
        clock::sleep(pause(&error)).await;
        options.connect_patience = lock_args.connect_timeout();
        open(url, options).await
    };
    tokio::select! {
        biased;
        answer = again => answer,
        never = report(&error, output), if !lock_args.quiet => match never {},
    }
}

/// A `local:` store has no server that could come up later.
fn should_retry(url: &str, error: &Error) -> bool {
    is_outage(error) && !url.starts_with("local:")
}

/// Whether the same call may succeed later.
pub(crate) fn is_outage(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Indeterminate)
}

/// Retries a call through an outage, with pauses that double from 50 ms to 1 s. No attempt but the first begins after
/// `end`. For the check, renewal and release of `--hold-at-least`, `end` is at most the end of the lease.
pub(crate) async fn retry_until<T>(
    end: Instant,
    mut call: impl AsyncFnMut() -> cerrojo::Result<T>,
) -> cerrojo::Result<T> {
    let mut pause = PAUSE.0;
    loop {
        match call().await {
            Err(error) if is_outage(&error) && end.remaining() > PAUSE.0 => {}
            answer => return answer,
        }
        // Pauses shrink towards the end, to find a store that is back by then.
        clock::sleep(pause.min(end.remaining() / 2)).await;
        pause = (pause * 2).min(PAUSE.1);
    }
}

/// Reports the outage once, because the address may be wrong.
async fn report(error: &Error, output: Output) -> Infallible {
    clock::sleep(REPORT_DELAY).await;
    output.waiting_for_store(None, error);
    std::future::pending().await
}

/// Waits a limited time for pending releases, before the program ends.
pub(crate) async fn close(store: &AnyLocker, output: Output) {
    if let Err(error) = try_close(store).await {
        output.warning(&error);
    }
}

/// As [`close`], but returns the error.
pub(crate) async fn try_close(store: &AnyLocker) -> cerrojo::Result<()> {
    store.close(Deadline::after(CLOSE_LIMIT)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_paths_in_a_url_are_found() {
        for (url, is_here) in [
            ("local:/srv/locks", false),
            ("postgres://h/app?sslrootcert=/etc/ca.pem&sslkey=%2Fetc%2Fkey", false),
            ("postgres:host=h sslrootcert = '/etc/ca.pem'", false),
            ("postgres://h/app?sslrootcert=/etc/ca.pem&sslkey=key.pem", true),
            ("postgres:host=h sslrootcert = ca.pem", true),
            ("postgres://ann@h/app?passfile=/etc/pass", false),
            ("postgres://ann@h/app?passfile=pass", true),
            ("mysql://ann@h/app?ssl-ca=/etc/ca.pem", false),
            ("mariadb://ann@h/app?ssl_ca=ca.pem", true),
            ("https://ca.example?ca=/etc/ca.pem&token_file=/etc/bearer", false),
            ("https://h?token_file=bearer", true),
        ] {
            assert_eq!(has_relative_paths(url), is_here, "{url}");
        }
    }

    #[test]
    fn a_url_that_may_hold_a_password_is_kept_back() {
        for url in [
            "local:/srv/a@b:c",
            "memory:",
            "postgres://ann@h/app?passfile=/etc/pass",
            "postgres:host=db user=ann dbname=app",
            "etcd://a:1,b:2/app",
            "redis://[::1]:7/3",
        ] {
            assert_eq!(without_secret(url), Some(url));
        }
        for url in [
            "postgres://ann:s3cret@h/app",
            "postgres://ann:s3/cr@et@h/app",
            "postgres://h/app?user=ann&Password=s3cret",
            "postgres:host=db password = s3cret",
            "redis://:s3cret@h",
            "https://:s3cret@h",
            "redis+sentinel://h/m?sentinel_password=s3cret",
            "redlock://a?nodes=redis%3A%2F%2F%3As3cret%40b",
            "zookeeper://h?acl=digest:bob:s3cret:r",
            "s3cret",
        ] {
            assert_eq!(without_secret(url), None, "{url}");
        }
    }
}

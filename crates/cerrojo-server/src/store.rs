//! The server's store: connecting, checking and listing it, and connecting anew when its URL or certificates change.

use std::{
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use cerrojo::{
    AnyLocker, HolderInfo, JobInfo, LockName, Options, OwnerId, Result, StoreId, clock,
    spi::CALL_LIMIT,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::sync::watch;

use crate::{
    files::{self, Contents},
    meters,
    mutex::Mutex,
    settings::{StoreSource, invalid},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const RETIRED_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The name that the check reads.
const CHECKED_NAME: &str = "cerrojo/readyz";
/// Options whose files a store reads only once. PostgreSQL and MySQL read their own for each connection.
const FILE_OPTIONS: [&str; 3] = ["ca", "cert", "key"];
/// Holders in each call to the store.
const PAGE: usize = 1_000;
/// A look at the whole store covers only so many holders, the first by name.
const LISTED_MAX: usize = 100_000;
/// How many locks are asked for their holders at a time.
const CALLS_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct Store {
    source: StoreSource,
    /// The files as they were before the first connection.
    first: Contents,
    store_id: Option<StoreId>,
    address: Mutex<String>,
    locker: watch::Sender<AnyLocker>,
    is_up: AtomicBool,
}

impl Store {
    pub(crate) async fn connect(source: StoreSource) -> Result<Self> {
        let first = contents(&source);
        let (locker, address) = open(&source).await?;
        let (store_id, locker) = (store_id(&source, &locker).await?, watch::Sender::new(locker));
        meters::store_checked(&Ok(()));
        Ok(Self {
            source,
            first,
            store_id,
            address: Mutex::new(address),
            locker,
            is_up: AtomicBool::new(true),
        })
    }

    pub(crate) fn locker(&self) -> AnyLocker {
        self.locker.borrow().clone()
    }

    /// The locker, and each one that replaces it.
    pub(crate) fn lockers(&self) -> watch::Receiver<AnyLocker> {
        self.locker.subscribe()
    }

    /// The store's URL without any secret, to show to people.
    pub(crate) fn address(&self) -> String {
        self.address.lock().clone()
    }

    pub(crate) fn is_up(&self) -> bool {
        self.is_up.load(Ordering::Relaxed)
    }

    /// Up to `limit` locks or jobs whose names start with `prefix`, from the first name after `after`.
    pub(crate) async fn list<T: Listed>(
        &self,
        prefix: &str,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<T>> {
        let (locker, mut found) = (self.locker(), Vec::new());
        let mut after = after.filter(|after| after.as_str() >= prefix).cloned();
        // A listing starts after a name, and all names with a prefix come right after the prefix itself.
        if after.is_none() && !prefix.is_empty() {
            found.extend(T::one(&locker, after.insert(prefix.parse()?)).await?);
        }
        let has_prefix = |name: &LockName| name.as_str().starts_with(prefix);
        while found.len() < limit && after.as_ref().is_none_or(has_prefix) {
            let page = T::page(&locker, after.as_ref(), PAGE.min(limit - found.len())).await?;
            let Some(last) = page.last() else { break };
            after = Some(last.name().clone());
            found.extend(page.into_iter().filter(|one| has_prefix(one.name())));
        }
        Ok(found)
    }

    pub(crate) async fn check_forever(&self) {
        loop {
            clock::sleep(CHECK_INTERVAL).await;
            self.check().await;
        }
    }

    /// Whether the store answers now.
    pub(crate) async fn check(&self) -> bool {
        let outcome = read_once(&self.locker()).await;
        meters::store_checked(&outcome);
        match (self.is_up.swap(outcome.is_ok(), Ordering::Relaxed), &outcome) {
            (true, Err(error)) => tracing::warn!(%error, "the store does not answer"),
            (false, Ok(())) => tracing::info!("the store answers again"),
            _ => {}
        }
        outcome.is_ok()
    }

    pub(crate) async fn watch_files(&self) {
        let source = self.source.clone();
        files::watch("store", self.first.clone(), move || contents(&source), || self.reopen())
            .await;
    }

    /// The old locker lives until its last request has ended.
    async fn reopen(&self) -> Result<()> {
        let (locker, address) = open(&self.source).await?;
        if store_id(&self.source, &locker).await? != self.store_id {
            return Err(invalid("the new URL names another store: that needs a restart"));
        }
        self.locker.send_replace(locker);
        *self.address.lock() = address;
        Ok(())
    }
}

/// What a store lists by name: the earliest holder of a lock, or a job.
pub(crate) trait Listed: Sized {
    fn name(&self) -> &LockName;
    async fn one(locker: &AnyLocker, name: &LockName) -> Result<Option<Self>>;
    async fn page(locker: &AnyLocker, after: Option<&LockName>, limit: usize) -> Result<Vec<Self>>;
}

impl Listed for HolderInfo {
    fn name(&self) -> &LockName {
        &self.name
    }

    async fn one(locker: &AnyLocker, name: &LockName) -> Result<Option<Self>> {
        locker.holder(name).await
    }

    async fn page(locker: &AnyLocker, after: Option<&LockName>, limit: usize) -> Result<Vec<Self>> {
        locker.list(after, limit).await
    }
}

impl Listed for JobInfo {
    fn name(&self) -> &LockName {
        &self.name
    }

    async fn one(locker: &AnyLocker, name: &LockName) -> Result<Option<Self>> {
        Ok(Some(locker.job(name).await?).filter(|job| !job.runs.is_empty()))
    }

    async fn page(locker: &AnyLocker, after: Option<&LockName>, limit: usize) -> Result<Vec<Self>> {
        locker.jobs(after, limit).await
    }
}

/// Ready when `locker` has been replaced and does not answer. Its waiters would retry it until their deadlines.
pub(crate) async fn retired(mut lockers: watch::Receiver<AnyLocker>, locker: &AnyLocker) {
    // The sender lives as long as the server.
    let _ = lockers.changed().await;
    // Boxed: few waiters get this far.
    Box::pin(async {
        while read_once(locker).await.is_ok() {
            clock::sleep(RETIRED_CHECK_INTERVAL).await;
        }
    })
    .await;
}

/// Makes the cheapest call that shows whether the store answers.
async fn read_once(locker: &AnyLocker) -> Result<()> {
    locker.holder(&CHECKED_NAME.parse()?).await.map(drop)
}

/// Connects to the store. Also returns its address.
async fn open(source: &StoreSource) -> Result<(AnyLocker, String)> {
    let mut options = Options::default();
    // The server has limits of its own.
    options.waiters_max = usize::MAX;
    let url = url(source)?;
    Ok((cerrojo::connect(&url, options).await?, address_of(&url)))
}

/// The id of a fenced store whose URL may change. Only a grant tells it.
async fn store_id(source: &StoreSource, locker: &AnyLocker) -> Result<Option<StoreId>> {
    if matches!(source, StoreSource::Url(_)) || !locker.is_fenced() {
        return Ok(None);
    }
    let name = format!("{CHECKED_NAME}/{}", OwnerId::random().short());
    locker.acquire(name).wait(CALL_LIMIT).with(async |guard| guard.store_id()).await
}

fn url(source: &StoreSource) -> Result<String> {
    let path = match source {
        StoreSource::Url(url) => return Ok(url.clone()),
        StoreSource::File(path) => path,
    };
    match files::read_text(path)?.trim() {
        "" => Err(invalid(format!("{} is empty: write the store's URL in it", path.display()))),
        url => Ok(url.to_owned()),
    }
}

/// All files that a connection depends on.
fn contents(source: &StoreSource) -> Contents {
    let url = url(source).unwrap_or_default();
    let query = url.split_once('?').map_or("", |(_, query)| query).replace('+', "%2B");
    let options: Vec<(String, PathBuf)> = serde_urlencoded::from_str(&query).unwrap_or_default();
    let named = options.into_iter().filter(|(option, _)| FILE_OPTIONS.contains(&option.as_str()));
    let mut paths: Vec<_> = named.map(|(_, path)| path).collect();
    if let StoreSource::File(path) = source {
        paths.push(path.clone());
    }
    Contents::of(&paths)
}

/// The URL without its logins and options. A password may have any character, so all before the last `@` goes.
fn address_of(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once(':') else { return String::new() };
    let slashes = if rest.starts_with("//") { "//" } else { "" };
    let (before, options) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
    let place = match before.rsplit_once('@') {
        // It cannot be told whether the `?` or the `@` is a part of a password.
        _ if options.contains('@') => "",
        Some((_, place)) => place,
        None => before.trim_start_matches(slashes),
    };
    format!("{scheme}:{slashes}{place}")
}

/// All holders of many locks. A store lists only the earliest holder of each, so a shared lock costs one more call.
#[derive(Debug)]
pub(crate) struct Listing {
    /// Sorted by name, and within a name the earliest holder first.
    pub(crate) holders: Vec<HolderInfo>,
    /// Nothing is known of the names after this one.
    pub(crate) last: Option<LockName>,
}

impl Listing {
    pub(crate) async fn of_all(store: &Store) -> Result<Self> {
        let mut earliest = store.list("", None, LISTED_MAX + 1).await?;
        let last = cut(&mut earliest, LISTED_MAX);
        Self { holders: earliest, last }.completed(store, LISTED_MAX).await
    }

    /// Adds the later holders of each lock. It ends early, after a whole lock, when it has `holders_max`.
    pub(crate) async fn completed(self, store: &Store, holders_max: usize) -> Result<Self> {
        let (locker, mut holders) = (store.locker(), Vec::with_capacity(self.holders.len()));
        let mut left = self.holders.len();
        let calls = stream::iter(self.holders).map(|earliest| holders_of(locker.clone(), earliest));
        let mut locks = calls.buffered(CALLS_MAX);
        while let Some(lock) = locks.try_next().await? {
            holders.extend(lock);
            left -= 1;
            if holders.len() >= holders_max && left > 0 {
                return Ok(Self { last: holders.last().map(|it| it.name.clone()), holders });
            }
        }
        Ok(Self { holders, last: self.last })
    }

    /// The holders of each lock.
    pub(crate) fn locks(&self) -> impl Iterator<Item = &[HolderInfo]> {
        self.holders.chunk_by(|one, next| one.name == next.name)
    }

    pub(crate) fn covers(&self, name: &LockName) -> bool {
        self.last.as_ref().is_none_or(|last| name <= last)
    }
}

/// Keeps `limit` names. Returns the last name that is kept, if there were more.
pub(crate) fn cut(found: &mut Vec<impl Listed>, limit: usize) -> Option<LockName> {
    let has_more = found.len() > limit;
    found.truncate(limit);
    found.last().filter(|_| has_more).map(|last| last.name().clone())
}

async fn holders_of(locker: AnyLocker, earliest: HolderInfo) -> Result<Vec<HolderInfo>> {
    match earliest.share.is_exclusive() {
        true => Ok(vec![earliest]),
        false => Box::pin(locker.holders(&earliest.name)).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_no_secret() {
        for (url, wanted) in [
            ("postgres://app:s3cret@db:5432/app?password=s3cret", "postgres://db:5432/app"),
            ("redis://:s3@cr/et@a,b/0", "redis://a,b/0"),
            ("redis://:s3?cret@a", "redis://"),
            ("postgres://db/app?password=s3@cret", "postgres://"),
            ("local:/var/lib/cerrojo", "local:/var/lib/cerrojo"),
            ("file:///srv/locks", "file:///srv/locks"),
            ("host=db password=s3cret", ""),
        ] {
            assert_eq!(address_of(url), wanted);
        }
    }
}

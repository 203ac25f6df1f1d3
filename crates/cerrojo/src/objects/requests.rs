//! Opens a bucket of any provider, and reads, writes, deletes and lists its objects.
//!
//! Unless a method says otherwise, the caller sets the time limit.

use std::sync::Arc;

use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use hyper::body::Bytes;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, path::Path};

use super::{
    address::{Address, Provider},
    aws, azure,
    cloud::Cloud,
    folder, google,
    transport::AnsweredAt,
    values::{Condition, Listed, Object, Version},
};
use crate::{
    net::{
        request::{Answer, Cause, Patience, RequestError, chain},
        url::Parsed,
        variables::Variables,
    },
    spi::CALL_LIMIT,
};

pub(crate) struct Objects {
    /// `None`: the files of this machine.
    cloud: Option<Cloud>,
    /// What stands before a key in a message: `s3://bucket`.
    shown: String,
}

impl Objects {
    /// Opens the bucket at an address. This reads files with credentials, and sends no request.
    ///
    /// The caller has removed its own options, which `taken` lists. Any remaining option that the provider does not know is an error.
    pub(crate) fn open(
        address: &mut Address,
        taken: &[&str],
        variables: &Variables,
    ) -> Parsed<Self> {
        let known = [address.own_options(), taken].concat();
        let own: Vec<_> =
            known.iter().filter_map(|name| Some((*name, address.options.take(name)?))).collect();
        // A misspelt option is reported before the credentials that are missing because of it.
        address.options.nothing_left(&if known.is_empty() {
            "none".to_owned()
        } else {
            known.join(", ")
        })?;
        own.into_iter().try_for_each(|(name, value)| address.options.insert(name, value))?;
        let cloud = match address.provider {
            Provider::S3 => Some(aws::open(address, variables)?),
            Provider::Google => Some(google::open(address, variables)?),
            Provider::Azure => Some(azure::open(address, variables)?),
            Provider::Folder => None,
        };
        Ok(Self { cloud, shown: format!("{}://{}", address.scheme, address.bucket) })
    }

    pub(crate) fn of_client(client: Arc<dyn ObjectStore>) -> Self {
        let shown = client.to_string();
        Self { cloud: Some(Cloud { client, lists_in_order: false, deleter: None }), shown }
    }

    /// A key as a message shows it.
    pub(crate) fn url_of(&self, key: &str) -> String {
        format!("{}/{key}", self.shown)
    }

    pub(crate) async fn get(&self, key: &str) -> Answer<Option<Object>> {
        let Some(cloud) = &self.cloud else { return on_a_thread(key, folder::get).await };
        let found = match cloud.client.get_opts(&path_of(key)?, GetOptions::default()).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            found => found?,
        };
        // SeaweedFS answers so for a folder, and refuses to write that key.
        if found.meta.size == 0 && found.meta.e_tag.as_deref() == Some("\"\"") {
            return Err(RequestError::invalid(format!(
                "`{key}` is a folder on this server, because of keys that begin with `{key}/`: use another key"
            )));
        }
        let now_secs = found.extensions.get::<AnsweredAt>().map(|at| at.secs);
        let modified_secs = modified_secs(&found.meta);
        let version =
            Version { e_tag: found.meta.e_tag.clone(), version: found.meta.version.clone() };
        Ok(Some(Object { bytes: found.bytes().await?, version, modified_secs, now_secs }))
    }

    /// Only a plain success is a success. After any error the write may have been made.
    pub(crate) async fn put(
        &self,
        key: &str,
        bytes: Bytes,
        condition: Condition,
    ) -> Answer<Version> {
        let Some(cloud) = &self.cloud else {
            return on_a_thread(key, move |key| folder::put(key, &bytes, &condition)).await;
        };
        let mode = match condition {
            Condition::Always => PutMode::Overwrite,
            Condition::Absent => PutMode::Create,
            Condition::Unchanged(version) => PutMode::Update(version),
        };
        Ok(cloud.client.put_opts(&path_of(key)?, bytes.into(), mode.into()).await?.into())
    }

    /// Whether a version that can be read is durable. A file can be read before its folder is synced.
    pub(crate) fn shows_only_durable(&self) -> bool {
        self.cloud.is_some()
    }

    /// Makes the version that was read durable. Its writer may have failed or died before the sync.
    pub(crate) async fn sync(&self, key: &str) -> Answer<()> {
        if self.shows_only_durable() { Ok(()) } else { on_a_thread(key, folder::sync).await }
    }

    /// Whether [`Objects::delete`] can name a version. The server may still ignore it.
    pub(crate) fn deletes_by_version(&self) -> bool {
        self.cloud.as_ref().is_none_or(|cloud| cloud.deleter.is_some())
    }

    pub(crate) async fn delete(&self, key: &str, version: Option<Version>) -> Answer<()> {
        match &self.cloud {
            None => on_a_thread(key, move |key| folder::delete(key, version.as_ref())).await,
            Some(Cloud { deleter: Some(deleter), .. }) => {
                deleter.delete(key, version.as_ref()).await
            }
            Some(_) if version.is_some() => Err(RequestError::conflict()),
            Some(cloud) => Ok(cloud.client.delete(&path_of(key)?).await?),
        }
    }

    /// Deletes an object that nobody writes any more, with retries and a time limit of its own.
    pub(crate) async fn discard(&self, key: &str) -> Answer<()> {
        Patience::of(CALL_LIMIT).repeat(|| self.delete(key, None)).await
    }

    /// Whether [`Objects::list`] fetches only as many keys as are read. If not, each call fetches all.
    pub(crate) fn lists_by_pages(&self) -> bool {
        self.cloud.as_ref().is_some_and(|cloud| cloud.lists_in_order)
    }

    /// The objects below `prefix` whose keys are greater than `after`, in the order of their keys.
    pub(crate) async fn list(
        &self,
        prefix: &str,
        after: &str,
    ) -> Answer<BoxStream<'static, Answer<Listed>>> {
        let all = match &self.cloud {
            None => sorted(on_a_thread(prefix, folder::list).await?),
            Some(cloud) => {
                let folder = path_of(prefix)?;
                let all = match start_before(prefix, after) {
                    Some(start) => cloud.client.list_with_offset(Some(&folder), &path_of(&start)?),
                    None => cloud.client.list(Some(&folder)),
                };
                let all = all.map(|found| Ok(listed(&found?))).boxed();
                match cloud.lists_in_order {
                    true => sorted_by_stem(prefix.to_owned(), all),
                    false => sorted(all.try_collect().await?),
                }
            }
        };
        // Not every server skips what it is asked to.
        let after = after.to_owned();
        Ok(all.try_filter(move |found| std::future::ready(found.key > after)).boxed())
    }
}

fn path_of(key: &str) -> Answer<Path> {
    Path::parse(key).map_err(|error| RequestError::invalid(error.to_string()))
}

fn modified_secs(meta: &ObjectMeta) -> u64 {
    meta.last_modified.timestamp().try_into().unwrap_or(0)
}

fn listed(meta: &ObjectMeta) -> Listed {
    Listed {
        key: meta.location.to_string(),
        size_bytes: meta.size,
        modified_secs: modified_secs(meta),
    }
}

fn sorted(mut all: Vec<Listed>) -> BoxStream<'static, Answer<Listed>> {
    all.sort_unstable_by(|one, other| one.key.cmp(&other.key));
    stream::iter(all).map(Ok).boxed()
}

/// What follows `PREFIX/` in a key, up to the first `.` or `/`.
fn stem<'a>(prefix: &str, key: &'a str) -> Option<&'a str> {
    key.strip_prefix(prefix)?.strip_prefix('/')?.split(['.', '/']).next()
}

/// Where a server has to start, so that it lists all keys with the stem of `after`. `None`: at the first key.
///
/// SeaweedFS skips a folder that the start names, and lists nothing after a start that is not below the prefix.
fn start_before(prefix: &str, after: &str) -> Option<String> {
    let mut stem = stem(prefix, after)?.to_owned();
    stem.pop();
    (!stem.is_empty()).then(|| format!("{prefix}/{stem}"))
}

/// Sorts each run of keys with one stem. A server with real folders lists `a/b` before `a.json`.
fn sorted_by_stem(
    prefix: String,
    all: BoxStream<'static, Answer<Listed>>,
) -> BoxStream<'static, Answer<Listed>> {
    let runs =
        stream::try_unfold((all.fuse(), None, prefix), |(mut all, first, prefix)| async move {
            let mut run: Vec<Listed> = Vec::from_iter(first);
            loop {
                let next = all.try_next().await?;
                let is_of_run = |next: &Listed| {
                    run.first()
                        .is_none_or(|first| stem(&prefix, &first.key) == stem(&prefix, &next.key))
                };
                match next {
                    Some(next) if is_of_run(&next) => run.push(next),
                    next => {
                        return Answer::Ok(
                            (!run.is_empty()).then(|| (sorted(run), (all, next, prefix))),
                        );
                    }
                }
            }
        });
    runs.try_flatten().boxed()
}

async fn on_a_thread<T: Send + 'static>(
    key: &str,
    work: impl FnOnce(&str) -> Answer<T> + Send + 'static,
) -> Answer<T> {
    let key = key.to_owned();
    let done = tokio::task::spawn_blocking(move || work(&key)).await;
    done.map_err(|error| RequestError::new(Cause::NoAnswer, error.to_string()))?
}

impl From<object_store::Error> for RequestError {
    fn from(error: object_store::Error) -> Self {
        use object_store::Error::*;
        // Our transport has judged the answer already.
        if let Some(own) = chain(&error).find_map(|cause| cause.downcast_ref::<Self>()) {
            return own.clone();
        }
        match error {
            Precondition { .. } | AlreadyExists { .. } | NotFound { .. } => Self::conflict(),
            Generic { .. } => Self::new(Cause::NoAnswer, error.to_string()),
            _ => Self::invalid(error.to_string()),
        }
    }
}

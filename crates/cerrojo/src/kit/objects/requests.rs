//! Read, write, delete and list, on any provider. Unless a method says otherwise, the caller sets the time limit.

use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use hyper::body::Bytes;
use object_store::{GetOptions, ObjectMeta, ObjectStoreExt, PutMode, path::Path};

use super::{
    cloud::Cloud,
    error::{Answer, Cause, RequestError},
    folder,
    patience::Patience,
    transport::AnsweredAt,
    values::{Condition, Listed, Object, Version},
};
use crate::spi::CALL_LIMIT;

pub(crate) struct Objects {
    /// `None`: the files of this machine.
    pub(super) cloud: Option<Cloud>,
    /// What stands before a key in a message: `s3://bucket`.
    pub(super) shown: String,
}

impl Objects {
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

    /// The objects below `prefix` whose keys are greater than `after`, in the order of their keys.
    pub(crate) async fn list(
        &self,
        prefix: &str,
        after: &str,
    ) -> Answer<BoxStream<'static, Answer<Listed>>> {
        let all = match &self.cloud {
            None => sorted(on_a_thread(prefix, folder::list).await?),
            Some(cloud) => {
                let all = cloud.client.list_with_offset(Some(&path_of(prefix)?), &path_of(after)?);
                let all = all.map(|found| Ok(listed(&found?)));
                if cloud.lists_in_order { all.boxed() } else { sorted(all.try_collect().await?) }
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

async fn on_a_thread<T: Send + 'static>(
    key: &str,
    work: impl FnOnce(&str) -> Answer<T> + Send + 'static,
) -> Answer<T> {
    let key = key.to_owned();
    let done = tokio::task::spawn_blocking(move || work(&key)).await;
    done.map_err(|error| RequestError::new(Cause::NoAnswer, error.to_string()))?
}

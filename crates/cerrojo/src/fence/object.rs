//! An object in S3, Google Cloud Storage, Azure Blob Storage or a folder that only the newest holder changes.
//!
//! The lock may be in any fenced store. The fence is the object's first line, and each change is a write on the condition that the
//! object is still as it was read. So a request that comes late finds another version, and is refused.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use cerrojo::fence::object::FencedObject;
//! # let folder = tempfile::tempdir()?;
//! # let url = format!("file://{}/count", folder.path().display());
//! # let locks = cerrojo::FencedLocker::new(cerrojo::backend::memory::Memory::new());
//! let count = FencedObject::at(&url)?; // Such as s3://data/count.
//! let guard = locks.acquire("count").await?;
//! count.under(&guard).update(|old| [old.unwrap_or_default(), b"I"].concat()).await?;
//! assert_eq!(count.under(&guard).read().await?, Some(b"I".to_vec()));
//! # Ok(())
//! # }
//! ```
//!
//! For data that other programs must find unchanged, use [`FencedObject::behind_head`]. Never delete the object by other means: the
//! fence would be gone with it.

mod access;
mod error;
mod head;

use std::{fmt, sync::Arc, time::Duration};

use object_store::ObjectStore;

use self::access::{Access, Contents, Current, Site};
pub use self::{error::ObjectError, head::ObjectState};
use super::check::{Under, takes_a_grant};
use crate::{
    Error, ErrorKind, StoreId,
    net::{request::Patience, variables::Variables},
    objects::{
        address::{Address, checked_key},
        requests::Objects,
    },
};

/// The type of a closure that is not there.
type NoClosure = fn(Option<&[u8]>) -> Vec<u8>;

/// An object that is replaced whole, under a fence. Clones share their connections.
///
/// In a cloud, no client takes a lock on the object. But an overtaken holder that writes without a pause can keep a distant newer one from getting
/// in, and some servers let a stalled upload block its key. The data is held in memory, and is sent in one request.
///
/// # Cancel safety
///
/// A change that is dropped may still be made, but not after a newer holder's access. A read that is dropped may raise the fence.
#[derive(Clone)]
pub struct FencedObject {
    site: Arc<Site>,
    key: String,
    is_behind_head: bool,
    wait: Duration,
}

impl FencedObject {
    /// How long an access may take by default.
    pub const DEFAULT_WAIT: Duration = Duration::from_secs(60);

    /// The object at `s3://BUCKET/KEY`, `gs://BUCKET/KEY`, `az://CONTAINER/KEY` or `file:///PATH`. It need not exist yet.
    ///
    /// Credentials come from this process's environment and files, as the cloud's own tools find them. No request is sent.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a wrong URL or wrong settings.
    pub fn at(url: &str) -> crate::Result<Self> {
        Self::open(url, &Variables::of_process())
    }

    /// As [`FencedObject::at`], with these variables instead of this process's environment.
    ///
    /// # Errors
    ///
    /// As [`FencedObject::at`].
    pub fn at_with(
        url: &str,
        variables: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> crate::Result<Self> {
        Self::open(url, &Variables::of(variables))
    }

    /// The object with this key, through a client of the crate `object_store` 0.14. Does no I/O.
    ///
    /// # Errors
    ///
    /// As [`FencedObject::with_key`].
    pub fn from_client(client: Arc<dyn ObjectStore>, key: &str) -> crate::Result<Self> {
        Self::on(Objects::of_client(client)).with_key(key)
    }

    fn open(url: &str, variables: &Variables) -> crate::Result<Self> {
        let mut address = Address::parse(url).map_err(|why| wrong(&why))?;
        if address.ends_in_slash {
            return Err(wrong("the URL ends in a slash: name an object"));
        }
        let objects = Objects::open(&mut address, &[], variables).map_err(|why| wrong(&why))?;
        Self::on(objects).with_key(&address.path)
    }

    fn on(objects: Objects) -> Self {
        let site = Arc::new(Site { objects, is_probed: false.into() });
        Self { site, key: String::new(), is_behind_head: false, wait: Self::DEFAULT_WAIT }
    }

    /// Another object of the same bucket, with the same settings and connections. Does no I/O.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] if the key is empty, or has an empty part, `.`, `..` or a control character.
    pub fn with_key(&self, key: &str) -> crate::Result<Self> {
        if key.is_empty() {
            return Err(wrong("it has no key: name an object"));
        }
        checked_key(key).map_err(|why| wrong(&format!("the key {why}")))?;
        Ok(Self { key: key.to_owned(), ..self.clone() })
    }

    /// Writes the data unchanged to an object of its own, `KEY.data/ID`. The object `KEY` is then only the fence, and names the data.
    ///
    /// Use this if other programs read the data, or if it is large: a read that raises the fence then writes only the head. Data that
    /// was replaced is deleted. Data that is behind a head stays there, whoever changes it, until it is deleted.
    #[must_use]
    pub fn behind_head(self) -> Self {
        Self { is_behind_head: true, ..self }
    }

    /// How long each access may take, with all its requests and retries.
    #[must_use]
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// The fence's state now. Changes nothing.
    ///
    /// # Errors
    ///
    /// [`ObjectError::Damaged`] or [`ObjectError::Store`].
    pub async fn state(&self) -> Result<ObjectState, ObjectError> {
        Ok(self.access().with_head(&|now| Ok(now.head.clone())).await?.head.state(&self.key))
    }

    /// The data, without a lock. The fence stays as it is, so do not write anything that depends on the result.
    ///
    /// # Errors
    ///
    /// As [`FencedObject::state`].
    pub async fn peek(&self) -> Result<Option<Vec<u8>>, ObjectError> {
        self.access().read(&|now| Ok(now.head.clone())).await
    }

    /// From now on the fence accepts tokens of `store`, from its smallest. No holder from the old store may still be working.
    ///
    /// A fence that knows this store already stays as it is, and a missing object stays missing.
    ///
    /// # Errors
    ///
    /// As [`FencedObject::state`].
    pub async fn adopt(&self, store: StoreId) -> Result<ObjectState, ObjectError> {
        let adopt = |now: &Current| {
            Ok(if now.version.is_some() { now.head.adopting(store) } else { now.head.clone() })
        };
        Ok(self.access().with_head(&adopt).await?.head.state(&self.key))
    }

    /// Forgets the greatest token and the lock's name, and keeps the store and the data. A missing object stays missing.
    ///
    /// Call this after a token of another lock name has raised the fence too far. **Stop all holders first:** a stale one would pass.
    ///
    /// # Errors
    ///
    /// As [`FencedObject::state`].
    pub async fn lower(&self) -> Result<ObjectState, ObjectError> {
        Ok(self.access().with_head(&|now| Ok(now.head.lowered())).await?.head.state(&self.key))
    }

    fn access(&self) -> Access<'_> {
        let (is_behind_head, patience) = (self.is_behind_head, Patience::of(self.wait));
        Access { site: &self.site, key: &self.key, is_behind_head, lock: None, patience }
    }
}

takes_a_grant!(FencedObject);

impl<'a> Under<'a, FencedObject> {
    /// The data, if the token is admitted; `None` before the first write and after a deletion.
    ///
    /// The first read under a grant raises the fence, by a write. From then on no older holder changes the data.
    ///
    /// # Errors
    ///
    /// [`ObjectError::Stale`] and [`ObjectError::OtherStore`]: stop, this holder was overtaken. [`ObjectError::OtherLock`]: the fence serves
    /// another lock. Else as [`FencedObject::state`].
    pub async fn read(self) -> Result<Option<Vec<u8>>, ObjectError> {
        let url = self.fence.site.objects.url_of(&self.fence.key);
        let mut access = self.fence.access();
        let data = access.read(&|now| now.head.admitting(self.grant, self.lock, &url)).await?;
        let synced = access.patience.bound(access.site.objects.sync(access.key)).await;
        Ok(synced.map(|()| data).map_err(|error| error.at(&url))?)
    }

    /// Replaces the data with the result of `change`, if the token is admitted.
    ///
    /// `change` runs again if another write comes in between, or a request fails. At most one of its results is written.
    ///
    /// # Errors
    ///
    /// As [`read`](Self::read), and [`ObjectError::ReadOnly`] for a reader's token.
    pub async fn update<B: Into<Vec<u8>>>(
        self,
        mut change: impl FnMut(Option<&[u8]>) -> B,
    ) -> Result<(), ObjectError> {
        let contents = Contents::Computed(|old: Option<&[u8]>| change(old).into());
        self.requests().change(self.grant, contents).await
    }

    /// Replaces the data, if the token is admitted.
    ///
    /// # Errors
    ///
    /// As [`update`](Self::update).
    pub async fn write(self, data: impl Into<Vec<u8>>) -> Result<(), ObjectError> {
        let contents = Contents::<NoClosure>::Fixed(data.into().into());
        self.requests().change(self.grant, contents).await
    }

    /// Deletes the data, if the token is admitted. The fence stays, as an object of one line.
    ///
    /// # Errors
    ///
    /// As [`update`](Self::update).
    pub async fn delete(self) -> Result<(), ObjectError> {
        self.requests().change(self.grant, Contents::<NoClosure>::Gone).await
    }

    fn requests(self) -> Access<'a> {
        Access { lock: self.lock, ..self.fence.access() }
    }
}

fn wrong(why: &str) -> Error {
    Error::new(ErrorKind::Invalid, format!("the fenced object cannot be opened: {why}"))
}

impl fmt::Debug for FencedObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FencedObject").field(&self.site.objects.url_of(&self.key)).finish()
    }
}

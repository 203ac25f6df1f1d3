//! Opens a store in a bucket, or makes one.

use std::{fmt, sync::Arc, time::Duration};

use object_store::ObjectStore;

use super::{
    backend::Bucket,
    format::Keys,
    store::{Config, OPTIONS, Place, Store},
};
use crate::{
    Error, ErrorKind, Result,
    net::{request::RequestError, url::Parsed, variables::Variables},
    objects::{
        address::{Address, checked_key},
        folder::path_of,
        requests::Objects,
    },
};

const FOLDER: &str = "file";
const NO_STORE: &str = "there is no store here yet: check the URL, and run `cerrojo store init` once, or `init_store` in Rust";

/// The settings of a [`Bucket`]. What is set here replaces the URL's option.
#[derive(Clone)]
#[must_use]
pub struct Builder {
    source: Source,
    variables: Option<Variables>,
    poll: Option<Duration>,
    clock_margin: Option<Option<Duration>>,
}

#[derive(Clone)]
enum Source {
    Url(String),
    Client(Arc<dyn ObjectStore>, String),
}

impl Bucket {
    /// Opens the store at `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or `file:///FOLDER`.
    ///
    /// Credentials come from this process's environment and files, as the cloud's own tools find them.
    ///
    /// # Errors
    ///
    /// As [`Builder::connect`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::builder(url).connect().await
    }

    /// The settings for a URL. Does no I/O.
    pub fn builder(url: &str) -> Builder {
        Builder::of(Source::Url(url.to_owned()))
    }

    /// The settings for the store below `prefix`, through a client of the crate `object_store` 0.14. Does no I/O.
    ///
    /// Turn the client's retries off: they are safe, but a release that is sent twice can be reported as lost. Through such a
    /// client a prune deletes no object, and a refusal may cost two more requests, which read the store's clock.
    pub fn from_client(client: Arc<dyn ObjectStore>, prefix: &str) -> Builder {
        Builder::of(Source::Client(client, prefix.trim_end_matches('/').to_owned()))
    }

    /// False if connecting would create the store, as it does in a folder.
    pub(crate) fn is_at_url(url: &str) -> Result<bool> {
        let address = Address::parse(url).map_err(|why| wrong(&why))?;
        let marker = path_of(&Keys::below(&address.path).store());
        Ok(!address.is_folder() || marker.try_exists().unwrap_or(true))
    }
}

impl Builder {
    fn of(source: Source) -> Self {
        Self { source, variables: None, poll: None, clock_margin: None }
    }

    /// Looks for credentials and settings in these variables, instead of this process's environment.
    ///
    /// A program that prints credentials, such as `aws`, gets just these. If they have no `PATH`, it gets that of the process.
    pub fn variables(
        self,
        pairs: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Self {
        Self { variables: Some(Variables::of(pairs)), ..self }
    }

    /// The longest pause between a waiter's looks: from 5 ms to 1 hour. By default it is a sixth of the holder's TTL, and at most 5 s.
    pub fn poll(self, longest: Duration) -> Self {
        Self { poll: Some(longest), ..self }
    }

    /// By how much the clocks of the store's servers may differ or jump: at most a day, and 10 s by default.
    ///
    /// A newcomer takes a lock at once if the store's clock shows that its lease ended longer ago. With `None` no clock of the store
    /// is trusted. A dead holder's lock then goes only to a client that has watched it for a whole TTL.
    pub fn clock_margin(self, margin: Option<Duration>) -> Self {
        Self { clock_margin: Some(margin), ..self }
    }

    /// Opens the store, with one request. In a folder it makes the store if there is none.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a wrong URL, wrong credentials, or if [`Builder::init`] has not made the store.
    /// [`ErrorKind::Unavailable`] if the server does not answer.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(self) -> Result<Bucket> {
        let place = self.place().map_err(|why| wrong(&why))?;
        let id = match place.patience().repeat(|| place.marker()).await {
            Ok(Some((id, _))) => Ok(id),
            Ok(None) if place.kind == FOLDER => place.init().await,
            Ok(None) => Err(RequestError::invalid(NO_STORE)),
            Err(error) => Err(error),
        };
        let id = id.map_err(|error| error.at(&place.url()))?;
        Ok(Bucket { store: Arc::new(Store::new(place.into(), id)) })
    }

    /// Tries whether the server obeys conditional writes, makes the store unless it is there, and opens it.
    ///
    /// It is safe to call again, also while the store is in use. The bucket must exist.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a server that ignores conditions; else as [`Builder::connect`].
    ///
    /// # Cancel safety
    ///
    /// When dropped, the store is made or not. An object `probe-…` may stay behind.
    pub async fn init(self) -> Result<Bucket> {
        let place = self.place().map_err(|why| wrong(&why))?;
        let id = place.init().await.map_err(|error| error.at(&place.url()))?;
        Ok(Bucket { store: Arc::new(Store::new(place.into(), id)) })
    }

    fn place(self) -> Parsed<Place> {
        let mut place = match self.source {
            Source::Url(url) => {
                let mut address = Address::parse(&url)?;
                let config = Config::of(&mut address)?;
                let variables = self.variables.unwrap_or_else(Variables::of_process);
                let objects = Objects::open(&mut address, OPTIONS, &variables)?;
                Place { objects, keys: Keys::below(&address.path), config, kind: address.scheme }
            }
            Source::Client(client, prefix) => {
                checked_key(&prefix).map_err(|why| format!("the prefix {why}"))?;
                let (objects, keys) = (Objects::of_client(client), Keys::below(&prefix));
                Place { objects, keys, config: Config::default(), kind: "bucket" }
            }
        };
        match place.kind {
            FOLDER if place.keys.prefix().is_empty() => Err("file:/// needs a folder")?,
            FOLDER => {}
            _ => place.keys.check_length()?,
        }
        let Config { poll, clock_margin, .. } = &mut place.config;
        (*poll, *clock_margin) = (self.poll.or(*poll), self.clock_margin.unwrap_or(*clock_margin));
        place.config = place.config.checked()?;
        Ok(place)
    }
}

fn wrong(why: &str) -> Error {
    Error::new(ErrorKind::Invalid, format!("the store in a bucket cannot be opened: {why}"))
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Builder");
        shown
            .field("poll", &self.poll)
            .field("clock_margin", &self.clock_margin)
            .finish_non_exhaustive()
    }
}

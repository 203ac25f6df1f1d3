//! Opens a store in a bucket, or makes one.

use std::{fmt, sync::Arc, time::Duration};

use object_store::ObjectStore;

use super::{backend::Bucket, keys::Keys, place::Place};
use crate::{
    Error, ErrorKind, LockName, Result,
    cas::{Engine, Key, Kind, Settings, read_id},
    net::{url::Parsed, variables::Variables},
    objects::{
        address::{Address, checked_key},
        folder::path_of,
        requests::Objects,
    },
};

const FOLDER: &str = "file";
const OPTIONS: &[&str] = &["poll_ms", "clock_margin_ms", "call_limit_ms"];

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
    /// The waiter's own TTL counts instead if that is shorter, but as no less than 2 s.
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
        let (place, settings) = self.place().map_err(|why| wrong(&why))?;
        if settings.kind == FOLDER && matches!(read_id(&place).await, Ok(None)) {
            return init(place, settings).await;
        }
        Engine::connect(place, settings).await.map(Bucket)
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
        let (place, settings) = self.place().map_err(|why| wrong(&why))?;
        init(place, settings).await
    }

    fn place(self) -> Parsed<(Place, Settings)> {
        let mut settings = Settings::new("bucket", "");
        let (objects, keys) = match self.source {
            Source::Url(url) => {
                let mut address = Address::parse(&url)?;
                settings.kind = address.scheme;
                // A look at a file costs nothing.
                settings.poll = address.is_folder().then_some(Duration::from_millis(250));
                settings.take_options(&mut address.options)?;
                let variables = self.variables.unwrap_or_else(Variables::of_process);
                (Objects::open(&mut address, OPTIONS, &variables)?, Keys::below(&address.path))
            }
            Source::Client(client, prefix) => {
                checked_key(&prefix).map_err(|why| format!("the prefix {why}"))?;
                (Objects::of_client(client), Keys::below(&prefix))
            }
        };
        match settings.kind {
            FOLDER if keys.prefix().is_empty() => Err("file:/// needs a folder")?,
            FOLDER => {}
            _ => keys.check_length()?,
        }
        let place = Place::new(objects, keys);
        let settings = Settings {
            url: place.url(),
            poll: self.poll.or(settings.poll),
            clock_margin: self.clock_margin.unwrap_or(settings.clock_margin),
            has_tokens_by_time: true,
            place_of: Some(url_of_lock),
            ..settings
        };
        settings.check()?;
        Ok((place, settings))
    }
}

async fn init(place: Place, settings: Settings) -> Result<Bucket> {
    place.check(&settings).await.map_err(|error| error.at(&settings.url))?;
    Engine::init(place, settings).await.map(Bucket)
}

fn url_of_lock(store_url: &str, name: &LockName) -> String {
    Keys::below(store_url.trim_end_matches('/')).of(Key::Of(Kind::Lock, name))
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

//! Opens the store that a URL names.

use std::{fmt, time::Duration};

use super::{
    api::Api,
    backend::Kubernetes,
    leases::Leases,
    object::{self, Format},
};
use crate::{
    Error, ErrorKind, LockName, Result,
    cas::{Engine, Key, Kind, Settings},
    cluster::{
        access::{Access, Choice},
        client::Client,
    },
    net::{
        url::{Parsed, Url},
        variables::Variables,
    },
};

const OPTIONS: &str =
    "context, kubeconfig, server, format, delete_after_ms, poll_ms, clock_margin_ms, call_limit_ms";
/// The watch tells of changes. A poll only finds what a silent watch has missed.
const POLL: Duration = Duration::from_secs(10);
/// An event and a write.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// The annotations of an object may have 256 KiB together.
const TEXT_BYTES_MAX: usize = 160 << 10;
const DELETE_AFTER: Duration = Duration::from_secs(60);
/// A candidate of client-go looks every 2 s to 4.4 s.
const CLIENT_GO_TURN: Duration = Duration::from_secs(5);

/// The settings of a [`Kubernetes`] store that its URL does not have.
#[derive(Clone)]
#[must_use]
pub struct Builder {
    url: String,
    variables: Option<Variables>,
}

impl Kubernetes {
    /// Opens the store at `kubernetes://` or `kubernetes://NAMESPACE`. The first client makes it.
    ///
    /// The cluster and the credentials are those that kubectl would use: of the kubeconfig, or else of the pod.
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
        Builder { url: url.to_owned(), variables: None }
    }
}

impl Builder {
    /// Looks for `KUBECONFIG` and the other settings in these variables, instead of this process's environment.
    ///
    /// An exec plugin gets just these. If they have no `PATH`, it gets that of the process.
    pub fn variables(
        self,
        pairs: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Self {
        Self { variables: Some(Variables::of(pairs)), ..self }
    }

    /// Opens the store, with one request. If the namespace has no store, it makes the Lease `cerrojo-store`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a wrong URL or kubeconfig, or a missing right. [`ErrorKind::Corrupt`] after a restore of the
    /// cluster. [`ErrorKind::Unavailable`] if the API server does not answer.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(self) -> Result<Kubernetes> {
        let wrong = |why| {
            Error::new(
                ErrorKind::Invalid,
                format!("the store in Kubernetes cannot be opened: {why}"),
            )
        };
        let (leases, settings) = self.parts().map_err(wrong)?;
        leases.log_in().await.map_err(|error| error.at(&settings.url))?;
        Engine::init(leases, settings).await.map(Kubernetes)
    }

    fn parts(self) -> Parsed<(Leases, Settings)> {
        let wrong = "the URL must be kubernetes:// or kubernetes://NAMESPACE, with a-z, 0-9 and - in the namespace; \
                     the cluster is that of the kubeconfig or the pod";
        let url = Some(&self.url).filter(|url| url.starts_with("kubernetes://")).ok_or(wrong)?;
        let Url { login, hosts, path, mut options, .. } = Url::parse(url)?;
        if login.is_some() || !path.is_empty() || !hosts.is_empty() && !object::is_label(hosts) {
            return Err(wrong.to_owned());
        }
        let mut settings = Settings {
            poll: Some(POLL),
            answer_limit: Some(ANSWER_LIMIT),
            text_bytes_max: TEXT_BYTES_MAX,
            prune_after: Duration::ZERO,
            stored_owner: object::stored_owner,
            ..Settings::new("kubernetes", "")
        };
        settings.take_options(&mut options)?;
        let format = options
            .one_of("format", &[("cerrojo", Format::Cerrojo), ("client-go", Format::ClientGo)])?;
        let delete_after = options.millis_or_off("delete_after_ms", Some(DELETE_AFTER))?;
        let mut given = |name| match options.take(name) {
            Some(value) if value.is_empty() => {
                Err(format!("the option `{name}` is empty: give a value, or leave it out"))
            }
            value => Ok(value),
        };
        let choice = Choice {
            kubeconfig: given("kubeconfig")?.map(Into::into),
            context: given("context")?,
            server: given("server")?,
        };
        options.nothing_left(OPTIONS)?;
        settings.check()?;
        let access = Access::find(&choice, &self.variables.unwrap_or_else(Variables::of_process))?;
        let namespace = if hosts.is_empty() { access.namespace.clone() } else { hosts.to_owned() };
        if !object::is_label(&namespace) {
            return Err(format!(
                "{namespace:?} is not the name of a namespace: correct the context, or use kubernetes://NAMESPACE"
            ));
        }
        let client = Client::new(access)?;
        settings.url = format!("kubernetes://{namespace} at {}", client.server());
        match format {
            Format::Cerrojo => settings.place_of = Some(place_of),
            Format::ClientGo => settings.foreign_turn = Some(CLIENT_GO_TURN),
        }
        let api = Api::new(client, namespace, settings.call_limit);
        Ok((Leases::new(api, format, delete_after), settings))
    }
}

fn place_of(store_url: &str, name: &LockName) -> String {
    let lease = Format::Cerrojo.lease_name(Key::Of(Kind::Lock, name)).unwrap_or_default();
    format!("the Lease {lease} of {store_url}")
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").finish_non_exhaustive()
    }
}

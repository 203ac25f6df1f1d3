//! Sends each call to the current server, and changes to the next one when that fails.

use std::{fmt, sync::Arc, time::Duration};

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{
    channel::{Call, Channel, Version},
    config::Config,
    error::HttpError,
    wire::Info,
};
use crate::{
    Error, ErrorKind, Result, clock,
    kit::{error::StoreError, mutex::Mutex},
};

pub(super) struct Link {
    pub(super) config: Config,
    version: Version,
    current: Mutex<Current>,
}

#[derive(Default)]
struct Current {
    /// How many servers were given up.
    failures: usize,
    channel: Option<Arc<Channel>>,
}

/// An error, and the server that it is about.
#[derive(Debug)]
pub(super) struct Failed {
    pub(super) error: HttpError,
    server: String,
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link").field("servers", &self.config.servers).finish_non_exhaustive()
    }
}

impl From<Failed> for Error {
    fn from(Failed { error, server }: Failed) -> Self {
        error.at(&server)
    }
}

impl Call {
    pub(super) fn post(path: &str, body: &Value) -> Self {
        Self { path: path.to_owned(), body: Some(body.to_string().into()) }
    }
}

impl Link {
    fn new(config: Config, version: Version) -> Self {
        Self { config, version, current: Mutex::default() }
    }

    /// Finds a server that answers, and the version of HTTP that reaches it.
    pub(super) async fn open(config: Config) -> Result<(Self, Info)> {
        let link = Self::new(config.clone(), Version::Http2);
        let failed = match link.greet().await {
            Ok(info) => return Ok((link, info)),
            Err(failed) => failed,
        };
        let may_lack_http2 =
            matches!(failed.error, HttpError::Broken(_) | HttpError::Tls(_) | HttpError::Dial(_));
        let link = Self::new(config, Version::Http1);
        let info = if may_lack_http2 { link.greet().await } else { Err(failed) };
        Ok((link, info.map_err(|Failed { error, server }| error.at_first(&server))?))
    }

    /// Asks each server in turn, also after a silent one.
    async fn greet(&self) -> Result<Info, Failed> {
        let call = Call { path: "info".to_owned(), body: None };
        for _ in 1..self.config.servers.len() {
            if let Ok(info) = self.ask_current(&call, Some(self.config.call_limit)).await {
                return Ok(info);
            }
        }
        self.ask_current(&call, Some(self.config.call_limit)).await
    }

    /// The same servers, with no connection yet.
    pub(super) fn anew(&self) -> Self {
        let link = Self::new(self.config.clone(), self.version);
        link.current.lock().failures = self.current.lock().failures;
        link
    }

    /// A call that changes nothing, so its outcome is never unknown.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let call = || Call { path: path.to_owned(), body: None };
        let answer = self.ask(call, Some(self.config.call_limit)).await;
        answer.map_err(|Failed { error, server }| match error.kind() {
            ErrorKind::Indeterminate => Error::new(ErrorKind::Unavailable, error.message(&server)),
            _ => error.at(&server),
        })
    }

    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &Value,
    ) -> Result<T, Failed> {
        self.ask(|| Call::post(path, body), Some(self.config.call_limit)).await
    }

    /// Sends a request again only if it certainly did nothing. The same server gets a second try, with its files read anew.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        call: impl Fn() -> Call,
        limit: Option<Duration>,
    ) -> Result<T, Failed> {
        let end = limit.map(|limit| clock::Instant::now() + limit);
        let left = || end.map(clock::Instant::remaining);
        for _ in &self.config.servers {
            match self.ask_current(&call(), left()).await {
                Err(failed) if failed.error.may_ask_elsewhere() => {}
                answer => return answer,
            }
        }
        self.ask_current(&call(), left()).await
    }

    async fn ask_current<T: DeserializeOwned>(
        &self,
        call: &Call,
        limit: Option<Duration>,
    ) -> Result<T, Failed> {
        let channel = self.channel()?;
        let exchange = exchange(&channel, call);
        let answer = match limit {
            Some(limit) => {
                clock::within(limit, exchange).await.unwrap_or(Err(HttpError::Silent(limit)))
            }
            None => exchange.await,
        };
        answer.map_err(|error| {
            if error.blames_server() {
                self.give_up(&channel);
            }
            Failed { error, server: channel.server.clone() }
        })
    }

    fn channel(&self) -> Result<Arc<Channel>, Failed> {
        let mut current = self.current.lock();
        if let Some(channel) = &current.channel {
            return Ok(Arc::clone(channel));
        }
        let servers = &self.config.servers;
        let server = servers.get(current.failures % servers.len()).cloned().unwrap_or_default();
        match Channel::new(&self.config, &server, self.version) {
            Ok(channel) => Ok(Arc::clone(current.channel.insert(Arc::new(channel)))),
            Err(error) => Err(Failed { error, server }),
        }
    }

    /// Requests that are open on it go on.
    fn give_up(&self, channel: &Arc<Channel>) {
        let mut current = self.current.lock();
        if current.channel.take_if(|current| Arc::ptr_eq(current, channel)).is_some() {
            current.failures = current.failures.wrapping_add(1);
        }
    }
}

async fn exchange<T: DeserializeOwned>(channel: &Channel, call: &Call) -> Result<T, HttpError> {
    let (status, body) = channel.send(call).await?;
    let foreign = |_| HttpError::Foreign(status);
    match status.is_success() {
        true => serde_json::from_slice(&body).map_err(foreign),
        false => Err(serde_json::from_slice(&body).map_or_else(foreign, HttpError::Refused)),
    }
}

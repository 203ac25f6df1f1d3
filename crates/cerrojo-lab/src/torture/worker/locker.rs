//! A worker's locker, which it opens again when the store has become another one.

use std::{io, time::Duration};

use cerrojo::{AnyLocker, Error, ErrorKind, Options, clock, record::Recorder};
use tokio::sync::Mutex;

use crate::{terminal, torture::messages::Setup};

const PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Locker {
    recorder: Recorder,
    client: String,
    url: String,
    open: Mutex<Option<AnyLocker>>,
}

impl Locker {
    pub(super) fn new(setup: &Setup) -> io::Result<Self> {
        let recorder = Recorder::append_to(&setup.history, &setup.client)?;
        Ok(Self {
            recorder,
            client: setup.client.clone(),
            url: setup.url.clone(),
            open: Mutex::new(None),
        })
    }

    /// Waits until the store can be opened.
    pub(super) async fn get(&self) -> io::Result<AnyLocker> {
        self.recorder.check()?;
        let mut open = self.open.lock().await;
        loop {
            if let Some(locker) = &*open {
                return Ok(locker.clone());
            }
            *open = self
                .recorder
                .connect(&self.url, Options::default())
                .await
                .map_err(|error| self.log(&error))
                .ok();
            if open.is_none() {
                clock::sleep(PAUSE).await;
            }
        }
    }

    /// Only `Corrupt` asks for a new locker. From all else the old one must recover by itself.
    pub(super) async fn failed(&self, error: &Error) {
        if matches!(error.kind(), ErrorKind::Contended | ErrorKind::Lost) {
            return;
        }
        self.log(error);
        if error.kind() == ErrorKind::Corrupt {
            *self.open.lock().await = None;
        }
        clock::sleep(PAUSE).await;
    }

    fn log(&self, error: &Error) {
        let at_ns = cerrojo::Instant::now().as_nanos();
        terminal::error(format_args!("{at_ns} {}: {:?}: {error}", self.client, error.kind()));
    }
}

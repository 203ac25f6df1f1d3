//! One object store with one bucket.

use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use super::{cloud::Cloud, emulator::Emulator, google::Google};
use crate::http::HttpServer;

/// A private object store on 127.0.0.1 with the empty bucket `jobs`. It ends when it is dropped.
#[derive(Debug)]
pub struct BucketServer {
    cloud: Cloud,
    running: Running,
}

#[derive(Debug)]
enum Running {
    Emulator(Box<Emulator>),
    Own(HttpServer, Arc<Mutex<Google>>),
}

impl BucketServer {
    /// Starts one, and waits until it answers.
    ///
    /// # Errors
    ///
    /// When its program is missing, ends, or does not answer in time; the error shows its log.
    pub fn start(cloud: Cloud) -> io::Result<Self> {
        match cloud {
            Cloud::Google => Self::own(Google::default()),
            _ => Ok(Self { cloud, running: Running::Emulator(Emulator::start(cloud)?.into()) }),
        }
    }

    /// Google's, with its limit of one write a second to an object.
    ///
    /// # Errors
    ///
    /// When there is no free port.
    pub fn rate_limited() -> io::Result<Self> {
        let mut google = Google::default();
        google.limits_rate = true;
        Self::own(google)
    }

    fn own(google: Google) -> io::Result<Self> {
        let google = Arc::new(Mutex::new(google));
        let shared = Arc::clone(&google);
        let server = HttpServer::start(move |request| Some(shared.lock().ok()?.answer(request)))?;
        Ok(Self { cloud: Cloud::Google, running: Running::Own(server, google) })
    }

    /// Its kind.
    #[must_use]
    pub fn cloud(&self) -> Cloud {
        self.cloud
    }

    /// Its port.
    #[must_use]
    pub fn port(&self) -> u16 {
        match &self.running {
            Running::Emulator(emulator) => emulator.port.number(),
            Running::Own(server, _) => server.port(),
        }
    }

    /// See [`Cloud::url`].
    #[must_use]
    pub fn url(&self, path: &str) -> String {
        self.cloud.url(self.port(), path)
    }

    /// Sets its wall clock so much ahead of the right time.
    ///
    /// # Errors
    ///
    /// When the clock's file cannot be written.
    pub fn set_clock(&self, ahead: Duration) -> io::Result<()> {
        match &self.running {
            Running::Emulator(emulator) => {
                emulator.clock.set_nanos(ahead.as_nanos().try_into().map_err(io::Error::other)?)
            }
            Running::Own(_, google) => {
                google.lock().unwrap_or_else(PoisonError::into_inner).clock_ahead = ahead;
                Ok(())
            }
        }
    }
}

//! Object stores with one bucket: MinIO, SeaweedFS and moto for S3, Azurite for Azure, and a server of our own for Google.

mod cloud;
mod google;
mod program;

use std::{
    fs, io,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

pub use self::cloud::Cloud;
use crate::http::{HttpServer, Request};
use cloud::{SECRET, signed};
use google::Google;
use program::Program;

/// A private object store on 127.0.0.1 with the empty bucket `jobs`. It ends when it is dropped.
#[derive(Debug)]
pub struct BucketServer {
    cloud: Cloud,
    running: Running,
}

#[derive(Debug)]
enum Running {
    Program(Box<Program>),
    Own(HttpServer, Arc<Mutex<Google>>),
}

impl BucketServer {
    /// Starts a server, and waits until it answers.
    ///
    /// # Errors
    ///
    /// When its program is missing, ends, or does not answer in time; the error shows its log.
    pub fn start(cloud: Cloud) -> io::Result<Self> {
        match cloud {
            Cloud::Google => Self::own(Google::default()),
            _ => Ok(Self { cloud, running: Running::Program(Program::start(cloud)?.into()) }),
        }
    }

    /// Starts a server for Google, with Google's limit of one write a second to an object.
    ///
    /// # Errors
    ///
    /// When there is no free port.
    pub fn rate_limited() -> io::Result<Self> {
        let mut google = Google::default();
        google.limits_rate = true;
        Self::own(google)
    }

    /// Starts a server for Google that lists folder by folder, as SeaweedFS and Azure's hierarchical namespace do.
    ///
    /// # Errors
    ///
    /// When there is no free port.
    pub fn with_folders() -> io::Result<Self> {
        let mut google = Google::default();
        google.has_folders = true;
        Self::own(google)
    }

    fn own(google: Google) -> io::Result<Self> {
        let google = Arc::new(Mutex::new(google));
        let shared = Arc::clone(&google);
        let server = HttpServer::start(move |request| Some(shared.lock().ok()?.answer(request)))?;
        Ok(Self { cloud: Cloud::Google, running: Running::Own(server, google) })
    }

    /// The server's kind.
    #[must_use]
    pub fn cloud(&self) -> Cloud {
        self.cloud
    }

    /// The server's port.
    #[must_use]
    pub fn port(&self) -> u16 {
        match &self.running {
            Running::Program(program) => program.port.number(),
            Running::Own(server, _) => server.port(),
        }
    }

    /// See [`Cloud::url`].
    #[must_use]
    pub fn url(&self, path: &str) -> String {
        self.cloud.url(self.port(), path)
    }

    /// Sets the server's wall clock so much ahead of the right time.
    ///
    /// # Errors
    ///
    /// When the server has [no such clock](Cloud::has_settable_clock), or the clock's file cannot be written.
    pub fn set_clock(&self, ahead: Duration) -> io::Result<()> {
        match &self.running {
            Running::Program(program) => {
                let clock = program.clock.as_ref().ok_or(io::ErrorKind::Unsupported)?;
                clock.set_nanos(ahead.as_nanos().try_into().map_err(io::Error::other)?)
            }
            Running::Own(_, google) => {
                google.lock().unwrap_or_else(PoisonError::into_inner).clock_ahead = ahead;
                Ok(())
            }
        }
    }

    /// The request with all rights on S3 or Google, for 15 minutes. Its conditions and its body may still be changed.
    #[must_use]
    pub fn authorized(&self, request: Request) -> Request {
        match self.cloud {
            Cloud::Google => request.with_header("authorization", &format!("Bearer {SECRET}")),
            _ => signed(request, "s3"),
        }
    }

    /// A server in front of this one that passes requests on with all rights. On S3 it checks no signature.
    ///
    /// # Errors
    ///
    /// When there is no free port.
    pub fn gateway(&self) -> io::Result<HttpServer> {
        let (port, is_s3) = (self.port(), self.cloud.scheme() == "s3");
        HttpServer::start(move |request| {
            if is_s3 { signed(request, "s3") } else { request }.send(port).ok()
        })
    }

    /// The variables of a new temporary user of MinIO, who has only the rights of this policy.
    ///
    /// # Errors
    ///
    /// When the server refuses the policy.
    pub fn user_with(&self, policy: &str) -> io::Result<Vec<(&'static str, String)>> {
        let policy = utf8_percent_encode(policy, NON_ALPHANUMERIC);
        let body = format!("Action=AssumeRole&Version=2011-06-15&Policy={policy}").into();
        let request = Request { body, ..Request::new("POST", "/") }
            .with_header("content-type", "application/x-www-form-urlencoded");
        let answer = signed(request, "sts").send(self.port())?;
        let answer = String::from_utf8_lossy(answer.body());
        let variable = |(name, tag)| {
            let rest = answer.split_once(&format!("<{tag}>")).map(|(_, rest)| rest);
            let value = rest.and_then(|rest| rest.split_once('<'));
            Ok((name, value.ok_or_else(|| io::Error::other(answer.to_string()))?.0.to_owned()))
        };
        let tags = [
            ("AWS_ACCESS_KEY_ID", "AccessKeyId"),
            ("AWS_SECRET_ACCESS_KEY", "SecretAccessKey"),
            ("AWS_SESSION_TOKEN", "SessionToken"),
        ];
        let no_machine = Ok(("AWS_EC2_METADATA_DISABLED", "true".to_owned()));
        tags.into_iter().map(variable).chain([no_machine]).collect()
    }

    /// Stops the server with SIGSTOP.
    ///
    /// # Errors
    ///
    /// When the server has no process of its own, or does not run.
    pub fn freeze(&self) -> io::Result<()> {
        self.program()?.daemon.freeze()
    }

    /// Lets the server run on.
    ///
    /// # Errors
    ///
    /// When the server has no process of its own, or does not run.
    pub fn thaw(&self) -> io::Result<()> {
        self.program()?.daemon.thaw()
    }

    /// Kills the server with SIGKILL. Only MinIO and SeaweedFS keep their objects.
    ///
    /// # Errors
    ///
    /// When the server has no process of its own.
    pub fn kill(&self) -> io::Result<()> {
        self.program()?.daemon.kill()
    }

    /// Kills the server if it runs, starts it on the same port, and waits until it answers.
    ///
    /// # Errors
    ///
    /// When the server has no process of its own; else as [`BucketServer::start`].
    pub fn restart(&self) -> io::Result<()> {
        self.kill()?;
        self.program()?.run()
    }

    /// What the server has logged.
    #[must_use]
    pub fn log(&self) -> String {
        self.program().and_then(|program| fs::read_to_string(program.log())).unwrap_or_default()
    }

    fn program(&self) -> io::Result<&Program> {
        match &self.running {
            Running::Program(program) => Ok(program),
            Running::Own(..) => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

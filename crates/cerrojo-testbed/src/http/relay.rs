//! Passes whole requests on to a server, and does to each what a rule says.

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use super::server::{HttpServer, Request, Response};

/// What happens to one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The request is passed on, and so is its answer.
    None,
    /// The request is answered with this status, and not passed on.
    Refused(u16),
    /// The request is answered with 429 and a `Retry-After` of so many seconds, as Kubernetes does it, and not passed on.
    Throttled(u32),
    /// The request is answered with this status and this body, and not passed on. A body that begins with `<html>` gets a web
    /// page's headers, and one that begins with `file:` those of a text file.
    Answered(u16, &'static str),
    /// The request is passed on, but answered with this status.
    Disowned(u16),
    /// The request is passed on, and its connection is closed without an answer.
    ReplyLost,
    /// The request is passed on, and its answer comes so much later.
    ReplyLate(Duration),
    /// The request is passed on twice, and gets the second answer.
    Twice,
    /// The request's connection is closed. It is passed on by [`Relay::deliver_withheld`].
    Withheld,
    /// The request is passed on without its conditions. On S3 that needs a [gateway](crate::BucketServer::gateway).
    Unconditional,
}

type Rule = dyn FnMut(&Request) -> Fault + Send;

struct State {
    rule: Box<Rule>,
    seen: Vec<Request>,
    withheld: Vec<Request>,
}

/// An HTTP proxy in front of one server on 127.0.0.1.
///
/// The answer to a [watch](Request::is_watch) is passed on as it comes, until either side closes its connection.
pub struct Relay {
    server: HttpServer,
    to: u16,
    state: Arc<Mutex<State>>,
}

impl Relay {
    /// Starts a relay in front of this port, without faults.
    ///
    /// # Errors
    ///
    /// When there is no free port.
    pub fn start(to: u16) -> io::Result<Self> {
        let state =
            State { rule: Box::new(|_| Fault::None), seen: Vec::new(), withheld: Vec::new() };
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        Ok(Self {
            server: HttpServer::start(move |request| pass_on(request, to, &shared))?,
            to,
            state,
        })
    }

    /// The relay's own port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.server.port()
    }

    /// From now on `rule` decides about each request. No other request is decided while it runs.
    pub fn follow(&self, rule: impl FnMut(&Request) -> Fault + Send + 'static) {
        lock(&self.state).rule = Box::new(rule);
    }

    /// The next requests with this method get these faults, one each. All others get none.
    pub fn plan(&self, method: &'static str, faults: &[Fault]) {
        let mut faults = Vec::from(faults).into_iter();
        self.follow(move |request| {
            (request.method == method).then(|| faults.next()).flatten().unwrap_or(Fault::None)
        });
    }

    /// The requests since the last call.
    #[must_use]
    pub fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut lock(&self.state).seen)
    }

    /// Passes on what was withheld, the oldest first, and returns the status of each answer.
    ///
    /// # Errors
    ///
    /// When the server does not answer.
    pub fn deliver_withheld(&self) -> io::Result<Vec<u16>> {
        let withheld = std::mem::take(&mut lock(&self.state).withheld);
        withheld.iter().map(|request| Ok(request.send(self.to)?.status())).collect()
    }
}

fn pass_on(mut request: Request, to: u16, state: &Mutex<State>) -> Option<Response> {
    let fault = {
        let mut state = lock(state);
        let fault = (state.rule)(&request);
        state.seen.push(request.clone());
        state.withheld.extend((fault == Fault::Withheld).then(|| request.clone()));
        fault
    };
    match fault {
        Fault::Refused(status) => return Some(Response::error(status, "Planted")),
        Fault::Throttled(seconds) => {
            let headers =
                [("retry-after", seconds.to_string()), ("content-type", "text/plain".to_owned())];
            return Some(Response::new(
                429,
                &headers,
                "Too many requests, please try again later.\n",
            ));
        }
        Fault::Answered(status, body) => {
            let kind = if body.starts_with("<html>") { "text/html" } else { "text/plain" };
            let of_file = [("content-type", kind.to_owned()), ("etag", "\"page\"".to_owned())];
            let is_file = body.starts_with("<html>") || body.starts_with("file:");
            let headers = if is_file { &of_file[..] } else { &[] };
            return Some(Response::new(status, headers, body));
        }
        Fault::Withheld => return None,
        Fault::Twice => drop(request.send(to)),
        Fault::Unconditional => request.headers.retain(|(name, _)| !name.ends_with("-match")),
        _ => {}
    }
    let response = request.send(to).ok()?;
    match fault {
        Fault::Disowned(status) => Some(Response::error(status, "Planted")),
        Fault::ReplyLost => None,
        Fault::ReplyLate(delay) => {
            #[expect(clippy::disallowed_methods, reason = "the delay is the fault")]
            std::thread::sleep(delay);
            Some(response)
        }
        _ => Some(response),
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl std::fmt::Debug for Relay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Relay({} to {})", self.port(), self.to)
    }
}

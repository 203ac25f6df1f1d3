//! An acquisition: a series of short requests that keep their place in the queue, or one long request to an older server.

use std::{convert::Infallible, pin::pin, sync::Arc, time::Duration};

use serde::de::IgnoredAny;
use serde_json::json;

use super::{
    channel::Call,
    error::{Failed, HttpError, lacks_shares},
    lease::{self, HttpLease},
    link::{Answered, Attempt, Link, Plan, Repeat},
    wire::{self, Acquire},
};
use crate::{
    Error, ErrorKind, Result, Token, Wait,
    clock::{self, Instant},
    spi::{Acquired, Refusal, Request, other_total},
};

/// The `answer_within` of a waiter. The stores want a sign of life as often.
const USUAL: Duration = Duration::from_secs(3);
/// The `answer_within` of a first request, and while a server may be frozen. The sooner an answer is due, the sooner a copy
/// follows.
const QUICK: Duration = Duration::from_millis(500);
/// How much longer a waiter waits for a busy server. Its copies at a frozen one stay open meanwhile.
const EXTENSION_MAX: Duration = Duration::from_secs(30);
/// The pause before a request is sent again. A cancellation may have overtaken its request, or reached another server.
const PAUSE: Duration = Duration::from_millis(50);

struct Series<'a> {
    link: &'a Arc<Link>,
    request: &'a Request,
    /// The `resume` of the last answer, if no other server may have been asked since.
    resume: Option<String>,
    /// Whether an answer has said that the owner is in the queue.
    is_queued: bool,
    /// Whether a server may still act on an earlier request.
    has_strays: bool,
}

pub(super) async fn acquire<T: Token>(
    link: &Arc<Link>,
    request: &Request,
) -> Result<Acquired<HttpLease<T>>> {
    let mut series = Series { link, request, resume: None, is_queued: false, has_strays: false };
    let acquired = series.run().await?;
    // Another process may rely on a lease of a shared owner.
    let may_release = !request.is_owner_shared();
    let (name, owner, has_strays) = (request.name(), request.owner(), series.has_strays);
    Ok(match acquired {
        Acquired::Granted(lease) => Acquired::Granted(lease.with_strays(has_strays && may_release)),
        refused => {
            if may_release && (has_strays || *request.wait() != Wait::No) {
                // The owner may have a place, or a lock that was handed over as it left. If this release fails, both end by
                // themselves.
                drop(Box::pin(lease::give_back(link, name, owner)).await);
            }
            if may_release && has_strays {
                lease::release_strays(link, name, owner);
            }
            refused
        }
    })
}

impl Series<'_> {
    async fn run<T: Token>(&mut self) -> Result<Acquired<HttpLease<T>>> {
        let (name, request) = (self.request.name(), self.request);
        loop {
            let sent = Instant::now();
            let refusal = match self.ask().await {
                Some(Ok(Answered { value: Acquire::Granted(grant), sent, has_strays, .. })) => {
                    self.has_strays |= has_strays;
                    if wire::share(grant.share) != request.share() {
                        return Err(lacks_shares(name));
                    }
                    let lease = HttpLease::of(self.link, (name, request.ttl()), &grant, sent);
                    return lease.map(Acquired::Granted);
                }
                Some(Ok(Answered { value: Acquire::NotYet(not_yet), has_strays, .. })) => {
                    self.resume = not_yet.resume.filter(|_| !has_strays);
                    (self.is_queued, self.has_strays) = (true, self.has_strays || has_strays);
                    request.while_queued(std::future::ready(())).await;
                    request.is_cancelled().then(Refusal::default)
                }
                Some(Err(failed)) => Box::pin(self.refusal(failed, sent)).await?,
                None if request.keeps_place() => Some(Refusal::default()),
                None => {
                    let message = format!("the lock server did not end the wait for `{name}`");
                    return Err(Error::new(ErrorKind::Indeterminate, message));
                }
            };
            if let Some(refusal) = refusal {
                return Ok(Acquired::Refused(refusal));
            }
        }
    }

    /// One request. It is cancelled by a second request, and not by closing it: only its answer tells whether it was granted.
    async fn ask(&self) -> Option<Result<Answered<Acquire>, Failed>> {
        let (wait, limit) = (wait_left(self.request), self.link.config.call_limit);
        let is_short = self.link.is_current();
        let plan = match is_short {
            true => {
                // The request itself takes up to `USUAL` of the wait.
                let left = wait.map_or(Duration::MAX, |wait| wait.saturating_sub(USUAL));
                Plan { extension: left.min(EXTENSION_MAX), ..Plan::repeating(limit) }
            }
            false => Plan::new(wait.map(|wait| wait.saturating_add(limit)), Repeat::Harmful),
        };
        let mut answer = pin!(self.link.ask(|attempt| self.call(is_short, attempt), plan));
        tokio::select! {
            biased;
            answer = &mut answer => return Some(answer),
            () = self.request.cancelled(), if wait != Some(Duration::ZERO) => {}
        }
        if self.request.keeps_place() {
            return None;
        }
        tokio::select! {
            biased;
            answer = clock::within(limit, answer) => answer.ok(),
            never = Box::pin(self.cancel()) => match never {},
        }
    }

    fn call(&self, is_short: bool, attempt: Attempt) -> Call {
        let (request, identity) = (self.request, self.request.identity());
        let within = match attempt {
            Attempt::First if self.is_queued && !self.link.servers.is_wary() => USUAL,
            Attempt::First | Attempt::Another => QUICK,
        };
        let mut body = json!({
            "name": request.name().as_str(),
            "owner": request.owner().to_hex(),
            "ttl": wire::duration(request.ttl().get()),
            "wait": wait_left(request).map(wire::duration),
            "host": identity.host,
            "pid": identity.pid,
            "label": identity.label,
        });
        // An older server refuses each of these fields, even as null.
        let newer = [
            ("share", (!request.share().is_exclusive()).then(|| request.share().to_string())),
            ("answer_within", is_short.then(|| wire::duration(within))),
            ("resume", self.resume.clone().filter(|_| is_short && attempt == Attempt::First)),
        ];
        if let Some(fields) = body.as_object_mut() {
            fields.extend(newer.into_iter().filter_map(|(key, it)| Some((key.into(), it?.into()))));
        }
        Call {
            due_in: if is_short { within } else { Duration::ZERO },
            ..Call::post("acquire", &body)
        }
    }

    /// Repeats `cancel` after each `PAUSE`, until `ask` has the wait's answer or reaches the call's time limit.
    async fn cancel(&self) -> Infallible {
        let body = wire::owned(self.request.name(), self.request.owner());
        loop {
            // The waiting request gets the answer that counts.
            drop(self.link.post::<IgnoredAny>("cancel", &body).await);
            clock::sleep(PAUSE).await;
        }
    }

    /// `None`: ask again.
    async fn refusal(&mut self, failed: Failed, sent: Instant) -> Result<Option<Refusal>> {
        let request = self.request;
        self.resume = None;
        self.has_strays |= failed.has_strays;
        match failed.error {
            HttpError::Refused(problem) if problem.removed => Ok(Some(Refusal::removed())),
            HttpError::Refused(problem) if problem.is_from_older() => {
                self.link.note_older();
                Ok(request.is_cancelled().then(Refusal::default))
            }
            HttpError::Refused(problem) if problem.error_kind() == ErrorKind::Contended => {
                // The server's clock may be a little faster than ours.
                if request.is_waiting() && request.while_queued(clock::sleep(PAUSE)).await.is_some()
                {
                    return Ok(None);
                }
                let refusal = Refusal::by(problem.holder.map(Into::into));
                Ok(Some(refusal.behind(problem.waiter.map(Into::into))))
            }
            ref error => {
                if let HttpError::Refused(problem) = error
                    && let Some(total) = problem.permits
                {
                    return Err(other_total(request.name(), request.share(), total));
                }
                // A long request that lived longer than any check of a silent server was in the queue. Its end begins a new outage.
                if Instant::now().since(sent) > USUAL + self.link.config.call_limit * 3 {
                    request.while_queued(std::future::ready(())).await;
                }
                Err(failed.with_strays(self.has_strays).into())
            }
        }
    }
}

fn wait_left(request: &Request) -> Option<Duration> {
    match request.wait() {
        Wait::No => Some(Duration::ZERO),
        Wait::Until(deadline) => Some(deadline.instant().remaining()),
        Wait::Forever => None,
    }
}

//! The one cache for credentials that expire.
//!
//! A request waits only if there are no valid credentials. A refresh runs on a thread of its own, so it blocks no runtime, and
//! one that is slower than a call serves the next call.

use std::{fmt, sync::Arc, thread, time::Duration};

use object_store::CredentialProvider;
use tokio::{runtime, sync::watch};

use super::{
    error::{Answer, Cause, RequestError},
    transport::Transport,
};
use crate::{
    clock::{self, Instant},
    runtime::mutex::Mutex,
};

/// How long before their expiry credentials are refreshed.
const EARLY: Duration = Duration::from_secs(300);
/// A request may take this long to reach the bucket.
const MARGIN: Duration = Duration::from_secs(5);
/// A failed refresh is retried until the old credentials expire. The pause is a tenth of their time left, within these bounds.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Even long-lived credentials are refreshed at this interval.
const REFRESH_EVERY: Duration = Duration::from_secs(3_600);
/// The lifetime of credentials that name no end, or a later one.
const LIFETIME_MAX: Duration = Duration::from_secs(365 * 86_400);
/// The lifetime of credentials that arrive expired. This machine's clock may be fast, so the bucket decides.
const LIFETIME_IN_DOUBT: Duration = Duration::from_secs(10);
const REFRESH_LIMIT: Duration = Duration::from_secs(30);

/// Where credentials come from.
pub(super) trait Source: Send + Sync + 'static {
    type Credential: Send + Sync;

    /// Gets new credentials. It may block its thread for a moment, for example to read a file.
    fn issue(&self, by: &Transport) -> impl Future<Output = Answer<Issued<Self::Credential>>>;
}

pub(super) struct Issued<C> {
    pub(super) credential: C,
    /// How long the credentials last from now. `None`: they do not expire.
    pub(super) lifetime: Option<Duration>,
}

pub(super) struct Cache<S: Source>(Arc<Shared<S>>);

struct Shared<S: Source> {
    source: S,
    transport: Transport,
    state: Mutex<State<S::Credential>>,
}

struct State<C> {
    kept: Option<Kept<C>>,
    refresh: Option<Refresh<C>>,
}

struct Kept<C> {
    credential: Arc<C>,
    due_at: Instant,
    valid_until: Instant,
}

/// Empty until the refresh has ended.
type Outcome<C> = watch::Receiver<Option<Answer<Arc<C>>>>;

struct Refresh<C> {
    outcome: Outcome<C>,
    /// A refresh that is still here long after its time limit has lost its thread, for example by a fork.
    started_at: Instant,
}

impl<S: Source> Cache<S> {
    pub(super) fn of(source: S, transport: &Transport) -> Arc<Self> {
        let state = Mutex::new(State { kept: None, refresh: None });
        Arc::new(Self(Arc::new(Shared { source, transport: transport.clone(), state })))
    }

    async fn credential(&self) -> Answer<Arc<S::Credential>> {
        let mut outcome = {
            let (mut state, now) = (self.0.state.lock(), Instant::now());
            let is_refused = self.0.transport.rotation().lock().take_refusal();
            match state.kept.as_mut().filter(|kept| now < kept.valid_until) {
                Some(kept) => {
                    if is_refused {
                        kept.due_at = now;
                    }
                    let credential = Arc::clone(&kept.credential);
                    if now >= kept.due_at {
                        drop(self.refresh(&mut state));
                    }
                    return Ok(credential);
                }
                None => self.refresh(&mut state)?,
            }
        };
        let ended = outcome.wait_for(Option::is_some).await.ok().and_then(|ended| ended.clone());
        ended.unwrap_or_else(|| Err(passing("the refresh of the credentials has crashed")))
    }

    /// Starts a refresh, unless one is under way.
    fn refresh(&self, state: &mut State<S::Credential>) -> Answer<Outcome<S::Credential>> {
        let (started_at, shared) = (Instant::now(), Arc::clone(&self.0));
        let is_alive = |it: &&Refresh<_>| started_at.since(it.started_at) < REFRESH_LIMIT * 2;
        if let Some(refresh) = state.refresh.as_ref().filter(is_alive) {
            return Ok(refresh.outcome.clone());
        }
        let (ended, outcome) = watch::channel(None);
        let work = move || drop(ended.send(Some(shared.keep(shared.issue()))));
        let thread = thread::Builder::new().name("cerrojo-credentials".to_owned()).spawn(work);
        thread.map_err(|error| passing(format!("no thread for the credentials: {error}")))?;
        state.refresh = Some(Refresh { outcome: outcome.clone(), started_at });
        Ok(outcome)
    }
}

impl<S: Source> Shared<S> {
    fn issue(&self) -> Answer<Issued<S::Credential>> {
        let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
        let issue =
            async { clock::within(REFRESH_LIMIT, self.source.issue(&self.transport)).await };
        let issued = runtime.block_on(issue);
        // The look-up of a host's name may still hang.
        runtime.shutdown_background();
        issued.unwrap_or_else(|_| Err(passing(format!("no credentials within {REFRESH_LIMIT:?}"))))
    }

    fn keep(&self, issued: Answer<Issued<S::Credential>>) -> Answer<Arc<S::Credential>> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.refresh = None;
        match issued {
            Ok(issued) => {
                self.transport.rotation().lock().count_refresh();
                Ok(Arc::clone(&state.kept.insert(Kept::of(issued, now)).credential))
            }
            Err(error) => {
                if let Some(kept) = state.kept.as_mut().filter(|kept| now < kept.valid_until) {
                    kept.due_at = now + pause_within(kept.valid_until.since(now));
                    drop(state);
                    tell!(warn, %error, "the credentials were not refreshed; the old ones are still valid");
                }
                Err(error)
            }
        }
    }
}

impl<C> Kept<C> {
    fn of(Issued { credential, lifetime }: Issued<C>, now: Instant) -> Self {
        let lifetime = match lifetime {
            Some(Duration::ZERO) => LIFETIME_IN_DOUBT,
            lifetime => lifetime.unwrap_or(LIFETIME_MAX).min(LIFETIME_MAX),
        };
        let due_in = lifetime.saturating_sub(EARLY).max(pause_within(lifetime));
        Self {
            credential: Arc::new(credential),
            due_at: now + due_in.min(REFRESH_EVERY),
            valid_until: now + lifetime.saturating_sub(MARGIN.min(lifetime / 10)),
        }
    }
}

fn pause_within(left: Duration) -> Duration {
    (left / 10).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// A temporary failure to get credentials. The bucket was not asked, so the call can safely retry after a pause.
pub(super) fn passing(text: impl Into<String>) -> RequestError {
    RequestError::new(Cause::RateLimited, text)
}

#[async_trait::async_trait]
impl<S: Source> CredentialProvider for Cache<S> {
    type Credential = S::Credential;

    async fn get_credential(&self) -> object_store::Result<Arc<S::Credential>> {
        let failed = |error| object_store::Error::Generic { store: "", source: Box::new(error) };
        self.credential().await.map_err(failed)
    }
}

impl<S: Source> fmt::Debug for Cache<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cache")
    }
}

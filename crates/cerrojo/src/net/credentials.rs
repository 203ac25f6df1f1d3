//! The cache for credentials that expire.
//!
//! A request waits only if there are no valid credentials. A refresh runs on its own thread, so it blocks no runtime. If the call
//! that started it times out, the refresh still serves the next call.

use std::{sync::Arc, thread, time::Duration};

use tokio::{runtime, sync::watch};

use super::request::{Answer, Cause, RequestError};
use crate::{
    clock::{self, Instant},
    runtime::mutex::Mutex,
};

/// A request may take this long to reach the store.
const MARGIN: Duration = Duration::from_secs(5);
/// A failed refresh is retried until the old credentials expire. The pause is a tenth of their time left, within these bounds.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Even long-lived credentials are refreshed at this interval.
const REFRESH_EVERY: Duration = Duration::from_secs(3_600);
/// The lifetime of credentials that name no end, or a later one.
const LIFETIME_MAX: Duration = Duration::from_secs(365 * 86_400);
/// The lifetime of credentials that arrive expired. This machine's clock may be fast, so the store decides.
const LIFETIME_IN_DOUBT: Duration = Duration::from_secs(10);
pub(crate) const REFRESH_LIMIT: Duration = Duration::from_secs(30);

/// Where credentials come from.
pub(crate) trait Source: Send + Sync + 'static {
    type Credential: Send + Sync;

    /// How long before their expiry credentials are refreshed.
    const EARLY: Duration;

    /// Gets new credentials. It may block its thread for a moment, for example to read a file.
    fn issue(&self) -> impl Future<Output = Answer<Issued<Self::Credential>>>;

    /// Whether a refresh has been asked for since the last call. The old credentials are used until it ends.
    fn take_wish_to_refresh(&self) -> bool {
        false
    }

    /// Is called before any request gets the new credentials.
    fn note_refresh(&self) {}
}

pub(crate) struct Issued<C> {
    pub(crate) credential: C,
    /// How long the credentials last from now. `None`: they do not expire.
    pub(crate) lifetime: Option<Duration>,
}

pub(crate) struct Cache<S: Source>(Arc<Shared<S>>);

struct Shared<S: Source> {
    source: S,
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
    pub(crate) fn of(source: S) -> Self {
        let state = Mutex::new(State { kept: None, refresh: None });
        Self(Arc::new(Shared { source, state }))
    }

    pub(crate) async fn credential(&self) -> Answer<Arc<S::Credential>> {
        let mut outcome = {
            let (mut state, now) = (self.0.state.lock(), Instant::now());
            let is_wanted = self.0.source.take_wish_to_refresh();
            match state.kept.as_mut().filter(|kept| now < kept.valid_until) {
                Some(kept) => {
                    if is_wanted {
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

    /// Lets the next request wait for new credentials, unless these have been replaced already.
    pub(crate) fn discard(&self, refused: &Arc<S::Credential>) {
        self.0.state.lock().kept.take_if(|kept| Arc::ptr_eq(&kept.credential, refused));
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
        let issue = async { clock::within(REFRESH_LIMIT, self.source.issue()).await };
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
                self.source.note_refresh();
                Ok(Arc::clone(&state.kept.insert(Kept::of(issued, S::EARLY, now)).credential))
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
    fn of(Issued { credential, lifetime }: Issued<C>, early: Duration, now: Instant) -> Self {
        let lifetime = match lifetime {
            Some(Duration::ZERO) => LIFETIME_IN_DOUBT,
            lifetime => lifetime.unwrap_or(LIFETIME_MAX).min(LIFETIME_MAX),
        };
        let due_in = lifetime.saturating_sub(early).max(pause_within(lifetime));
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

/// A temporary failure to get credentials. The store was not asked, so the call can safely retry after a pause.
pub(crate) fn passing(text: impl Into<String>) -> RequestError {
    RequestError::new(Cause::RateLimited, text)
}

/// The time until this Unix timestamp.
pub(crate) fn time_until(secs: u64) -> Duration {
    Duration::from_secs(secs).saturating_sub(Duration::from_micros(clock::wall_micros()))
}

//! Remembers why the keeper's last call for each lock failed. The library tells that only in its events, and the log
//! leaves most of them out.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    sync::{Mutex, PoisonError},
};

use cerrojo::{Instant, LockName};
use tracing::{Event, Level, Subscriber, field::Field};
use tracing_subscriber::{Layer, filter::Targets, layer::Context, registry::LookupSpan};

/// The time and the error for each lock name. One command has at most [`NAMES_MAX`](crate::names::NAMES_MAX) names.
static LAST: Mutex<BTreeMap<String, (Instant, String)>> = Mutex::new(BTreeMap::new());

/// The last error for this lock, unless it is older than `since`.
pub(crate) fn last_failure(name: &LockName, since: Instant) -> Option<String> {
    let last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    last.get(name.as_str()).filter(|(at, _)| *at >= since).map(|(_, error)| error.clone())
}

/// Sees the keeper's events, whatever the log's filter says.
pub(super) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    Failures.with_filter(Targets::new().with_target("cerrojo::keeper", Level::INFO))
}

struct Failures;

impl<S: Subscriber> Layer<S> for Failures {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (mut lock, mut error) = (None, None);
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "lock" => lock = Some(format!("{value:?}")),
            "error" => error = Some(format!("{value:?}")),
            _ => {}
        });
        if let Some((lock, error)) = lock.zip(error) {
            let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
            last.insert(lock, (Instant::now(), error));
        }
    }
}

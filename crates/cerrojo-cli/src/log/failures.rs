//! Remembers why the keeper's last call for each lock failed. The library tells that only in its events, and the log
//! leaves most of them out.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    sync::{Mutex, PoisonError},
};

use cerrojo::{Instant, LockName};
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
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
        let mut fields = Fields::default();
        event.record(&mut fields);
        if let Some((lock, error)) = fields.lock.zip(fields.error) {
            let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
            last.insert(lock, (Instant::now(), error));
        }
    }
}

#[derive(Default)]
struct Fields {
    lock: Option<String>,
    error: Option<String>,
}

impl Visit for Fields {
    /// Without the quotes that `Debug` adds.
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "lock" => self.lock = Some(format!("{value:?}")),
            "error" => self.error = Some(format!("{value:?}")),
            _ => {}
        }
    }
}

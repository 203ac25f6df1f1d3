//! Records the warnings that the library logs.

use std::{
    fmt::{Debug, Write},
    future::Future,
    sync::{Arc, Mutex},
};

use libtest_mimic::Failed;
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    span::{Attributes, Id, Record},
};

use crate::test::{Outcome, bounded};

/// Writes warnings down.
struct Recorder(Warnings);

/// One event as text.
struct EventText<'a>(&'a mut String);

impl Visit for EventText<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        write!(self.0, "{field}={value:?} ").unwrap();
    }
}

impl Subscriber for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("cerrojo") && *metadata.level() <= Level::WARN
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        event.record(&mut EventText(&mut self.0.lock().unwrap()));
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// Installs a global subscriber. Without one, `tracing` may disable for good a warning that first occurs outside a recording.
pub fn prepare() {
    drop(tracing::subscriber::set_global_default(Recorder(Arc::default())));
}

/// The warnings so far.
pub type Warnings = Arc<Mutex<String>>;

/// Runs `work` and all its tasks on this thread, and returns their warnings. `work` can read the warnings so far.
pub fn warnings<F: Future<Output = Outcome>>(
    work: impl FnOnce(Warnings) -> F,
) -> Result<String, Failed> {
    let warnings = Warnings::default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let recorder = Recorder(Arc::clone(&warnings));
    tracing::subscriber::with_default(recorder, || {
        runtime.block_on(bounded(work(Arc::clone(&warnings))))
    })?;
    let warnings = warnings.lock().unwrap().clone();
    Ok(warnings)
}

//! Reports to both versions of `metrics`. Each has a recorder of its own, and a program sees only the one that it installs.

use std::time::Duration;

use metrics as new;
use metrics_0_24 as old;

const TARGET: &str = "cerrojo::watched";
const NEW: new::Metadata<'static> = new::Metadata::new(TARGET, new::Level::INFO, Some(TARGET));
const OLD: old::Metadata<'static> = old::Metadata::new(TARGET, old::Level::INFO, Some(TARGET));

/// A metric's name and labels.
#[derive(Debug)]
pub(super) struct Key(new::Key, old::Key);

impl Key {
    pub(super) fn new(name: &'static str, labels: &[(&'static str, &'static str)]) -> Self {
        let new = labels.iter().map(|(key, value)| new::Label::from_static_parts(key, value));
        let old = labels.iter().map(|(key, value)| old::Label::from_static_parts(key, value));
        Self(
            new::Key::from_parts(name, Vec::from_iter(new)),
            old::Key::from_parts(name, Vec::from_iter(old)),
        )
    }

    pub(super) fn with_label(&self, key: &'static str, value: &str) -> Self {
        Self(
            self.0.with_extra_labels(vec![new::Label::new(key, value.to_owned())]),
            self.1.with_extra_labels(vec![old::Label::new(key, value.to_owned())]),
        )
    }

    pub(super) fn count(&self) {
        new::with_recorder(|all| all.register_counter(&self.0, &NEW)).increment(1);
        old::with_recorder(|all| all.register_counter(&self.1, &OLD)).increment(1);
    }

    pub(super) fn record(&self, length: Duration) {
        new::with_recorder(|all| all.register_histogram(&self.0, &NEW)).record(length);
        old::with_recorder(|all| all.register_histogram(&self.1, &OLD)).record(length);
    }

    pub(super) fn gauge(&self) -> Gauge {
        Gauge(
            new::with_recorder(|all| all.register_gauge(&self.0, &NEW)),
            old::with_recorder(|all| all.register_gauge(&self.1, &OLD)),
        )
    }
}

pub(super) struct Gauge(new::Gauge, old::Gauge);

impl Gauge {
    pub(super) fn increment(&self) {
        self.0.increment(1.0);
        self.1.increment(1.0);
    }

    pub(super) fn decrement(&self) {
        self.0.decrement(1.0);
        self.1.decrement(1.0);
    }
}

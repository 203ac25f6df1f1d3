//! A lock in one record that is changed by compare-and-swap, such as an object in a bucket or a Kubernetes Lease.
//!
//! Each of the three models leaves out what the others explore, so that its states stay few.

mod operator;
mod queue;
mod terms;

pub(super) use operator::Operator;
pub(super) use queue::Queue;
pub(super) use terms::Terms;

const LEASE_IS_MISSING: &str = "A client now relies on a lease that the record does not have.";

/// Whether two clients exclude each other. The first `writers` clients are writers, and the others are readers.
fn exclude(writers: usize, one: usize, other: usize) -> bool {
    one != other && one.min(other) < writers
}

/// A client's name, for the start of a sentence.
fn name(writers: usize, client: usize) -> String {
    match client.checked_sub(writers) {
        Some(reader) => format!("Reader {}", reader + 1),
        None if writers == 1 => "The writer".to_owned(),
        None => format!("Writer {}", client + 1),
    }
}

fn at<T: Copy + Default>(all: &[T], index: usize) -> T {
    all.get(index).copied().unwrap_or_default()
}

fn update<T>(all: &mut [T], index: usize, change: impl FnOnce(&mut T)) {
    if let Some(one) = all.get_mut(index) {
        change(one);
    }
}

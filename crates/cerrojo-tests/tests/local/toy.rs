//! The backend of docs/writing-a-store.md.

include!(concat!(env!("OUT_DIR"), "/writing-a-store.rs"));

/// The page's own program.
const _: fn() -> ExitCode = main;

pub(crate) fn harness() -> impl Harness {
    ToyHarness
}

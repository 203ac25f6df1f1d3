//! The Rust programs of `docs/guides`. They are compiled here because they use drivers.
//!
//! The test program `guides` of the command line runs them, and checks that each equals the block on its page.
#![allow(clippy::disallowed_methods, reason = "a user's program sleeps with tokio")]

use std::process::ExitCode;

/// The text of a `main.rs`, and its `main`.
pub type Program = (&'static str, fn() -> ExitCode);

macro_rules! program {
    ($file:literal) => {{
        mod program {
            include!($file);

            pub(super) fn run() -> std::process::ExitCode {
                std::process::Termination::report(main())
            }
        }
        (include_str!($file), program::run)
    }};
}

pub const PROGRAMS: [Program; 3] = [
    program!("../guides/web_service.rs"),
    program!("../guides/worker.rs"),
    program!("../guides/from_redlock.rs"),
];

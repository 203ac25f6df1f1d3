//! The public suite that every backend passes: one test for each backend and case.
//!
//! A backend brings a [`Harness`]: how to make an empty store, how to reach it again as another process would, and what
//! it [can do](Capability). A case is left out only if the backend lacks a named capability, and [`left_out`] says
//! which. No case knows any backend. The example `toy_store` has a whole backend with its harness.
//!
//! The suite starts processes: the test program again, with other arguments. So the program is one
//! with `harness = false` whose `main` begins with [`child_main`] for each of its harnesses:
//!
//! ```no_run
//! # use cerrojo::conformance::{Harness, child_main, left_out, trials};
//! # fn suite<H: Harness>(mine: H) -> std::process::ExitCode {
//! if let Some(code) = child_main(&mine) {
//!     return code;
//! }
//! eprint!("{}", left_out(&mine));
//! libtest_mimic::run(&libtest_mimic::Arguments::from_args(), trials(&mine)).exit_code()
//! # }
//! ```
//!
//! Most cases wait for TTLs to end and use little of the processor: let more of them run at once than there are
//! cores. Cases assert safety and order, and liveness with limits that are generous for a busy machine.

mod case;
mod cases;
mod checks;
mod child;
mod child_client;
mod faulty;
mod harness;
mod runner;
mod site;

#[cfg(test)]
pub(crate) use cases::came_too_late;
pub use faulty::{Call, Fault, Faults, Faulty, FaultyLease, Grant};
pub use harness::{Capabilities, Capability, ErasedTwin, Harness, Instance, Severed};
pub use runner::{child_main, left_out, trials};

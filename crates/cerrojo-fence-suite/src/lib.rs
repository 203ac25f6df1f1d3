//! The suite that every fence passes: real processes write with fresh and stale tokens, and the judge reads what happened.
//!
//! A fence brings a [`Harness`]: how to make its [`Storage`], and how a [`Client`] reads and writes one value there. Each case
//! records a history. The judge of `cerrojo-lab` then checks that admitted tokens never fall, that no accepted write is lost, and
//! that no refused one is seen.
//!
//! The clients are the test program again, with other arguments. So the program has `harness = false`, and its `main` begins with
//! [`child_main`]:
//!
//! ```no_run
//! # use cerrojo_fence_suite::{Harness, Suite, child_main};
//! # fn suite<H: Harness>(mine: H) -> std::process::ExitCode {
//! if let Some(code) = child_main(&mine) {
//!     return code;
//! }
//! let suite = Suite::of(mine);
//! eprint!("{}", suite.left_out());
//! libtest_mimic::run(&libtest_mimic::Arguments::from_args(), suite.trials()).exit_code()
//! # }
//! ```
//!
//! A case is left out only for a named [`Capability`]. No case knows any fence. Its tokens stay below 2^53, so test
//! larger ones yourself. Linux only.
#![cfg(target_os = "linux")]

mod cases;
mod harness;
mod protocol;
mod site;
mod suite;
mod worker;

pub use self::{
    harness::{Capability, Client, Failure, Harness, Rejection, Storage},
    suite::Suite,
    worker::child_main,
};

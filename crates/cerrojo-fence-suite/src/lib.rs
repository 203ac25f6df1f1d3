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
//! | Case | What happens |
//! |---|---|
//! | A crowd | 16 processes write with fresh and stale tokens. Some are killed, and the storage is restarted. |
//! | A late write | Holder 34 reads, 33 writes late, and 34 writes. The storage is restarted in between. |
//! | A stopped client | A client is frozen between the check and the write, while a newer one comes. |
//! | Rising tokens | Token 10 refuses token 9, also after a restart. |
//! | Readers | Readers refuse older writers, but not each other. |
//! | Another store | A greater token of another store is refused. |
//! | A lost state | No write is lost, and the holder's next access raises the fence again. |
//! | A truncated state | No stale token is admitted. |
//!
//! A fence in the lock's own store has no state, and runs only the first three cases.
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

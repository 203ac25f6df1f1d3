//! The judge finds twelve planted faults.
//!
//! Real lockers run each script twice on a small store in memory, and the real recorder writes the histories. Without the
//! fault all verdicts hold. With it the judge names the broken rule. Time is paused, so a busy machine changes nothing.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod link;
mod scripts;
mod store;
mod world;

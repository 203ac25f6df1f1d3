//! The user's side as a user writes it, on the memory store.
#![cfg(test)]

#[cfg(feature = "blocking")]
mod blocking;
mod fences;
mod lockers;

//! The only reader of randomness.
#![allow(clippy::disallowed_methods)]

use std::time::Duration;

use rand::{Rng, rand_core::UnwrapErr, rngs::SysRng};

/// Sixteen random bytes from the kernel, each time: a generator in this process's memory would give the same ones again in each fork and in each
/// copy of the machine.
pub(crate) fn id() -> [u8; 16] {
    let mut bytes = [0; 16];
    UnwrapErr(SysRng).fill_bytes(&mut bytes);
    bytes
}

/// A random length between half of `base` and all of it.
pub(crate) fn jitter(base: Duration) -> Duration {
    base.mul_f64(rand::random_range(0.5..=1.0))
}

//! Which cryptography is used where the program has made no choice.

#[cfg(feature = "redis")]
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

/// What the program has chosen, or else `ring`. Nothing is set: the choice for the process is the program's, also later.
#[cfg(feature = "redis")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    CryptoProvider::get_default().cloned().unwrap_or_else(|| Arc::new(ring::default_provider()))
}

/// For a driver that takes no other than the process's, and would set one itself: `ring`, unless a choice was made before, which stays.
pub(crate) fn choose() {
    if CryptoProvider::get_default().is_none() {
        // Somebody else was quicker, if this fails.
        drop(ring::default_provider().install_default());
    }
}

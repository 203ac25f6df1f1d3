//! The cryptography provider to use if the program has chosen none.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

/// The program's provider, or else `ring`. Installs nothing, so the program can still choose later.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    CryptoProvider::get_default().cloned().unwrap_or_else(|| Arc::new(ring::default_provider()))
}

/// Installs `ring` unless a provider is installed. For drivers that use only the process's provider.
pub(crate) fn choose() {
    if CryptoProvider::get_default().is_none() {
        // Fails only if another thread was faster.
        drop(ring::default_provider().install_default());
    }
}

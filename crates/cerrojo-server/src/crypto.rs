//! The cryptography of the server's and the proxy's TLS.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

#[expect(
    deprecated,
    reason = "it lacks post-quantum key exchange; see docs/decisions/0001-dependencies.md"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

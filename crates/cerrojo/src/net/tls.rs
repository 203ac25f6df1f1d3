//! TLS for clients: the connector, its cryptography provider, and certificates and keys from PEM files.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    ClientConfig, RootCertStore,
    crypto::CryptoProvider,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
};

use super::url::Tls;

/// A file that is missing or malformed.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {path}: {error}")]
pub(crate) struct Unreadable {
    path: PathBuf,
    #[source]
    error: io::Error,
}

impl Unreadable {
    pub(crate) fn io(path: &Path, error: io::Error) -> Self {
        Self { path: path.to_owned(), error }
    }

    fn new(path: &Path, error: pem::Error) -> Self {
        match error {
            pem::Error::Io(error) => Self::io(path, error),
            error => Self::io(path, io::Error::other(error.to_string())),
        }
    }
}

/// A connector that trusts the authorities of `tls`, shows its certificate if it has one, and offers the protocol `alpn`.
#[cfg(any(feature = "etcd", feature = "http", feature = "object-store", feature = "redis"))]
pub(crate) fn connector<E: From<Unreadable>>(
    tls: &Tls,
    provider: impl Into<Arc<CryptoProvider>>,
    alpn: Option<&str>,
    refused: fn(rustls::Error) -> E,
) -> Result<tokio_rustls::TlsConnector, E> {
    let builder = ClientConfig::builder_with_provider(provider.into());
    let builder = builder.with_safe_default_protocol_versions().map_err(refused)?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted(tls.ca.as_deref())?);
    let builder = builder.with_root_certificates(roots);
    let mut config = match &tls.client {
        Some((cert, key)) => {
            builder.with_client_auth_cert(chain(cert)?, private_key(key)?).map_err(refused)?
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols.extend(alpn.map(Vec::from));
    Ok(Arc::new(config).into())
}

/// The authorities in this file, or else those that the system trusts.
pub(crate) fn trusted(ca: Option<&Path>) -> Result<Vec<CertificateDer<'static>>, Unreadable> {
    match ca {
        Some(path) => chain(path),
        None => Ok(rustls_native_certs::load_native_certs().certs),
    }
}

/// All certificates of a file.
pub(crate) fn chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, Unreadable> {
    let read = |error| Unreadable::new(path, error);
    let found = CertificateDer::pem_file_iter(path).map_err(read)?;
    let found: Vec<_> = found.map(|found| found.map_err(read)).collect::<Result<_, _>>()?;
    match found.is_empty() {
        true => Err(read(pem::Error::Io(io::Error::other("the file contains no certificate")))),
        false => Ok(found),
    }
}

pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Unreadable> {
    PrivateKeyDer::from_pem_file(path).map_err(|error| Unreadable::new(path, error))
}

/// The cryptography of our TLS.
#[expect(
    deprecated,
    reason = "it lacks post-quantum key exchange; see docs/decisions/0001-dependencies.md"
)]
pub(crate) fn ring() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// The program's provider, or else `ring`. Installs nothing, so the program can still choose later.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    CryptoProvider::get_default().cloned().unwrap_or_else(|| Arc::new(ring()))
}

/// Installs `ring` unless a provider is installed. For drivers that use only the process's provider.
pub(crate) fn install_provider() {
    if CryptoProvider::get_default().is_none() {
        // Fails only if another thread was faster.
        drop(ring().install_default());
    }
}

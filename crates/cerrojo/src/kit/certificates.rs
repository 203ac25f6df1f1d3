//! Certificates and keys from files in PEM form.

use std::{
    io,
    path::{Path, PathBuf},
};

use rustls::pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{self, PemObject},
};

/// A file that is missing or malformed.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {path}: {error}")]
pub(crate) struct Unreadable {
    path: PathBuf,
    #[source]
    error: io::Error,
}

impl Unreadable {
    fn new(path: &Path, error: pem::Error) -> Self {
        let error = match error {
            pem::Error::Io(error) => error,
            error => io::Error::other(error.to_string()),
        };
        Self { path: path.to_owned(), error }
    }
}

#[cfg(any(feature = "etcd", feature = "redis"))]
pub(crate) fn roots(ca: Option<&Path>) -> Result<rustls::RootCertStore, Unreadable> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(trusted(ca)?);
    Ok(roots)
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
        true => Err(read(pem::Error::Io(io::Error::other("there is no certificate in it")))),
        false => Ok(found),
    }
}

pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Unreadable> {
    PrivateKeyDer::from_pem_file(path).map_err(|error| Unreadable::new(path, error))
}

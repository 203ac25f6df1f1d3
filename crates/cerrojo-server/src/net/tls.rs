//! The server's TLS settings, from files that may change.

use std::{
    fmt::Display,
    path::{Path, PathBuf},
    sync::Arc,
};

use cerrojo::{Error, Result};
use rustls::{
    RootCertStore, ServerConfig,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
};
use tokio_rustls::TlsAcceptor;

use crate::{
    files::{self, Contents},
    mutex::Mutex,
    settings::{TlsFiles, invalid},
};

#[derive(Debug)]
pub(super) struct Tls {
    files: TlsFiles,
    first: Contents,
    config: Mutex<Arc<ServerConfig>>,
}

impl Tls {
    pub(super) fn load(files: TlsFiles) -> Result<Self> {
        let first = Contents::of(&paths(&files));
        Ok(Self { config: Mutex::new(config(&files)?), files, first })
    }

    pub(super) fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.config.lock()).into()
    }

    pub(super) async fn watch_files(&self) {
        let paths = paths(&self.files);
        let load = || std::future::ready(config(&self.files).map(|new| *self.config.lock() = new));
        files::watch("tls", self.first.clone(), move || Contents::of(&paths), load).await;
    }
}

fn paths(TlsFiles { cert, key, client_ca }: &TlsFiles) -> Vec<PathBuf> {
    [cert, key].into_iter().chain(client_ca).cloned().collect()
}

fn config(TlsFiles { cert, key, client_ca }: &TlsFiles) -> Result<Arc<ServerConfig>> {
    let provider = Arc::new(ring::default_provider());
    let verifier = match client_ca {
        Some(path) => verifier(path, Arc::clone(&provider))?,
        None => WebPkiClientVerifier::no_client_auth(),
    };
    let chain = chain(cert)?;
    let private = PrivateKeyDer::from_pem_slice(files::read_text(key)?.as_bytes());
    let no_key =
        "it has no unencrypted private key in PEM form; name the key's file with --tls-key";
    let private = private.map_err(|_| unusable(key, no_key))?;
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = builder
        .and_then(|it| it.with_client_cert_verifier(verifier).with_single_cert(chain, private));
    let mut config =
        config.map_err(|error| unusable(cert, format!("with the key in {key:?}: {error}")))?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// A certificate is optional: probes have none, and other clients may have a bearer token.
fn verifier(path: &Path, provider: Arc<CryptoProvider>) -> Result<Arc<dyn ClientCertVerifier>> {
    let mut roots = RootCertStore::empty();
    for authority in chain(path)? {
        roots.add(authority).map_err(|error| unusable(path, error))?;
    }
    let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
    builder.allow_unauthenticated().build().map_err(|error| unusable(path, error))
}

fn chain(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let text = files::read_text(path)?;
    match CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(chain) if chain.is_empty() => Err(unusable(path, "it has no certificate in PEM form")),
        chain => chain.map_err(|error| unusable(path, error)),
    }
}

fn unusable(path: &Path, why: impl Display) -> Error {
    invalid(format!("cannot use {}: {why}", path.display()))
}

//! TLS with the meanings of `sslmode` that PostgreSQL's users know.

mod verifier;
mod x509;

use std::{
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
};

use rustls::{
    ClientConfig, InconsistentKeys,
    crypto::{CryptoProvider, ring},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use self::verifier::Verifier;
use super::error::PgError;
use crate::net::tls;

/// How much of TLS is asked for. The names are libpq's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Disable,
    /// Only if the server does not let us in without.
    Allow,
    /// If the server offers it.
    Prefer,
    /// Encrypted, but not verified. With a root certificate the same as verify-ca.
    Require,
    /// Signed by a trusted authority.
    VerifyCa,
    /// And for this very host.
    VerifyFull,
}

impl FromStr for Mode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(match text {
            "disable" => Self::Disable,
            "allow" => Self::Allow,
            "prefer" => Self::Prefer,
            "require" => Self::Require,
            "verify-ca" => Self::VerifyCa,
            "verify-full" => Self::VerifyFull,
            _ => {
                return Err(
                    "`sslmode` must be disable, allow, prefer, require, verify-ca or verify-full"
                        .into(),
                );
            }
        })
    }
}

/// Files in PEM form; without a root those that the system trusts.
#[derive(Clone, Debug)]
pub(crate) struct Tls {
    pub(crate) mode: Mode,
    pub(crate) root: Option<PathBuf>,
    pub(crate) client: Option<(PathBuf, PathBuf)>,
    /// Begun at once, without asking whether the server has it.
    pub(crate) is_direct: bool,
}

impl Tls {
    /// The driver's TLS connector.
    pub(crate) fn connector(&self) -> Result<MakeRustlsConnect, PgError> {
        let provider = Arc::new(ring::default_provider());
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(PgError::Tls)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self.verifier(Arc::clone(&provider))?));
        let mut config = match &self.client {
            None => builder.with_no_client_auth(),
            Some((cert, key)) => {
                builder.with_client_cert_resolver(client_certificate(cert, key, &provider)?)
            }
        };
        if self.is_direct {
            // The server demands it there, so that nobody can lead such a connection to a server of another protocol.
            config.alpn_protocols = vec![b"postgresql".to_vec()];
        }
        Ok(MakeRustlsConnect::new(config))
    }

    fn verifier(&self, provider: Arc<CryptoProvider>) -> Result<Verifier, PgError> {
        let is_certified = match self.mode {
            Mode::VerifyCa | Mode::VerifyFull => true,
            Mode::Require => self.root.is_some(),
            Mode::Disable | Mode::Allow | Mode::Prefer => false,
        };
        match is_certified {
            false => Ok(Verifier::of_anybody(provider)),
            true => {
                let checks_name = self.mode == Mode::VerifyFull;
                Verifier::of_certified(provider, self.root.as_deref(), checks_name)
            }
        }
    }
}

fn client_certificate(
    cert: &Path,
    key: &Path,
    provider: &CryptoProvider,
) -> Result<Arc<SingleCertAndKey>, PgError> {
    let chain = tls::chain(cert)?;
    let key = provider.key_provider.load_private_key(tls::private_key(key)?);
    let certified = CertifiedKey::new(chain, key.map_err(PgError::Tls)?);
    let of_version_1 = certified.cert.first().and_then(x509::key_of_version_1);
    let is_pair = match of_version_1 {
        Some(wanted) if certified.key.public_key().is_none_or(|key| key == wanted) => Ok(()),
        Some(_) => Err(InconsistentKeys::KeyMismatch.into()),
        None => certified.keys_match(),
    };
    match is_pair {
        Ok(()) | Err(rustls::Error::InconsistentKeys(InconsistentKeys::Unknown)) => {
            Ok(Arc::new(certified.into()))
        }
        Err(error) => Err(PgError::Tls(error)),
    }
}

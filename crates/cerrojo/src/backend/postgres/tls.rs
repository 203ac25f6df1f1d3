//! TLS, and the check of the server's certificate, with libpq's meanings of `sslmode`.

mod x509;

use std::{
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
};

use rustls::{
    CertificateError::{BadSignature, NotValidForName, NotValidForNameContext, Other},
    ClientConfig, DigitallySignedStruct,
    Error::InvalidCertificate,
    InconsistentKeys, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{
        CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
        verify_tls13_signature_with_raw_key,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use self::x509::Trust;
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
    /// Signed by a trusted authority, and issued for this host.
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

/// The TLS settings. The files are PEM. Without `root`, the system's authorities are trusted.
#[derive(Clone, Debug)]
pub(crate) struct Tls {
    pub(crate) mode: Mode,
    pub(crate) root: Option<PathBuf>,
    pub(crate) client: Option<(PathBuf, PathBuf)>,
    /// Whether TLS begins at once, without asking whether the server supports it.
    pub(crate) is_direct: bool,
}

impl Tls {
    /// The driver's TLS connector.
    pub(crate) fn connector(&self) -> Result<MakeRustlsConnect, PgError> {
        let provider = Arc::new(tls::ring());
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
            // Direct TLS needs ALPN, so that nobody can redirect the connection to a server of another protocol.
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

/// The errors with which webpki refuses certificates that libpq accepts. Its other errors are final.
const OF_FORM: [&str; 2] = ["CaUsedAsEndEntity", "UnsupportedCertVersion"];

/// Checks what the mode asks for. That the other side has the certificate's key is always checked.
#[derive(Debug)]
struct Verifier {
    authorities: Option<Authorities>,
    provider: Arc<CryptoProvider>,
}

#[derive(Debug)]
struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    /// The certificates in the form that webpki needs.
    anchors: RootCertStore,
    checks_name: bool,
}

impl Verifier {
    /// Accepts any certificate.
    fn of_anybody(provider: Arc<CryptoProvider>) -> Self {
        Self { authorities: None, provider }
    }

    /// Accepts certificates from the authorities in this file, or else from those that the system trusts.
    fn of_certified(
        provider: Arc<CryptoProvider>,
        file: Option<&Path>,
        checks_name: bool,
    ) -> Result<Self, PgError> {
        let certificates = tls::trusted(file)?;
        if certificates.is_empty() {
            return Err(PgError::NoRoots);
        }
        let mut anchors = RootCertStore::empty();
        anchors.add_parsable_certificates(certificates.iter().cloned());
        Ok(Self { authorities: Some(Authorities { certificates, anchors, checks_name }), provider })
    }
}

impl Authorities {
    /// Tries webpki, then libpq's rules. Unlike libpq, webpki trusts each certificate of the file as an issuer, even an
    /// intermediate or expired one.
    fn check(
        &self,
        (algorithms, now): (&WebPkiSupportedAlgorithms, UnixTime),
        certificate: &CertificateDer<'_>,
        shown: &[CertificateDer<'_>],
        host: &ServerName<'_>,
    ) -> Result<(), rustls::Error> {
        let by_webpki = ParsedCertificate::try_from(certificate).and_then(|parsed| {
            let (anchors, all) = (&self.anchors, algorithms.all);
            verify_server_cert_signed_by_trust_anchor(&parsed, anchors, shown, now, all)?;
            if self.checks_name { verify_server_name(&parsed, host) } else { Ok(()) }
        });
        let Err(refused) = by_webpki else { return Ok(()) };
        let trust = Trust::new(&self.certificates, certificate, algorithms.all, now);
        let certified = trust.reaches(certificate, shown);
        match &refused {
            // The name is looked at last.
            InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) => {
                certified.map_err(|_| refused)?;
            }
            InvalidCertificate(Other(why)) if OF_FORM.contains(&why.to_string().as_str()) => {
                certified?;
            }
            _ => return Err(refused),
        }
        if self.checks_name { Ok(x509::check_name(certificate, host)?) } else { Ok(()) }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(authorities) = &self.authorities {
            let by = (&self.provider.signature_verification_algorithms, now);
            authorities.check(by, end_entity, intermediates, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let known = &self.provider.signature_verification_algorithms;
        let Some(key) = x509::key_of_version_1(cert) else {
            return verify_tls12_signature(message, cert, signed, known);
        };
        let mut schemes = known.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let signature = signed.signature();
        match schemes.any(|(_, fitting)| x509::is_signed(&key, fitting, message, signature)) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let known = &self.provider.signature_verification_algorithms;
        match x509::key_of_version_1(cert) {
            Some(key) => verify_tls13_signature_with_raw_key(message, &key, signed, known),
            None => verify_tls13_signature(message, cert, signed, known),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

//! Verifies a server's certificate, as far as `sslmode` asks.

use std::{path::Path, sync::Arc};

use rustls::{
    CertificateError::{BadSignature, NotValidForName, NotValidForNameContext, Other},
    DigitallySignedStruct,
    Error::InvalidCertificate,
    RootCertStore, SignatureScheme,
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
};

use super::x509::{self, Trust};
use crate::{backend::postgres::error::PgError, net::tls};

/// The errors with which webpki refuses certificates that libpq accepts. Its other errors are final.
const OF_FORM: [&str; 2] = ["CaUsedAsEndEntity", "UnsupportedCertVersion"];

/// Checks what the mode asks for. That the other side has the certificate's key is always checked.
#[derive(Debug)]
pub(crate) struct Verifier {
    authorities: Option<Authorities>,
    provider: Arc<CryptoProvider>,
}

#[derive(Debug)]
struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    /// The same as webpki has them.
    anchors: RootCertStore,
    checks_name: bool,
}

impl Verifier {
    /// Accepts any certificate.
    pub(crate) fn of_anybody(provider: Arc<CryptoProvider>) -> Self {
        Self { authorities: None, provider }
    }

    /// Accepts certificates from the authorities in this file, or else from those that the system trusts.
    pub(crate) fn of_certified(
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

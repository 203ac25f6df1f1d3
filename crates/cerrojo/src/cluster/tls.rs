//! TLS as a kubeconfig sets it up: which server is trusted, and which certificate is shown to it.

use std::{path::PathBuf, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use rustls::{
    CertificateError::{Other, UnknownIssuer},
    ClientConfig, DigitallySignedStruct,
    Error::InvalidCertificate,
    RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::document::{Fields, read_file};
use crate::net::{tls, url::Parsed};

/// Certificates or a key.
pub(super) struct Pem {
    /// The field, for messages.
    origin: String,
    content: Content,
}

enum Content {
    File(PathBuf),
    Bytes(Vec<u8>),
}

impl Pem {
    /// The file in the field `name`, or the base64 in `name-data`.
    pub(super) fn in_field(fields: &Fields, name: &str) -> Parsed<Option<Self>> {
        let data = format!("{name}-data");
        match (fields.path(name)?, fields.text(&data)?) {
            (None, None) => Ok(None),
            (Some(path), None) => {
                Ok(Some(Self { origin: fields.field(name), content: Content::File(path) }))
            }
            (None, Some(text)) => {
                let origin = fields.field(&data);
                match BASE64_STANDARD.decode(text.split_whitespace().collect::<String>()) {
                    Ok(bytes) => Ok(Some(Self::of(origin, bytes))),
                    Err(_) => Err(format!("{origin} is not base64: encode the whole PEM file")),
                }
            }
            (Some(_), Some(_)) => {
                Err(format!("{} has both `{name}` and `{data}`: remove one", fields.place))
            }
        }
    }

    pub(super) fn of(origin: String, bytes: Vec<u8>) -> Self {
        Self { origin, content: Content::Bytes(bytes) }
    }

    pub(super) fn read(&self) -> Parsed<Vec<u8>> {
        let bytes = match &self.content {
            Content::Bytes(bytes) => bytes.clone(),
            Content::File(path) => read_file(path, &self.origin)?,
        };
        Ok(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).to_vec())
    }

    fn certificates(&self) -> Parsed<Vec<CertificateDer<'static>>> {
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&self.read()?).collect();
        let found = found.ok().filter(|found| !found.is_empty());
        found.ok_or_else(|| format!("{} must have a certificate in PEM form", self.origin))
    }
}

/// A client's certificate with its key.
pub(super) fn certified_key(certificate: &Pem, key: &Pem) -> Parsed<Arc<CertifiedKey>> {
    let chain = certificate.certificates()?;
    let private = PrivateKeyDer::from_pem_slice(&key.read()?).ok();
    let signer = private.and_then(|it| ring::sign::any_supported_type(&it).ok());
    let signer = signer.ok_or_else(|| {
        format!(
            "{} must have a key in PEM form without a password: RSA of 2048 to 4096 bits, \
             P-256, P-384 or Ed25519",
            key.origin
        )
    })?;
    // rustls's own comparison refuses certificates of X.509 version 1, which `openssl x509 -req` makes.
    let is_pair = signer.public_key().zip(chain.first()).is_none_or(|(public, certificate)| {
        certificate.windows(public.len()).any(|part| *part == *public)
    });
    match is_pair {
        true => Ok(Arc::new(CertifiedKey::new(chain, signer))),
        false => Err(format!("{} is not the key of {}", key.origin, certificate.origin)),
    }
}

/// How the server's certificate is checked.
pub(super) struct Trust {
    /// `None`: those that the system trusts.
    pub(super) authorities: Option<Pem>,
    pub(super) is_insecure: bool,
    /// The name in the certificate, if it is not the host's.
    pub(super) name: Option<String>,
}

impl Trust {
    pub(super) fn of(cluster: &Fields) -> Parsed<Self> {
        let authorities = Pem::in_field(cluster, "certificate-authority")?;
        let is_insecure = cluster.flag("insecure-skip-tls-verify")?;
        if is_insecure && authorities.is_some() {
            return Err(format!(
                "{} has both a certificate authority and `insecure-skip-tls-verify`: remove one",
                cluster.place
            ));
        }
        let name = cluster.text("tls-server-name")?;
        if name.is_some_and(|name| ServerName::try_from(name).is_err()) {
            let field = cluster.field("tls-server-name");
            return Err(format!("{field} must be the name of a host, without a port"));
        }
        Ok(Self { authorities, is_insecure, name: name.map(str::to_owned) })
    }

    /// Reads the authorities anew, since a cluster may replace them.
    pub(super) fn config(&self, client: Option<Arc<CertifiedKey>>) -> Parsed<ClientConfig> {
        let provider = Arc::new(tls::ring());
        let trusted = match &self.authorities {
            _ if self.is_insecure => None,
            Some(authorities) => Some(authorities.certificates()?),
            None => Some(rustls_native_certs::load_native_certs().certs),
        };
        let verifier = Verifier { trusted, algorithms: provider.signature_verification_algorithms };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        Ok(match client {
            Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
            None => builder.with_no_client_auth(),
        })
    }
}

/// Checks as rustls does. Like Go, it also accepts a server whose own certificate is among the trusted ones.
#[derive(Debug)]
struct Verifier {
    /// `None`: any certificate is accepted.
    trusted: Option<Vec<CertificateDer<'static>>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(trusted) = &self.trusted else { return Ok(ServerCertVerified::assertion()) };
        let (parsed, all) = (ParsedCertificate::try_from(certificate)?, self.algorithms.all);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let is_trusted = trusted.contains(certificate);
        match verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, all) {
            // The dates are checked before these two errors can arise.
            Err(InvalidCertificate(UnknownIssuer)) if is_trusted => {}
            Err(InvalidCertificate(Other(why)))
                if is_trusted && why.to_string() == "CaUsedAsEndEntity" => {}
            checked => checked?,
        }
        verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cluster::document::tests::fields;

    /// For `api.example`, self-signed and marked as an authority, as `openssl req -x509` makes it.
    const OWN: &str = "-----BEGIN CERTIFICATE-----
MIIBijCCATGgAwIBAgIUHy6R1+b0YNkzIQqlWDCfs9jeRicwCgYIKoZIzj0EAwIw
DjEMMAoGA1UEAwwDYXBpMCAXDTI3MDEwNTE2MDMxNVoYDzIxMjYxMjEyMTYwMzE1
WjAOMQwwCgYDVQQDDANhcGkwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAQxssh/
DeWoT+JDXK0HBlJNAVwIKUvtEF3dlke1FA+1qdGazM0sS8CJLHn/EqrxLji0/PrI
VXbCmU/gM9bBoif4o2swaTAdBgNVHQ4EFgQUgz9seWZ6mbOglnPdrhvkaGasofIw
HwYDVR0jBBgwFoAUgz9seWZ6mbOglnPdrhvkaGasofIwDwYDVR0TAQH/BAUwAwEB
/zAWBgNVHREEDzANggthcGkuZXhhbXBsZTAKBggqhkjOPQQDAgNHADBEAiBSGKv6
SovA4ukkio9RW7+2a8VqAnuT+oc5fOTutTRxrwIgBz/CcspDyijLvXZO8xerflql
dVK91hRfS5nUH5CnPjM=
-----END CERTIFICATE-----";
    /// The same with another key.
    const STRANGER: &str = "-----BEGIN CERTIFICATE-----
MIIBizCCATGgAwIBAgIUYwN/ZqRVA8JoJobKS73m8Jv2RwgwCgYIKoZIzj0EAwIw
DjEMMAoGA1UEAwwDYXBpMCAXDTI3MDEwNTE2MDMxNVoYDzIxMjYxMjEyMTYwMzE1
WjAOMQwwCgYDVQQDDANhcGkwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAATmvDmm
/EMEaQZSgiIj93dREWnb8b4Bh+TC7wP8jVD2oIaAkeNAl8V7nnNhY6vX+srdAN7n
m+5H0sg18mUBCqXfo2swaTAdBgNVHQ4EFgQUjYKaa/q8AR3Ce5zXq7YSDC5xBY8w
HwYDVR0jBBgwFoAUjYKaa/q8AR3Ce5zXq7YSDC5xBY8wDwYDVR0TAQH/BAUwAwEB
/zAWBgNVHREEDzANggthcGkuZXhhbXBsZTAKBggqhkjOPQQDAgNIADBFAiEAmKzY
iqlfoeE7QwCfsFZNCXHuv8K/ssNP8SYxuYPCaUECIGiQS/3/BMR8ZVcEiFU/oMxU
hJUhAuS1sakDSQwC9uvv
-----END CERTIFICATE-----";

    #[test]
    fn a_trusted_certificate_of_the_server_itself_still_needs_its_name_and_dates() {
        let read = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let (in_2065, in_2160) = (3_000_000_000, 6_000_000_000);
        for (trusted, name, at_secs, is_good) in [
            (OWN, "api.example", in_2065, true),
            (OWN, "other.example", in_2065, false),
            (OWN, "api.example", in_2160, false),
            (STRANGER, "api.example", in_2065, false),
        ] {
            let algorithms = tls::ring().signature_verification_algorithms;
            let verifier = Verifier { trusted: Some(vec![read(trusted)]), algorithms };
            let now = UnixTime::since_unix_epoch(Duration::from_secs(at_secs));
            let name = ServerName::try_from(name).unwrap();
            let checked = verifier.verify_server_cert(&read(OWN), &[], &name, &[], now);
            assert_eq!(checked.is_ok(), is_good, "{name:?} {at_secs}: {checked:?}");
        }
    }

    #[test]
    fn authorities_may_be_wrapped_and_come_from_windows() {
        let data = BASE64_STANDARD.encode(format!("\u{feff}{}", OWN.replace('\n', "\r\n")));
        let (start, end) = data.split_at(76);
        let cluster = fields(&format!("certificate-authority-data: |\n  {start}\n  {end}\n"));
        assert!(Trust::of(&cluster).unwrap().config(None).is_ok());
    }

    #[test]
    fn wrong_settings_name_their_field() {
        let pasted = format!("certificate-authority: {}", "hush".repeat(60));
        for (cluster, wanted) in [
            ("certificate-authority-data: hush!", "is not base64"),
            ("certificate-authority-data: hush", "in PEM form"),
            ("certificate-authority: missing", "missing, which is `certificate-authority`"),
            (&pasted, "cannot read the file"),
            ("{certificate-authority: a, certificate-authority-data: hush}", "has both"),
            ("{certificate-authority: a, insecure-skip-tls-verify: yes}", "has both"),
            ("tls-server-name: api:443", "without a port"),
        ] {
            let error = Trust::of(&fields(cluster)).and_then(|it| it.config(None)).unwrap_err();
            assert!(error.contains(wanted) && !error.contains("hush"), "{error}");
        }
    }
}

//! Certificates as PostgreSQL's own manual makes them: of X.509 version 1, or an authority's in the place of a server's, and with the host's name
//! nowhere but in the common name. OpenSSL takes them, and so libpq; webpki does not.
//!
//! There are no other exceptions to webpki's rules. An authority must be marked as one, and an unknown restriction is a
//! reason to refuse.

use rustls::{
    CertificateError::{
        self, ExpiredContext, NotValidForNameContext, NotValidYetContext, UnknownIssuer,
    },
    Error::InvalidCertificate,
    client::verify_server_name,
    pki_types::{
        CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
        UnixTime,
    },
    server::ParsedCertificate,
};
use x509_cert::{
    Version,
    certificate::{CertificateInner, Raw},
    der::{
        AnyRef, Decode, Encode,
        oid::{
            AssociatedOid, ObjectIdentifier,
            db::{rfc4519::COMMON_NAME, rfc5280::ID_KP_SERVER_AUTH},
        },
    },
    ext::pkix::{
        BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints, SubjectAltName,
        name::GeneralName,
    },
    spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned},
};

/// A signature is checked against the certificate's encoding, so nothing in it may be normalised.
type Certificate = CertificateInner<Raw>;

/// The longest way from a server's certificate to one that is trusted.
const MAX_STEPS: u8 = 6;

/// The critical extensions that are read here. Any other critical extension must be refused.
const KNOWN: [ObjectIdentifier; 4] =
    [BasicConstraints::OID, KeyUsage::OID, ExtendedKeyUsage::OID, SubjectAltName::OID];

pub(crate) type Algorithms = [&'static dyn SignatureVerificationAlgorithm];

/// The key of a certificate of version 1, out of which rustls reads none.
pub(crate) fn key_of_version_1(
    certificate: &CertificateDer<'_>,
) -> Option<SubjectPublicKeyInfoDer<'static>> {
    let certificate =
        read(certificate).filter(|read| read.tbs_certificate().version() == Version::V1);
    Some(certificate?.tbs_certificate().subject_public_key_info().to_der().ok()?.into())
}

/// Whether that is the signature of the key's owner under the message.
pub(crate) fn is_signed(
    key: &SubjectPublicKeyInfoDer<'_>,
    algorithms: &Algorithms,
    message: &[u8],
    signature: &[u8],
) -> bool {
    SubjectPublicKeyInfoOwned::from_der(key)
        .is_ok_and(|key| verifies(&key, algorithms.iter(), message, signature))
}

fn verifies<'a>(
    key: &SubjectPublicKeyInfoOwned,
    mut algorithms: impl Iterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let (Some(kind), Some(bits)) = (contents(&key.algorithm), key.subject_public_key.as_bytes())
    else {
        return false;
    };
    algorithms.any(|algorithm| {
        *algorithm.public_key_alg_id() == *kind
            && algorithm.verify_signature(bits, message, signature).is_ok()
    })
}

/// The form in which rustls names algorithms.
fn contents(algorithm: &AlgorithmIdentifierOwned) -> Option<Vec<u8>> {
    let der = algorithm.to_der().ok()?;
    AnyRef::from_der(&der).ok().map(|any| any.value().to_vec())
}

fn read(certificate: &CertificateDer<'_>) -> Option<Certificate> {
    Certificate::from_der(certificate).ok()
}

/// The trusted certificates, and the time of the check.
pub(crate) struct Trust<'a> {
    /// Where a chain of certificates may end.
    pub(crate) roots: Vec<CertificateDer<'a>>,
    /// Intermediate certificates, beside those that the server sends.
    pub(crate) others: Vec<CertificateDer<'a>>,
    pub(crate) algorithms: &'a Algorithms,
    pub(crate) now: UnixTime,
}

impl<'a> Trust<'a> {
    /// For a server that shows this certificate.
    pub(crate) fn new(
        trusted: &[CertificateDer<'a>],
        certificate: &CertificateDer<'_>,
        algorithms: &'a Algorithms,
        now: UnixTime,
    ) -> Self {
        let (roots, others) =
            trusted.iter().cloned().partition(|it| is_root(it, it == certificate, now));
        Self { roots, others, algorithms, now }
    }

    /// Whether the certificate is a root, or certified by one: directly, or over others that came with it.
    pub(crate) fn reaches(
        &self,
        certificate: &CertificateDer<'_>,
        shown: &[CertificateDer<'_>],
    ) -> Result<(), CertificateError> {
        let roots: Vec<_> = self.roots.iter().filter_map(read).collect();
        let others: Vec<_> = self.others.iter().chain(shown).filter_map(read).collect();
        let mut here = read(certificate).ok_or(UnknownIssuer)?;
        for below in 0..MAX_STEPS {
            self.check(&here)?;
            if roots.contains(&here) {
                return Ok(());
            }
            // A root of version 1 cannot say that it is an authority.
            let by_root =
                roots.iter().filter(|root| root.tbs_certificate().version() == Version::V1);
            let by_authority =
                roots.iter().chain(&others).filter(|other| is_authority(other, below));
            let mut issuers = by_root.chain(by_authority);
            here = issuers.find(|it| self.has_signed(it, &here)).ok_or(UnknownIssuer)?.clone();
        }
        Err(UnknownIssuer)
    }

    /// Checks that the certificate is valid now, is meant for servers, and has no restriction that this code does not know.
    fn check(&self, certificate: &Certificate) -> Result<(), CertificateError> {
        check_time(certificate, self.now)?;
        let certificate = certificate.tbs_certificate();
        let mut extensions = certificate.extensions().into_iter().flatten();
        let is_understood = extensions.all(|extension| {
            extension.extn_id != NameConstraints::OID
                && (!extension.critical || KNOWN.contains(&extension.extn_id))
        });
        let is_for_servers = match certificate.get_extension::<ExtendedKeyUsage>() {
            Ok(usage) => usage.is_none_or(|(_, usage)| usage.0.contains(&ID_KP_SERVER_AUTH)),
            Err(_) => false,
        };
        if is_understood && is_for_servers { Ok(()) } else { Err(UnknownIssuer) }
    }

    fn has_signed(&self, issuer: &Certificate, certificate: &Certificate) -> bool {
        let (issuer, signed) = (issuer.tbs_certificate(), certificate.tbs_certificate());
        let (Some(algorithm), Ok(message), Some(signature)) = (
            contents(certificate.signature_algorithm()),
            signed.to_der(),
            certificate.signature().as_bytes(),
        ) else {
            return false;
        };
        let algorithms =
            self.algorithms.iter().filter(|known| *known.signature_alg_id() == *algorithm);
        issuer.subject() == signed.issuer()
            && signed.signature() == certificate.signature_algorithm()
            && verifies(issuer.subject_public_key_info(), algorithms, &message, signature)
    }
}

/// Whether a chain may end with this certificate. As in OpenSSL, it must be its own issuer and be valid now. If it is marked as
/// not being a CA, it certifies only itself.
fn is_root(certificate: &CertificateDer<'_>, is_shown: bool, now: UnixTime) -> bool {
    // webpki judges a certificate that cannot be read here.
    read(certificate).is_none_or(|certificate| {
        let is_in_force = check_time(&certificate, now).is_ok();
        let certificate = certificate.tbs_certificate();
        let constraints = certificate.get_extension::<BasicConstraints>();
        let is_for_itself = matches!(constraints, Ok(Some((_, constraints))) if !constraints.ca);
        is_in_force && certificate.subject() == certificate.issuer() && (is_shown || !is_for_itself)
    })
}

fn check_time(certificate: &Certificate, time: UnixTime) -> Result<(), CertificateError> {
    let validity = certificate.tbs_certificate().validity();
    let [not_before, not_after] = [validity.not_before, validity.not_after]
        .map(|time| UnixTime::since_unix_epoch(time.to_unix_duration()));
    if time < not_before {
        return Err(NotValidYetContext { time, not_before });
    }
    if time > not_after {
        return Err(ExpiredContext { time, not_after });
    }
    Ok(())
}

/// Whether the certificate may certify others, with `below` authorities below it.
fn is_authority(certificate: &Certificate, below: u8) -> bool {
    let certificate = certificate.tbs_certificate();
    let may_sign = match certificate.get_extension::<KeyUsage>() {
        Ok(usage) => usage.is_none_or(|(_, usage)| usage.key_cert_sign()),
        Err(_) => false,
    };
    let is_authority = match certificate.get_extension::<BasicConstraints>() {
        Ok(Some((_, it))) => it.ca && it.path_len_constraint.is_none_or(|limit| below <= limit),
        _ => false,
    };
    may_sign && is_authority
}

/// Whether the certificate is for this host. As in libpq, the common name counts if there is no other name of the host's kind.
pub(crate) fn check_name(
    certificate: &CertificateDer<'_>,
    host: &ServerName<'_>,
) -> Result<(), CertificateError> {
    let by_names = ParsedCertificate::try_from(certificate)
        .and_then(|certificate| verify_server_name(&certificate, host));
    match (by_names, common_name(certificate, host)) {
        (Ok(()), _) => Ok(()),
        (_, Some(name)) if fits(&name, host) => Ok(()),
        (Err(InvalidCertificate(refused)), None) => Err(refused),
        (_, name) => Err(NotValidForNameContext {
            expected: host.to_owned(),
            presented: name.into_iter().collect(),
        }),
    }
}

fn common_name(certificate: &CertificateDer<'_>, host: &ServerName<'_>) -> Option<String> {
    let certificate = read(certificate)?;
    let certificate = certificate.tbs_certificate();
    let names = certificate.get_extension::<SubjectAltName>().ok()?;
    let is_same_kind = |name: &GeneralName| match host {
        ServerName::IpAddress(_) => matches!(name, GeneralName::IpAddress(_)),
        _ => matches!(name, GeneralName::DnsName(_)),
    };
    if names.is_some_and(|(_, names)| names.0.iter().any(is_same_kind)) {
        return None;
    }
    let mut parts = certificate.subject().iter();
    let name = parts.find(|part| part.oid == COMMON_NAME)?;
    String::from_utf8(name.value.value().to_vec()).ok()
}

/// A star stands for the first label of a host's name, and for nothing else.
fn fits(name: &str, host: &ServerName<'_>) -> bool {
    let wanted = host.to_str();
    let by_star = || {
        let (ServerName::DnsName(_), Some(domain)) = (host, name.strip_prefix("*.")) else {
            return false;
        };
        wanted.split_once('.').is_some_and(|(_, behind)| behind.eq_ignore_ascii_case(domain))
    };
    name.eq_ignore_ascii_case(&wanted) || by_star()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::pki_types::pem::PemObject;

    use super::*;

    /// Of version 1, for `localhost`, certified by [`ROOT`], until 2081.
    const SERVER: &str = "-----BEGIN CERTIFICATE-----
MIIBHjCBxAIUNUB6EVMe0wtwOCKdGIGL7hrQu+owCgYIKoZIzj0EAwIwDTELMAkG
A1UEAwwCY2EwIBcNMjYxMjIyMTQzOTI1WhgPMjA4MTA5MjQxNDM5MjVaMBQxEjAQ
BgNVBAMMCWxvY2FsaG9zdDBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABGqDe5iF
T1cSt3j/3lGt7gmcSckBb2KY6tW7kkQ/MoMCewWnzYThbJgFkW2t3aADeLYZrhfv
rjPWkVoBjcb9QkcwCgYIKoZIzj0EAwIDSQAwRgIhAMXnDFaKjzxmT9K88lvTeS1B
Q463I6QuLC44TlbiI8HWAiEAr+iR8dERHVuKL5ONCgC7N/ajSkSrKPamb13AOFJb
La4=
-----END CERTIFICATE-----";
    const ROOT: &str = "-----BEGIN CERTIFICATE-----
MIIBTzCB9qADAgECAhQdPSOUiB4XOGSAcZ/YbBQOLL9elzAKBggqhkjOPQQDAjAN
MQswCQYDVQQDDAJjYTAgFw0yNjEyMjIxNDM5MjVaGA8yMTI2MTEyODE0MzkyNVow
DTELMAkGA1UEAwwCY2EwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAARfZtg/fBJu
dAnXzJ2iKAyKR1qGmuabn3O9ecFXaqHFCNT2pah+x8kQDAb/BbZdkWrKpYGA+vvZ
ljY2kmhgVIdrozIwMDAPBgNVHRMBAf8EBTADAQH/MB0GA1UdDgQWBBQfXadpZ7on
HMyxNcuxUExiyKea2jAKBggqhkjOPQQDAgNIADBFAiEAgk+cf8b2159tcna9FjTG
ZZOKITNP0y3l32IFF6W/qesCIBwkDnIN25Ndkptafq0mSDHMQLqK6gXKVmZOUZDA
WUCH
-----END CERTIFICATE-----";
    /// The authority of [`ROOT`], restricted to the hosts of a domain.
    const RESTRICTED: &str = "-----BEGIN CERTIFICATE-----
MIIBbDCCARKgAwIBAgIUU5aqjLXYDahfvhhx+05ARU1zLqQwCgYIKoZIzj0EAwIw
DTELMAkGA1UEAwwCY2EwIBcNMjYxMjIyMTQzOTI1WhgPMjEyNjExMjgxNDM5MjVa
MA0xCzAJBgNVBAMMAmNhMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEX2bYP3wS
bnQJ18ydoigMikdahprmm59zvXnBV2qhxQjU9qWofsfJEAwG/wW2XZFqyqWBgPr7
2ZY2NpJoYFSHa6NOMEwwDwYDVR0TAQH/BAUwAwEB/zAaBgNVHR4EEzARoA8wDYIL
ZXhhbXBsZS5vcmcwHQYDVR0OBBYEFB9dp2lnuicczLE1y7FQTGLIp5raMAoGCCqG
SM49BAMCA0gAMEUCIGA9o7P/J3N2Mwium3vwqj+WIMWCLZbjsu+3WTeTH21eAiEA
v7XZcPRT6DNytIXomYtaoY3XaOEph9DEW9/ppDfdMLY=
-----END CERTIFICATE-----";
    /// An authority of the same name with another key.
    const STRANGER: &str = "-----BEGIN CERTIFICATE-----
MIIBTjCB9qADAgECAhQeE3TaM3VeIeaGxJjWLbhgOXHGHTAKBggqhkjOPQQDAjAN
MQswCQYDVQQDDAJjYTAgFw0yNjEyMjIxNDM5MjVaGA8yMTI2MTEyODE0MzkyNVow
DTELMAkGA1UEAwwCY2EwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAARh29owQmoR
hX4EqkdrjRuHUiMzecMcRsxbkw7cHuYRe4fc3LqUXU7h/vmgJJqYdlX68qiS1gWy
Z7DGoUQ4LUlPozIwMDAPBgNVHRMBAf8EBTADAQH/MB0GA1UdDgQWBBTX8znr3fh5
qZopcmWrLQhqQP+HcjAKBggqhkjOPQQDAgNHADBEAiAQsOTdVULWjM5Um2H7rpcP
CbqJuxkNXeUiXLqLVD3lfQIgF2AoUvN+gyY9pSfxGaajhdKNTzTKucCfXTbyDIn2
zcw=
-----END CERTIFICATE-----";
    /// Self-signed, and as no authority.
    const PINNED: &str = "-----BEGIN CERTIFICATE-----
MIIBRDCB66ADAgECAgECMAoGCCqGSM49BAMCMBQxEjAQBgNVBAMMCWxvY2FsaG9z
dDAgFw0yMDAxMDEwMDAwMDBaGA8yMTIwMDEwMTAwMDAwMFowFDESMBAGA1UEAwwJ
bG9jYWxob3N0MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAElmiTanA/JEFd+ZrE
lA9atxUaux54bwZOBg/Hjc90CCoEH5XtIe6qhZ4zIPiZjsnboTYThiHWQ9wN1Hf6
cdNHW6MsMCowCQYDVR0TBAIwADAdBgNVHQ4EFgQUQZ3yrtdp8+ni9xZrboIkVfHC
KOIwCgYIKoZIzj0EAwIDSAAwRQIhANPAMVhXj+H6SbE36YkngteRak9XMIblmYhg
tjzsgGicAiBW5JqD4/mED3EM1Ht/o8ovAZImv6lNDiDCZKELiuHciw==
-----END CERTIFICATE-----";

    #[test]
    fn a_certificate_of_version_1_needs_an_authority_without_restrictions() {
        let read = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let [in_2026, in_2027, in_2082] = [1_790_000_000, 1_800_000_000, 3_540_000_000];
        for (trusted, at_s, wanted) in [
            (ROOT, in_2027, "good"),
            (ROOT, in_2026, "not valid yet"),
            (ROOT, in_2082, "expired"),
            // It does not certify itself.
            (SERVER, in_2027, "UnknownIssuer"),
            (RESTRICTED, in_2027, "UnknownIssuer"),
            (STRANGER, in_2027, "UnknownIssuer"),
        ] {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(at_s));
            let (server, provider) = (read(SERVER), crate::net::tls::ring());
            let algorithms = provider.signature_verification_algorithms.all;
            let trust = Trust::new(&[read(trusted)], &server, algorithms, now);
            // Sending an authority's certificate proves nothing.
            for shown in [[].as_slice(), &[read(ROOT)]] {
                let reached = trust.reaches(&server, shown);
                let said = reached.map_or_else(|why| why.to_string(), |()| "good".to_owned());
                assert!(said.contains(wanted), "{trusted} {at_s}: {said}");
            }
        }
    }

    #[test]
    fn only_an_authority_certifies_others() {
        let pinned = CertificateDer::from_pem_slice(PINNED.as_bytes()).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
        assert!(is_root(&pinned, true, now));
        assert!(!is_root(&pinned, false, now));
    }

    #[test]
    fn common_names_fit_as_libpq_has_it() {
        for (name, host, wanted) in [
            ("db.example.org", "db.example.org", true),
            ("DB.example.org", "db.Example.org", true),
            ("*.example.org", "db.example.org", true),
            ("*.example.org", "a.db.example.org", false),
            ("*.example.org", "example.org", false),
            ("db*.example.org", "db1.example.org", false),
            ("*", "localhost", false),
            ("127.0.0.1", "127.0.0.1", true),
            ("*.0.0.1", "127.0.0.1", false),
            ("db.example.org\0.evil.org", "db.example.org", false),
        ] {
            let host = ServerName::try_from(host).unwrap();
            assert_eq!(fits(name, &host), wanted, "{name} {host:?}");
        }
    }
}

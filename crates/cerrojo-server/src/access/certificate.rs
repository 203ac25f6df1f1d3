//! The names in a client's certificate.

use x509_cert::{
    Certificate,
    der::{Decode, oid::db::rfc4519::CN},
    ext::pkix::{SubjectAltName, name::GeneralName},
};

/// Its DNS names and URIs, and then its common names. TLS has verified the certificate.
pub(crate) fn names(der: &[u8]) -> Vec<String> {
    let Ok(Certificate { tbs_certificate: signed, .. }) = Certificate::from_der(der) else {
        return Vec::new();
    };
    let alternatives = signed.get::<SubjectAltName>().ok().flatten();
    let alternatives = alternatives.into_iter().flat_map(|(_, names)| names.0);
    let alternatives = alternatives.filter_map(|name| match name {
        GeneralName::DnsName(name) | GeneralName::UniformResourceIdentifier(name) => {
            Some(name.to_string())
        }
        _ => None,
    });
    let subject = signed.subject.0.iter().flat_map(|part| part.0.iter());
    let common = subject.filter(|part| part.oid == CN);
    let common = common.filter_map(|part| String::from_utf8(part.value.value().to_vec()).ok());
    alternatives.chain(common).collect()
}

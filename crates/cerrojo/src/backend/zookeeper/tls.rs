//! The driver's TLS options.

use std::{fs, path::Path};

use base64::{Engine, engine::general_purpose::STANDARD};
use rustls::pki_types::ServerName;
use zookeeper_client::TlsOptions;

use super::error::{CallError, ZkError};
use crate::net::{tls::Unreadable, url::Tls};

/// The files are read once.
pub(super) fn options(tls: &Tls, servers: &str) -> Result<TlsOptions, ZkError> {
    crate::net::tls::install_provider();
    check(servers)?;
    let trusted = tls.ca.as_deref().map_or_else(|| Ok(of_the_system()), text)?;
    let options = TlsOptions::new().with_pem_ca(&trusted).map_err(ZkError::Tls)?;
    match &tls.client {
        Some((certificate, key)) => {
            options.with_pem_identity(&text(certificate)?, &text(key)?).map_err(ZkError::Tls)
        }
        None => Ok(options),
    }
}

/// The driver panics at a name that no certificate can have.
fn check(servers: &str) -> Result<(), ZkError> {
    let hosts = servers.split(',').filter_map(|server| Some(server.rsplit_once(':')?.0));
    let mut hosts = hosts.map(|host| host.trim_matches(['[', ']']));
    let wrong = |host| CallError::Config(format!("`{host}` is not a valid host name for TLS"));
    match hosts.find(|host| ServerName::try_from(*host).is_err()) {
        Some(host) => Err(wrong(host).into()),
        None => Ok(()),
    }
}

fn text(path: &Path) -> Result<String, ZkError> {
    fs::read_to_string(path).map_err(|error| Unreadable::io(path, error).into())
}

/// The certificates that the system trusts, in the only form that the driver reads.
fn of_the_system() -> String {
    let certificates = rustls_native_certs::load_native_certs().certs;
    let bodies = certificates.iter().map(|certificate| STANDARD.encode(certificate));
    let in_lines =
        |body| format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
    bodies.map(in_lines).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_without_a_possible_certificate_is_refused() {
        assert!(check("a.b:1,[::1]:2,127.0.0.1:3").is_ok());
        for host in ["a..b", "[fe80::1%eth0]", "-"] {
            let error = check(&format!("a:1,{host}:2")).unwrap_err();
            assert!(error.to_string().contains(host.trim_matches(['[', ']'])), "{error}");
        }
    }

    #[test]
    fn the_driver_reads_what_the_system_trusts() {
        let trusted = of_the_system();
        assert_eq!(trusted.is_empty(), TlsOptions::new().with_pem_ca(&trusted).is_err());
    }
}

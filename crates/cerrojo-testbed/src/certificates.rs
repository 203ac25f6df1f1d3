//! A throw-away certificate authority.

mod manual;

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, date_time_ymd,
};
use tempfile::TempDir;

use crate::sweeper::temporary_folder;

pub use manual::Recipe;

/// An authority of its own, and what it signed: a certificate for a server named `localhost` or 127.0.0.1, and
/// one for a client. PEM files in a temporary folder that goes with the last copy of this.
#[derive(Clone, Debug)]
pub struct Certificates {
    folder: Arc<TempDir>,
}

impl Certificates {
    /// Makes all of them anew.
    ///
    /// # Errors
    ///
    /// When a file cannot be written.
    pub fn new() -> io::Result<Self> {
        let folder = temporary_folder("testbed-certificates-")?;
        let authority = authority().map_err(io::Error::other)?;
        let made = Self { folder: Arc::new(folder) };
        fs::write(made.authority(), authority.pem())?;
        let (expired, subordinate) = certified_again(&authority).map_err(io::Error::other)?;
        fs::write(made.expired_authority(), expired)?;
        fs::write(made.subordinate_authority(), subordinate)?;
        let names = ["localhost".to_owned(), "127.0.0.1".to_owned()];
        made.sign(&authority, "server", &names)?;
        made.sign(&authority, "client", &[])?;
        Ok(made)
    }

    /// Makes them by the recipes of PostgreSQL's manual, with the program `openssl`: of X.509 version 1 or as an authority's, and with the host `localhost` in
    /// no place but the common name.
    ///
    /// # Errors
    ///
    /// When `openssl` is missing or fails.
    pub fn by_manual(recipe: Recipe) -> io::Result<Self> {
        let folder = temporary_folder("testbed-certificates-")?;
        let made = Self { folder: Arc::new(folder) };
        manual::make(made.folder.path(), recipe)?;
        Ok(made)
    }

    /// The authority's certificate: what both sides trust.
    #[must_use]
    pub fn authority(&self) -> PathBuf {
        self.path("authority.pem")
    }

    /// The authority's certificate before this one, for the same key: it has expired. Of those that [`Certificates::new`] makes.
    #[must_use]
    pub fn expired_authority(&self) -> PathBuf {
        self.path("expired.pem")
    }

    /// The authority's certificate from another authority, for the same key. Of those that [`Certificates::new`] makes.
    #[must_use]
    pub fn subordinate_authority(&self) -> PathBuf {
        self.path("subordinate.pem")
    }

    /// The server's certificate.
    #[must_use]
    pub fn server(&self) -> PathBuf {
        self.path("server.pem")
    }

    /// The server's key.
    #[must_use]
    pub fn server_key(&self) -> PathBuf {
        self.path("server.key")
    }

    /// The client's certificate.
    #[must_use]
    pub fn client(&self) -> PathBuf {
        self.path("client.pem")
    }

    /// The client's key.
    #[must_use]
    pub fn client_key(&self) -> PathBuf {
        self.path("client.key")
    }

    fn sign(&self, by: &Authority, name: &str, names: &[String]) -> io::Result<()> {
        let (certificate, key) = signed(by, name, names).map_err(io::Error::other)?;
        fs::write(self.path(format!("{name}.pem")), certificate)?;
        fs::write(self.path(format!("{name}.key")), key)
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.folder.path().join(name)
    }
}

type Authority = CertifiedIssuer<'static, KeyPair>;

const AUTHORITY: &str = "testbed authority";

fn authority() -> Result<Authority, rcgen::Error> {
    CertifiedIssuer::self_signed(authority_params(AUTHORITY)?, KeyPair::generate()?)
}

fn authority_params(name: &str) -> Result<CertificateParams, rcgen::Error> {
    let mut wanted = params(name, &[])?;
    wanted.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    wanted.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(wanted)
}

/// Other certificates for its key: one that ended long ago, and one from another authority.
fn certified_again(authority: &Authority) -> Result<(String, String), rcgen::Error> {
    let above = authority_params("testbed authority of authorities")?;
    let above = CertifiedIssuer::self_signed(above, KeyPair::generate()?)?;
    let mut wanted = authority_params(AUTHORITY)?;
    let subordinate = wanted.signed_by(authority.key(), &above)?;
    wanted.not_after = date_time_ymd(2000, 1, 1);
    Ok((wanted.self_signed(authority.key())?.pem(), subordinate.pem()))
}

/// Certificate and key. Good for both sides of a connection, since a replica shows its server's.
fn signed(by: &Authority, name: &str, names: &[String]) -> Result<(String, String), rcgen::Error> {
    let mut wanted = params(name, names)?;
    wanted.use_authority_key_identifier_extension = true;
    wanted.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    wanted.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate()?;
    Ok((wanted.signed_by(&key, by)?.pem(), key.serialize_pem()))
}

fn params(name: &str, names: &[String]) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

//! Throw-away certificates, made by `rcgen` or by the `openssl` commands of "Secure TCP/IP Connections with SSL" in the manual
//! of PostgreSQL.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, date_time_ymd,
};
use tempfile::TempDir;

use crate::sweeper::temporary_folder;

/// A private authority, and two certificates that it signed: one for a server named `localhost` or 127.0.0.1, and one for a
/// client. They are PEM files in a temporary folder, which is removed with the last clone.
#[derive(Clone, Debug)]
pub struct Certificates {
    folder: Arc<TempDir>,
}

impl Certificates {
    /// Makes a new authority and its certificates.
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

    /// Makes the certificates with `openssl`, by the recipes of PostgreSQL's manual. They have X.509 version 1 or are marked as
    /// an authority's, and they name the host `localhost` only in the common name.
    ///
    /// # Errors
    ///
    /// When `openssl` is missing or fails.
    pub fn by_manual(recipe: Recipe) -> io::Result<Self> {
        let folder = temporary_folder("testbed-certificates-")?;
        let made = Self { folder: Arc::new(folder) };
        follow_recipe(made.folder.path(), recipe)?;
        Ok(made)
    }

    /// The authority's certificate: what both sides trust.
    #[must_use]
    pub fn authority(&self) -> PathBuf {
        self.path("authority.pem")
    }

    /// An expired certificate for the authority's key. Only [`Certificates::new`] makes it.
    #[must_use]
    pub fn expired_authority(&self) -> PathBuf {
        self.path("expired.pem")
    }

    /// A certificate for the authority's key, signed by another authority. Only [`Certificates::new`] makes it.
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
        let (certificate, key) =
            params(name, names).and_then(|wanted| signed(by, wanted)).map_err(io::Error::other)?;
        fs::write(self.path(format!("{name}.pem")), certificate)?;
        fs::write(self.path(format!("{name}.key")), key)
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.folder.path().join(name)
    }
}

pub(crate) type Authority = CertifiedIssuer<'static, KeyPair>;

const AUTHORITY: &str = "testbed authority";

pub(crate) fn authority() -> Result<Authority, rcgen::Error> {
    CertifiedIssuer::self_signed(authority_params(AUTHORITY)?, KeyPair::generate()?)
}

fn authority_params(name: &str) -> Result<CertificateParams, rcgen::Error> {
    let mut wanted = params(name, &[])?;
    wanted.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    wanted.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(wanted)
}

/// Two more certificates for the authority's key: one that expired long ago, and one from another authority.
fn certified_again(authority: &Authority) -> Result<(String, String), rcgen::Error> {
    let above = authority_params("testbed authority of authorities")?;
    let above = CertifiedIssuer::self_signed(above, KeyPair::generate()?)?;
    let mut wanted = authority_params(AUTHORITY)?;
    let subordinate = wanted.signed_by(authority.key(), &above)?;
    wanted.not_after = date_time_ymd(2000, 1, 1);
    Ok((wanted.self_signed(authority.key())?.pem(), subordinate.pem()))
}

/// A certificate and its key. It is good for both sides of a connection, since a replica presents its server certificate as a
/// client.
pub(crate) fn signed(
    by: &Authority,
    mut wanted: CertificateParams,
) -> Result<(String, String), rcgen::Error> {
    wanted.use_authority_key_identifier_extension = true;
    wanted.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    wanted.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate()?;
    Ok((wanted.signed_by(&key, by)?.pem(), key.serialize_pem()))
}

pub(crate) fn params(name: &str, names: &[String]) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

/// The issuer of the server's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipe {
    /// The server itself: its certificate is the one to trust.
    SelfSigned,
    /// An authority.
    Authority,
    /// An intermediate authority, whose certificate the server presents too.
    Intermediate,
    /// An intermediate whose certificate is not marked as an authority's. This recipe is not from the manual.
    Impostor,
}

/// A copy of the section `v3_ca` of `openssl`'s configuration, whose path differs from system to system.
const EXTENSIONS: &str = "[v3_ca]\nsubjectKeyIdentifier=hash\nauthorityKeyIdentifier=keyid:always,issuer\nbasicConstraints=critical,CA:true\n";

const BY_ITSELF: &str = "req -new -x509 -days 365 -nodes -out server.pem -keyout server.key -subj /CN=localhost -config request.cnf -extensions v3_ca";

fn follow_recipe(folder: &Path, recipe: Recipe) -> io::Result<()> {
    fs::write(folder.join("v3_ca.cnf"), EXTENSIONS)?;
    let request = format!("[req]\ndistinguished_name=name\n[name]\n{EXTENSIONS}");
    fs::write(folder.join("request.cnf"), request)?;
    match recipe {
        Recipe::SelfSigned => {
            openssl(folder, BY_ITSELF)?;
            fs::copy(folder.join("server.pem"), folder.join("authority.pem"))?;
            fs::copy(folder.join("server.key"), folder.join("authority.key"))?;
        }
        Recipe::Authority => {
            openssl_authority(folder, "authority", "-signkey authority.key")?;
            certify(folder, "server", "localhost", "authority")?;
        }
        Recipe::Intermediate | Recipe::Impostor => {
            openssl_authority(folder, "authority", "-signkey authority.key")?;
            let by = "-CA authority.pem -CAkey authority.key -CAcreateserial";
            match recipe {
                Recipe::Impostor => certify(folder, "between", "between", "authority")?,
                _ => openssl_authority(folder, "between", by)?,
            }
            certify(folder, "server", "localhost", "between")?;
            let shown = fs::read_to_string(folder.join("server.pem"))?
                + &fs::read_to_string(folder.join("between.pem"))?;
            fs::write(folder.join("server.pem"), shown)?;
        }
    }
    certify(folder, "client", "client", "authority")?;
    // Clients of libpq take no key that others may read.
    fs::set_permissions(folder.join("client.key"), PermissionsExt::from_mode(0o600))
}

fn openssl_authority(folder: &Path, name: &str, by: &str) -> io::Result<()> {
    request(folder, name, name)?;
    openssl(
        folder,
        &format!(
            "x509 -req -in {name}.csr -days 3650 -extfile v3_ca.cnf -extensions v3_ca {by} -out {name}.pem"
        ),
    )
}

fn certify(folder: &Path, name: &str, common_name: &str, by: &str) -> io::Result<()> {
    request(folder, name, common_name)?;
    openssl(
        folder,
        &format!(
            "x509 -req -in {name}.csr -days 365 -CA {by}.pem -CAkey {by}.key -CAcreateserial -out {name}.pem"
        ),
    )
}

fn request(folder: &Path, name: &str, common_name: &str) -> io::Result<()> {
    openssl(
        folder,
        &format!(
            "req -new -nodes -out {name}.csr -keyout {name}.key -subj /CN={common_name} -config request.cnf"
        ),
    )
}

fn openssl(folder: &Path, arguments: &str) -> io::Result<()> {
    let output =
        Command::new("openssl").current_dir(folder).args(arguments.split_whitespace()).output()?;
    match output.status.success() {
        true => Ok(()),
        false => {
            let said = String::from_utf8_lossy(&output.stderr);
            Err(io::Error::other(format!("openssl {arguments}: {said}")))
        }
    }
}

/// The cryptography of the product's TLS, for the tests' own clients and servers.
#[expect(
    deprecated,
    reason = "it lacks post-quantum key exchange; see docs/decisions/0001-dependencies.md"
)]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

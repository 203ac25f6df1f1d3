//! What the chapter "Secure TCP/IP Connections with SSL" of PostgreSQL's manual has its readers type.

use std::{fs, io, os::unix::fs::PermissionsExt, path::Path, process::Command};

/// The issuer of the server's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipe {
    /// The server itself: its certificate is the one to trust.
    SelfSigned,
    /// An authority.
    Authority,
    /// Another authority between the two, whose certificate the server shows.
    Intermediate,
    /// Not from the manual: the one between the two was certified by the authority, but not as another.
    Impostor,
}

/// The section of that name in the configuration of `openssl`, whose place differs from system to system.
const EXTENSIONS: &str = "[v3_ca]\nsubjectKeyIdentifier=hash\nauthorityKeyIdentifier=keyid:always,issuer\nbasicConstraints=critical,CA:true\n";

const BY_ITSELF: &str = "req -new -x509 -days 365 -nodes -out server.pem -keyout server.key -subj /CN=localhost -config request.cnf -extensions v3_ca";

pub(super) fn make(folder: &Path, recipe: Recipe) -> io::Result<()> {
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
            authority(folder, "authority", "-signkey authority.key")?;
            certify(folder, "server", "localhost", "authority")?;
        }
        Recipe::Intermediate | Recipe::Impostor => {
            authority(folder, "authority", "-signkey authority.key")?;
            let by = "-CA authority.pem -CAkey authority.key -CAcreateserial";
            match recipe {
                Recipe::Impostor => certify(folder, "between", "between", "authority")?,
                _ => authority(folder, "between", by)?,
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

fn authority(folder: &Path, name: &str, by: &str) -> io::Result<()> {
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

//! Who a client is to the cluster: tokens, certificates and kubeconfigs.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use data_encoding::{BASE64, HEXLOWER};
use rcgen::{DnType, KeyPair};
use ring::rand::{SystemRandom, generate};

use crate::certificates::{self, Authority};

/// The user of a [kubeconfig](crate::KubeCluster::kubeconfig).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KubeUser<'a> {
    /// The user `admin`, who may do everything, and whom priority and fairness never holds back.
    Admin,
    /// Whoever has this bearer token.
    Token(&'a str),
    /// A user with this name and at most two groups, who shows a client certificate.
    Certificate(&'a str, &'a [&'a str]),
}

/// The secrets by which the API server knows its users.
#[derive(Debug)]
pub(super) struct Users {
    pub(super) admin_token: String,
    /// Not the authority of the server's certificate, so that a client that confuses the two fails.
    authority: Authority,
}

impl Users {
    /// Makes new secrets, and writes the files that the API server's flags name.
    pub(super) fn new(folder: &Path) -> io::Result<Self> {
        let random = generate(&SystemRandom::new()).map_err(|_| io::Error::other("no randomness"));
        let random: [u8; 16] = random?.expose();
        let admin_token = HEXLOWER.encode(&random);
        fs::write(folder.join("tokens.csv"), format!("{admin_token},admin,1,system:masters\n"))?;
        let authority = certificates::authority().map_err(io::Error::other)?;
        fs::write(folder.join("clients.pem"), authority.pem())?;
        let accounts = KeyPair::generate().map_err(io::Error::other)?;
        fs::write(folder.join("accounts.key"), accounts.serialize_pem())?;
        fs::write(folder.join("accounts.pub"), accounts.public_key_pem())?;
        Ok(Self { admin_token, authority })
    }

    pub(super) fn certificate(&self, name: &str, groups: &[&str]) -> io::Result<(String, String)> {
        // A group is an organization. rcgen keeps one value for each type, and has two ways to name this type.
        let types = [DnType::OrganizationName, DnType::CustomDnType(vec![2, 5, 4, 10])];
        if groups.len() > types.len() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "more than two groups"));
        }
        let mut wanted = certificates::params(name, &[]).map_err(io::Error::other)?;
        for (kind, group) in types.into_iter().zip(groups) {
            wanted.distinguished_name.push(kind, *group);
        }
        certificates::signed(&self.authority, wanted).map_err(io::Error::other)
    }

    /// The text of a kubeconfig that needs no other file, laid out as kubectl writes it.
    pub(super) fn kubeconfig(
        &self,
        user: KubeUser<'_>,
        (port, authority): (u16, &Path),
        namespace: &str,
    ) -> io::Result<String> {
        let credential = match user {
            KubeUser::Admin => format!("token: {:?}", self.admin_token),
            KubeUser::Token(token) => format!("token: {token:?}"),
            KubeUser::Certificate(name, groups) => {
                let pems: [String; 2] = self.certificate(name, groups)?.into();
                let [certificate, key] = pems.map(|pem| BASE64.encode(pem.as_bytes()));
                format!("client-certificate-data: {certificate}\n    client-key-data: {key}")
            }
        };
        let authority = BASE64.encode(&fs::read(authority)?);
        Ok(format!(
            "\
apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: {authority}
    server: https://127.0.0.1:{port}
  name: testbed
contexts:
- context:
    cluster: testbed
    namespace: {namespace:?}
    user: testbed
  name: testbed
current-context: testbed
kind: Config
users:
- name: testbed
  user:
    {credential}
"
        ))
    }
}

/// Writes a file with a new name, which lasts as long as its folder.
pub(super) fn new_file(folder: &Path, prefix: &str, text: &str) -> io::Result<PathBuf> {
    let (mut file, path) = tempfile::Builder::new().prefix(prefix).tempfile_in(folder)?.keep()?;
    file.write_all(text.as_bytes()).map(|()| path)
}

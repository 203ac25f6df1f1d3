//! A member's data folder, made from a snapshot.

use std::{fs, io, path::PathBuf, process::Command};

use super::{ctl, server::EtcdServer};
use crate::{backup::Backup, need::find};

/// The flags of a member that its restored data must agree with.
const IDENTITY: [&str; 3] = ["--name=", "--initial-cluster=", "--initial-advertise-peer-urls="];

/// Replaces the data of a member that does not run.
pub(super) fn restore(node: &EtcdServer, backup: &Backup) -> io::Result<()> {
    let data = node.folder().join("data");
    if data.exists() {
        fs::remove_dir_all(&data)?;
    }
    let mut command = match etcdutl() {
        Some(program) => Command::new(program),
        None => node.etcdctl_command(&[])?,
    };
    command.args(["snapshot", "restore"]).arg(backup.data()).arg("--data-dir").arg(data);
    let is_identity = |flag: &&String| IDENTITY.iter().any(|name| flag.starts_with(name));
    ctl::run(command.args(node.arguments().iter().filter(is_identity))).map(drop)
}

/// It came with 3.5, and from 3.6 on `etcdctl` restores no more. Only the one beside `etcd` is surely of its version.
fn etcdutl() -> Option<PathBuf> {
    Some(find("etcd")?.with_file_name("etcdutl")).filter(|program| program.is_file())
}

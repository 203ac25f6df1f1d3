//! What a program sees of its cluster from inside a pod.

use std::{
    ffi::OsStr,
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

use crate::{need::find, sweeper::temporary_folder};

/// The tmpfs comes first, so that the folders are not made in the machine's own `/var/run`. `command -p` needs no `PATH`.
const ENTER: &str = r#"
place=/var/run/secrets/kubernetes.io/serviceaccount
command -p mount --no-mtab --types tmpfs tmpfs /var/run
command -p mkdir --parents $place
command -p mount --no-mtab --bind "$0" $place
exec "$@"
"#;

/// The files of a service account as kubelet lays them out, removed when dropped.
///
/// `token`, `ca.crt` and `namespace` are links into `..data`, which is a link to the folder of the current version.
#[derive(Debug)]
pub struct KubePod {
    folder: TempDir,
    port: u16,
    authority: Vec<u8>,
    namespace: String,
}

impl KubePod {
    pub(super) fn new(
        port: u16,
        authority: &Path,
        namespace: &str,
        token: &str,
    ) -> io::Result<Self> {
        let (folder, authority) = (temporary_folder("testbed-pod-")?, fs::read(authority)?);
        let pod = Self { folder, port, authority, namespace: namespace.to_owned() };
        pod.rotate(token)?;
        for name in ["token", "ca.crt", "namespace"] {
            symlink(Path::new("..data").join(name), pod.path(name))?;
        }
        Ok(pod)
    }

    /// The folder with the files, as it is seen from outside the pod.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Replaces the token as kubelet does: it writes a new version, turns `..data` to it in one step, and removes the old one.
    ///
    /// # Errors
    ///
    /// When a file cannot be written.
    pub fn rotate(&self, token: &str) -> io::Result<()> {
        let new = tempfile::Builder::new().prefix("..version").tempdir_in(self.folder())?.keep();
        fs::write(new.join("token"), token)?;
        fs::write(new.join("ca.crt"), &self.authority)?;
        fs::write(new.join("namespace"), &self.namespace)?;
        let old = fs::read_link(self.path("..data"));
        symlink(new.file_name().unwrap_or_default(), self.path("..data_tmp"))?;
        fs::rename(self.path("..data_tmp"), self.path("..data"))?;
        old.map_or(Ok(()), |old| fs::remove_dir_all(self.path(old)))
    }

    /// A command that runs `program` as in the pod, where it finds no kubeconfig. Further arguments go to the program, and the
    /// child's process id is the program's. It needs [namespaces](crate::need_namespaces).
    ///
    /// For a [`Proxy`](crate::Proxy) in between, set `KUBERNETES_SERVICE_PORT` again.
    #[must_use]
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(find("unshare").unwrap_or_else(|| "unshare".into()));
        command.args(["--map-root-user", "--mount", "/bin/sh", "-ec", ENTER]);
        command.arg(self.folder()).arg(program);
        command.env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
        command.env("KUBERNETES_SERVICE_PORT", self.port.to_string());
        // What the program writes into this home goes to the tmpfs.
        command.env_remove("KUBECONFIG").env("HOME", "/var/run/home");
        command
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.folder().join(name)
    }
}

//! A real client-go that competes for a Lease: the leader election of `kube-scheduler`.

use std::{fs, io, path::Path, process::Command, time::Duration};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{daemon::Daemon, need::KUBE_SCHEDULER, process::Process, sweeper::temporary_folder};

/// A `kube-scheduler` that listens on no port, killed when dropped. It ends by itself when it loses its Lease.
#[derive(Debug)]
pub struct KubeScheduler {
    /// Declared before the folder, so that the process is killed before its folder is removed.
    daemon: Daemon,
    folder: TempDir,
}

impl KubeScheduler {
    /// A builder for a candidate for this Lease. Its user needs only `get`, `create` and `update` on Leases.
    #[must_use]
    pub fn builder(kubeconfig: &Path, namespace: &str, lease: &str) -> KubeSchedulerBuilder {
        KubeSchedulerBuilder {
            kubeconfig: kubeconfig.display().to_string(),
            lease: [namespace, lease].map(ToOwned::to_owned),
            pace: [15, 10, 2].map(Duration::from_secs),
        }
    }

    /// The process id, unless it was stopped or killed.
    #[must_use]
    pub fn id(&self) -> Option<u32> {
        self.daemon.id()
    }

    /// All that it has logged so far.
    ///
    /// # Errors
    ///
    /// When the log cannot be read.
    pub fn log(&self) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.folder.path().join("log"))?).into_owned())
    }

    /// Whether it has ever acquired the Lease.
    ///
    /// # Errors
    ///
    /// When the log cannot be read.
    pub fn has_led(&self) -> io::Result<bool> {
        Ok(self.log()?.contains(LEADS))
    }

    /// Waits until it has acquired the Lease, and notices that within about 5 ms.
    ///
    /// # Errors
    ///
    /// When it ends, or does not lead within a minute; the error shows its log.
    pub fn await_lead(&self) -> io::Result<()> {
        self.await_line(LEADS)
    }

    /// Ends it with SIGTERM, and waits until it has ended. A leader releases its Lease first.
    ///
    /// # Errors
    ///
    /// When it does not end.
    pub fn stop(&self) -> io::Result<()> {
        self.daemon.end(Process::terminate)
    }

    /// Kills it with SIGKILL.
    ///
    /// # Errors
    ///
    /// When it does not end.
    pub fn kill(&self) -> io::Result<()> {
        self.daemon.kill()
    }

    fn await_line(&self, line: &str) -> io::Result<()> {
        self.daemon.await_answer(line, || Ok(self.log()?.contains(line))).map_err(|error| {
            io::Error::new(error.kind(), format!("{error}\n{}", self.log().unwrap_or_default()))
        })
    }
}

/// What client-go logs.
const COMPETES: &str = "attempting to acquire leader lease";
const LEADS: &str = "successfully acquired lease";

/// The options of a scheduler that is not started yet. The builder can be used more than once.
#[derive(Clone, Debug)]
pub struct KubeSchedulerBuilder {
    kubeconfig: String,
    lease: [String; 2],
    pace: [Duration; 3],
}

impl KubeSchedulerBuilder {
    /// Sets client-go's three times, whose defaults are 15 s, 10 s and 2 s. The lease counts in whole seconds, and must be longer
    /// than the deadline. That must be longer than 1.2 retry periods.
    #[must_use]
    pub fn pace(self, lease: Duration, renew_deadline: Duration, retry_period: Duration) -> Self {
        Self { pace: [lease, renew_deadline, retry_period], ..self }
    }

    /// Starts a scheduler, and waits until it competes for the Lease.
    ///
    /// # Errors
    ///
    /// When the program is missing, or ends; the error shows its log.
    pub fn start(&self) -> io::Result<KubeScheduler> {
        let folder = temporary_folder("testbed-kube-scheduler-")?;
        fs::write(folder.path().join("config"), self.config().to_string())?;
        let mut command = Command::new(KUBE_SCHEDULER);
        command.env_clear().args(["--config=config", "--secure-port=0"]);
        command.stderr(fs::File::create(folder.path().join("log"))?).current_dir(folder.path());
        let scheduler = KubeScheduler { daemon: Daemon::default(), folder };
        scheduler.daemon.spawn(&mut command)?;
        scheduler.await_line(COMPETES).map(|()| scheduler)
    }

    fn config(&self) -> Value {
        let [namespace, name] = &self.lease;
        let [lease, deadline, retry] = self.pace.map(|time| format!("{}ms", time.as_millis()));
        json!({
            "apiVersion": "kubescheduler.config.k8s.io/v1",
            "kind": "KubeSchedulerConfiguration",
            "clientConnection": { "kubeconfig": self.kubeconfig },
            // Otherwise it would list the whole cluster before it competes, and would need the rights for that.
            "delayCacheUntilActive": true,
            "leaderElection": {
                "leaderElect": true,
                "resourceNamespace": namespace,
                "resourceName": name,
                "leaseDuration": lease,
                "renewDeadline": deadline,
                "retryPeriod": retry,
            },
        })
    }
}

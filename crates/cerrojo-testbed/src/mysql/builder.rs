//! The options of a server.

use super::flavour::{Flavour, path_option};
use crate::certificates::Certificates;

/// The options of a server that is not started yet. The builder can be used more than once.
#[derive(Clone, Debug)]
pub struct MySqlBuilder {
    pub(super) flavour: Flavour,
    pub(super) options: Vec<String>,
    /// Keeps the certificate files for as long as the server may be restarted.
    pub(super) certificates: Option<Certificates>,
    pub(super) has_clock_skew: bool,
    pub(super) has_power_loss: bool,
}

impl MySqlBuilder {
    pub(super) fn of(flavour: Flavour) -> Self {
        let (options, certificates) = (Vec::new(), None);
        Self { flavour, options, certificates, has_clock_skew: false, has_power_loss: false }
    }

    /// Adds an option of the server, such as `--max-connections=10`. If one is set twice, the later value wins. An option that
    /// only one flavour knows can begin with `--loose-`.
    #[must_use]
    pub fn option(mut self, option: &str) -> Self {
        self.options.push(option.to_owned());
        self
    }

    /// Speaks TLS on its port, and nothing else there; asks clients for no certificate, unless their account requires one.
    #[must_use]
    pub fn tls(mut self, certificates: &Certificates) -> Self {
        self.certificates = Some(certificates.clone());
        self.option(&path_option("ssl-ca", &certificates.authority()))
            .option(&path_option("ssl-cert", &certificates.server()))
            .option(&path_option("ssl-key", &certificates.server_key()))
            .option("--require-secure-transport=ON")
    }

    /// Lets the test set the server's wall clock with [`set_clock_nanos`](crate::MySqlServer::set_clock_nanos).
    #[must_use]
    pub fn clock_skew(mut self) -> Self {
        self.has_clock_skew = true;
        self
    }

    /// Lets the test cut the power with [`lose_power`](crate::MySqlServer::lose_power).
    #[must_use]
    pub fn power_loss(mut self) -> Self {
        self.has_power_loss = true;
        self
    }

    /// Writes a binary log with GTIDs and syncs it at each commit, so that the server can have a
    /// [replica](crate::MySqlServer::replica).
    #[must_use]
    pub fn binary_log(self) -> Self {
        let logging = self.option("--log-bin=binlog").option("--sync-binlog=1");
        match logging.flavour {
            Flavour::MariaDb => logging.option("--log-slave-updates=ON"),
            Flavour::Oracle => {
                logging.option("--gtid-mode=ON").option("--enforce-gtid-consistency=ON")
            }
        }
    }
}

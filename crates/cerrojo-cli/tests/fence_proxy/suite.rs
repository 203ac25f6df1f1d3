//! A service that knows no token, behind two proxies with one folder.

use std::process::ExitCode;

use cerrojo_fence_suite::{Capability, Failure, Harness, Storage};
use cerrojo_testbed::{Port, Process};
use cerrojo_tests::{
    child,
    fenced_value::{self, ValueClient, cut_states_short, lose_states},
    runtime,
};
use tempfile::TempDir;

use crate::site::{fence, start};

#[derive(Clone)]
pub(crate) struct BehindProxy;

pub(crate) struct Service {
    processes: Vec<Process>,
    own_port: Port,
    proxies: [Port; 2],
    folder: TempDir,
}

impl Harness for BehindProxy {
    type Storage = Service;
    type Client = ValueClient;

    fn name(&self) -> String {
        "proxy".to_owned()
    }

    fn capabilities(&self) -> &[Capability] {
        &[Capability::Tokens, Capability::StateAsBytes]
    }

    fn fresh(&self) -> Result<Service, Failure> {
        let (own_port, proxies) = (Port::reserve()?, [Port::reserve()?, Port::reserve()?]);
        let mut service =
            Service { processes: Vec::new(), own_port, proxies, folder: tempfile::tempdir()? };
        service.start().map(|()| service)
    }

    async fn open(&self, addresses: &str) -> Result<ValueClient, Failure> {
        Ok(ValueClient::of(addresses))
    }
}

impl Service {
    fn start(&mut self) -> Result<(), Failure> {
        let (folder, address) = (self.folder.path(), self.own_port.address());
        let service = child::opened(&["service", &address, folder.to_str().unwrap()]);
        self.processes.push(service.map_err(|why| format!("{why:?}"))?);
        for port in &self.proxies {
            let options =
                ["--state", ".", "--listen", &port.address(), "--to", &format!("http://{address}")];
            self.processes.push(start(fence(folder).arg("proxy").args(options))?.0);
        }
        Ok(())
    }
}

impl Storage for Service {
    fn address(&self) -> String {
        self.proxies.each_ref().map(Port::address).join(",")
    }

    /// Kills the service and the proxies, and does what an operator would.
    fn restart(&mut self) -> Result<(), Failure> {
        self.processes.clear();
        let reopened =
            fence(self.folder.path()).args(["reopen", "--all", "--state", "."]).output()?;
        assert!(reopened.status.success(), "{reopened:?}");
        self.start()
    }

    fn lose_state(&mut self) -> Result<(), Failure> {
        lose_states(self.folder.path())
    }

    fn cut_state_short(&mut self) -> Result<(), Failure> {
        cut_states_short(self.folder.path())
    }
}

pub(crate) fn child_main() -> Option<ExitCode> {
    cerrojo_fence_suite::child_main(&BehindProxy).or_else(|| {
        child::child_main(|_, address, folder| {
            runtime()
                .block_on(fenced_value::serve(address, fenced_value::service(folder[0].as_ref())));
            Ok(())
        })
    })
}

//! Two processes of a service behind the HTTP layer, with one state.

use std::{path::Path, process::ExitCode};

use cerrojo::fence::{
    http::{FenceLayer, FolderTurns, RedisTurns, TableTurns, Turns},
    postgres::FenceTable,
};
use cerrojo_fence_suite::{Capability, Failure, Storage};
use cerrojo_testbed::{Port, Process};
use cerrojo_tests::{
    child,
    fenced_value::{self, PATH, ValueClient},
    runtime,
};
use tempfile::TempDir;
use tokio_postgres::NoTls;

use super::{
    files::Folder,
    keys::Key,
    set_up::{ALL, SetUp, TOKENS},
    tables::Database,
};
use crate::servers::redis_client;

const SERVICE: &str = "values";

pub(super) const ON_FOLDER: SetUp<Service, ValueClient> =
    set_up("layer+folder", ALL, || Service::on("folder", Box::new(Folder::new()?)));
pub(super) const ON_REDIS: SetUp<Service, ValueClient> = set_up("layer+redis", ALL, || {
    Service::on("redis", Box::new(Key::on_one_server(&RedisTurns::new((), SERVICE).key(PATH))?))
});
pub(super) const ON_POSTGRES: SetUp<Service, ValueClient> =
    set_up("layer+postgres", TOKENS, || {
        let database = Database::with("")?;
        runtime().block_on(in_table(&database.address()).init(&[]))?;
        Service::on("postgres", Box::new(database))
    });

const fn set_up(
    name: &'static str,
    can: &'static [Capability],
    fresh: fn() -> Result<Service, Failure>,
) -> SetUp<Service, ValueClient> {
    SetUp { name, can, fresh, open: |addresses| Box::pin(async { Ok(ValueClient::of(addresses)) }) }
}

pub(super) struct Service {
    instances: Vec<Process>,
    ports: [Port; 2],
    kind: &'static str,
    state: Box<dyn Storage>,
    data: TempDir,
}

impl Service {
    fn on(kind: &'static str, state: Box<dyn Storage>) -> Result<Self, Failure> {
        let (ports, data) = ([Port::reserve()?, Port::reserve()?], tempfile::tempdir()?);
        let mut service = Self { instances: Vec::new(), ports, kind, state, data };
        service.start().map(|()| service)
    }

    fn start(&mut self) -> Result<(), Failure> {
        let (state, data) = (self.state.address(), self.data.path().display().to_string());
        for port in &self.ports {
            let instance = child::opened(&[self.kind, &state, &port.address(), &data]);
            self.instances.push(instance.map_err(|why| format!("{why:?}"))?);
        }
        Ok(())
    }
}

impl Storage for Service {
    fn address(&self) -> String {
        self.ports.each_ref().map(Port::address).join(",")
    }

    /// The processes are dead, so no request can land any more.
    fn restart(&mut self) -> Result<(), Failure> {
        self.instances.clear();
        self.state.restart()?;
        runtime().block_on(async {
            match (self.kind, &self.state.address()) {
                ("folder", address) => in_folder(address).await.reopen(PATH).await,
                ("redis", address) => in_redis(address).await.reopen(PATH).await,
                (_, address) => in_table(address).reopen(PATH).await,
            }
        })?;
        self.start()
    }

    fn lose_state(&mut self) -> Result<(), Failure> {
        self.state.lose_state()
    }

    fn cut_state_short(&mut self) -> Result<(), Failure> {
        self.state.cut_state_short()
    }
}

pub(super) fn child_main() -> Option<ExitCode> {
    child::child_main(|kind, state, more| {
        runtime().block_on(async {
            let fence = match kind {
                "folder" => FenceLayer::new(in_folder(state).await),
                "redis" => FenceLayer::new(in_redis(state).await),
                _ => FenceLayer::new(in_table(state)),
            };
            fenced_value::serve(more[0], fenced_value::service(more[1].as_ref()).layer(fence))
                .await;
            Ok(())
        })
    })
}

async fn in_folder(file: &str) -> FolderTurns {
    FolderTurns::open(Path::new(file).parent().unwrap()).await.unwrap()
}

async fn in_redis(address: &str) -> impl Turns {
    RedisTurns::new(redis_client(address).await.unwrap(), SERVICE)
}

fn in_table(url: &str) -> TableTurns {
    TableTurns::new(FenceTable::default(), url.parse().unwrap(), NoTls)
}

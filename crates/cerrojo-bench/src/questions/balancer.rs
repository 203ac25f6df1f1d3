//! What the clients of two lock servers notice when one server fails. Each holder has one lock and must keep it. After the fault,
//! new clients connect and take a free lock, and their delay is measured.

use std::{path::Path, process::Command, time::Duration};

use cerrojo::{AnyLocker, Instant, LeaseState, Options, clock};
use cerrojo_testbed::{Direction, Nginx, Proxy};
use futures_util::future::try_join_all;

use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question, length},
    server::Server,
    store::{self, Store},
};

const HOLDERS: usize = 100;
const NEWCOMERS: u32 = 100;
/// Longer than the default TTL.
const LENGTH_MS: u64 = 40_000;

#[derive(Clone, Copy)]
enum Fault {
    Frozen,
    Killed,
    /// The server is cut off from the store.
    CutOff,
}

const CASES: [(&str, bool, Fault); 6] = [
    ("both named, one frozen", false, Fault::Frozen),
    ("both named, one killed", false, Fault::Killed),
    ("both named, one cut off", false, Fault::CutOff),
    ("nginx, one frozen", true, Fault::Frozen),
    ("nginx, one killed", true, Fault::Killed),
    ("nginx, one cut off", true, Fault::CutOff),
];

/// Two servers, and nginx with its defaults in front of them.
pub(super) struct Balanced {
    pub(super) nginx: Nginx,
    servers: [Server; 2],
}

impl Balanced {
    /// Each server gets one of the URLs, which name the same store.
    pub(super) fn start(program: &Path, [first, second]: [&str; 2], logs: &Path) -> Result<Self> {
        let start = |url, log| Server::start(program, url, &logs.join(log));
        let servers = [start(first, "first.log")?, start(second, "second.log")?];
        let addresses = servers.each_ref().map(|server| server.address.to_string());
        let nginx = Nginx::before(&addresses.each_ref().map(String::as_str))?;
        Ok(Self { nginx, servers })
    }
}

pub(super) fn question(args: &Args) -> Result<Question> {
    let asks = "100 holders with the default TTL and 100 newcomers, while one of two servers on PostgreSQL fails";
    let mut question = Question::new(args, "balancer", asks)?;
    let (program, length) = (args.cerrojo()?, length(args, LENGTH_MS));
    for (name, has_nginx, fault) in CASES {
        let (program, logs) = (program.clone(), question.folder.path().to_owned());
        question.add(name, move || measure((&program, &logs), (has_nginx, fault), length));
    }
    Ok(question)
}

fn measure(
    (program, logs): (&Path, &Path),
    (has_nginx, fault): (bool, Fault),
    length: Duration,
) -> Result<Measurement> {
    let postgres = Store::Postgres.start(logs)?;
    let to_store = Proxy::start(*postgres.ports().first().ok_or("no port")?)?;
    let site =
        Balanced::start(program, [&postgres.url_at(&[to_store.port()]), &postgres.url()], logs)?;
    let [first, second] = &site.servers;
    let named = format!("http://{},{}", first.address, second.address);
    let url = if has_nginx { site.nginx.url() } else { named };
    let signal = |name| Command::new("kill").args(["-s", name, &first.pid().to_string()]).status();
    let force = || match fault {
        Fault::Frozen => signal("STOP").map(drop),
        Fault::Killed => signal("KILL").map(drop),
        Fault::CutOff => to_store.hold(Direction::ToServer).and(to_store.hold(Direction::ToClient)),
    };
    store::two_workers()?.block_on(async {
        let hold = async |number| connect(&url).await?.acquire(format!("held/{number}")).await;
        let guards = try_join_all((0..HOLDERS).map(hold)).await?;
        force()?;
        let come = |number| delay_of_newcomer(&url, number, length * number / NEWCOMERS);
        let delays = try_join_all((0..NEWCOMERS).map(come)).await?;
        let lost = guards.iter().filter(|guard| guard.state() == LeaseState::Lost).map(|_| 1.0);
        let measurement = Measurement::default().figure("delay of a newcomer", "s", delays);
        Ok(measurement.figure("locks lost", "", vec![lost.fold(0.0, |sum, one| sum + one)]))
    })
}

async fn connect(url: &str) -> cerrojo::Result<AnyLocker> {
    cerrojo::connect(url, Options::default()).await
}

/// From before it connects until it has a free lock.
async fn delay_of_newcomer(url: &str, number: u32, comes_after: Duration) -> Result<f64> {
    clock::sleep(comes_after).await;
    let start = Instant::now();
    let mut options = Options::default();
    // The command `cerrojo` connects in the same way.
    options.connect_patience = Duration::from_secs(30);
    let _guard = cerrojo::connect(url, options).await?.acquire(format!("new/{number}")).await?;
    Ok(Instant::now().since(start).as_secs_f64())
}

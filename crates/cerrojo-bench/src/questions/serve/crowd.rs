//! One round: many clients on one thread, each with its own connection, and the figures of their cycles.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use cerrojo::{Instant, clock};
use cerrojo_bench::fleet::Cycle;
use tokio::task::JoinSet;

use super::{
    client::{Client, Protocol},
    site::Running,
};
use crate::{
    Result,
    harness::Measurement,
    process,
    questions::{figures, sessions::new_name},
    store,
};

/// A slow service gets up to so many times the length of a round, to reach the fewest cycles.
const STRETCH_MAX: u32 = 5;
/// A round that takes this long has failed.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Which locks the clients ask for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Names {
    Own,
    Shared,
}

#[derive(Clone, Copy)]
pub(super) struct Crowd {
    pub(super) clients: usize,
    pub(super) names: Names,
    pub(super) length: Duration,
    /// The round goes on until all clients together have had so many cycles.
    pub(super) cycles_min: usize,
}

/// What the clients of a round share.
struct Round {
    crowd: Crowd,
    start: Instant,
    cycles: AtomicUsize,
}

struct Sample {
    cycle: Cycle,
    token: Option<u64>,
    /// When the release was answered, in nanoseconds.
    ended: u64,
}

impl Crowd {
    pub(super) fn measure(self, service: &Running, protocol: Protocol) -> Result<Measurement> {
        let (servers_s, client_s) = (service.cpu_seconds()?, process::own_cpu_seconds()?);
        let round = async { clock::within(TIMEOUT, self.run(&service.address, protocol)).await };
        let samples = store::one_thread()?.block_on(round)??;
        let count = samples.len().max(1) as f64;
        let us = |after: f64, before: f64| vec![(after - before) * 1e6 / count];
        let servers = us(service.cpu_seconds()?, servers_s);
        let client = us(process::own_cpu_seconds()?, client_s);
        Ok(self.figures(samples).figure("CPU of a cycle, servers", "us", servers).figure(
            "CPU of a cycle, clients",
            "us",
            client,
        ))
    }

    async fn run(self, address: &str, protocol: Protocol) -> Result<Vec<Sample>> {
        let (mut clients, shared) = (Vec::new(), new_name());
        for _ in 0..self.clients {
            let name = if self.names == Names::Own { new_name() } else { shared.clone() };
            clients.push(Client::connect(address, protocol, name).await?);
        }
        let round = Arc::new(Round { crowd: self, start: Instant::now(), cycles: 0.into() });
        let run_cycles = |(task, client)| Arc::clone(&round).run_cycles(task, client);
        let mut tasks: JoinSet<_> = (0..).zip(clients).map(run_cycles).collect();
        let mut samples = Vec::new();
        while let Some(own) = tasks.join_next().await {
            samples.extend(own??);
        }
        Ok(samples)
    }

    /// The first tenth is the warm-up.
    fn figures(self, mut samples: Vec<Sample>) -> Measurement {
        samples.sort_by_key(|sample| sample.cycle.acquired);
        if self.names == Names::Shared {
            let cycles = samples.iter().map(|sample| sample.cycle).collect();
            return figures::of_contest(cycles, self.clients).violations(falling_tokens(&samples));
        }
        // A cycle counts at its end. Otherwise each client would lose one, which costs a slow service more.
        let at_end = |&Sample { cycle, ended, .. }: &Sample| Cycle {
            asked: ended,
            released: ended,
            ..cycle
        };
        let cycles: Vec<_> = samples.iter().map(at_end).collect();
        let warm = samples.iter().skip(samples.len() / 10);
        let took = warm.map(|sample| (sample.ended - sample.cycle.asked) as f64 / 1e6).collect();
        Measurement::default().figure("cycles", "1/s", vec![figures::rate(&cycles)]).figure(
            "time of a cycle",
            "ms",
            took,
        )
    }
}

impl Round {
    async fn run_cycles(self: Arc<Self>, task: u64, mut client: Client) -> Result<Vec<Sample>> {
        let mut samples = Vec::new();
        while self.has_another_cycle() {
            samples.push(self.cycle(task, &mut client).await?);
        }
        client.close().await?;
        Ok(samples)
    }

    fn has_another_cycle(&self) -> bool {
        let Crowd { length, cycles_min, .. } = self.crowd;
        let is_short = self.cycles.fetch_add(1, Ordering::Relaxed) < cycles_min;
        Instant::now().since(self.start) < if is_short { length * STRETCH_MAX } else { length }
    }

    async fn cycle(&self, task: u64, client: &mut Client) -> Result<Sample> {
        let now = || Instant::now().as_nanos();
        let asked = now();
        let grant = client.acquire().await?;
        let acquired = now();
        if self.crowd.names == Names::Shared {
            // Otherwise this thread could never see a second holder.
            tokio::task::yield_now().await;
        }
        let cycle = Cycle { process: 0, task, asked, acquired, released: now() };
        client.release(&grant).await?;
        Ok(Sample { cycle, token: grant.token()?, ended: now() })
    }
}

/// `samples` are of one lock, in the order of their grants.
fn falling_tokens(samples: &[Sample]) -> Vec<String> {
    let tokens = || samples.iter().filter_map(|sample| sample.token);
    let falling = tokens().zip(tokens().skip(1)).filter(|(one, next)| next <= one);
    falling.map(|(one, next)| format!("token {next} came after {one}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_that_does_not_rise_is_seen() {
        let cycle = Cycle { process: 0, task: 0, asked: 0, acquired: 0, released: 0 };
        let seen =
            |tokens: [_; 3]| falling_tokens(&tokens.map(|token| Sample { cycle, token, ended: 0 }));
        assert_eq!(seen([Some(1), Some(2), Some(2)]), ["token 2 came after 2"]);
        assert!(seen([None; 3]).is_empty());
    }
}

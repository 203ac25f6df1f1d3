//! Which faults come, in which order. It depends on the seed and the store alone.

use std::{fmt, time::Duration};

use rand::{RngExt, SeedableRng, rngs::Xoshiro256PlusPlus, seq::SliceRandom};

use super::messages::Cycle;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    Client(ClientFault),
    Server(ServerFault),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClientFault {
    Kill,
    Stop,
    Cut,
    HoldPacket,
    LoseReply,
    Stall,
    Distance,
    Clock,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ServerFault {
    Stop,
    Kill,
    Restart,
    Isolate,
    Disown,
    Clock,
    Restore,
}

impl ClientFault {
    pub(super) const ALL: [Self; 8] = [
        Self::Kill,
        Self::Stop,
        Self::Cut,
        Self::HoldPacket,
        Self::LoseReply,
        Self::Stall,
        Self::Distance,
        Self::Clock,
    ];

    /// A late packet does harm only if several other things happen in time, so a round has it more often.
    pub(super) fn round() -> Vec<Self> {
        Self::ALL.into_iter().chain([Self::HoldPacket; 2]).collect()
    }

    /// Every second kind. Two lanes that follow each other have all kinds between them.
    pub(super) fn half(lane: u64) -> Vec<Self> {
        Self::ALL.into_iter().skip(usize::from(lane.is_multiple_of(2))).step_by(2).collect()
    }
}

impl ServerFault {
    pub(super) const ALL: [Self; 7] = [
        Self::Stop,
        Self::Kill,
        Self::Restart,
        Self::Isolate,
        Self::Disown,
        Self::Clock,
        Self::Restore,
    ];
    /// The faults by which the store loses nothing.
    pub(super) const OUTAGES: [Self; 5] =
        [Self::Stop, Self::Kill, Self::Restart, Self::Isolate, Self::Disown];
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Client(ClientFault::Kill) => "client killed",
            Self::Client(ClientFault::Stop) => "client stopped",
            Self::Client(ClientFault::Cut) => "connections cut",
            Self::Client(ClientFault::HoldPacket) => "packet held back",
            Self::Client(ClientFault::LoseReply) => "reply lost",
            Self::Client(ClientFault::Stall) => "network stalled",
            Self::Client(ClientFault::Distance) => "servers far away",
            Self::Client(ClientFault::Clock) => "client's clock moved",
            Self::Server(ServerFault::Stop) => "server stopped",
            Self::Server(ServerFault::Kill) => "server killed",
            Self::Server(ServerFault::Restart) => "server restarted",
            Self::Server(ServerFault::Isolate) => "server cut off",
            Self::Server(ServerFault::Disown) => "504 after each write",
            Self::Server(ServerFault::Clock) => "server's clock moved",
            Self::Server(ServerFault::Restore) => "store restored",
        })
    }
}

/// One fault. All its choices are drawn at once, so that the course of the run changes no later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Drawn<K> {
    pub(super) kind: K,
    /// The pause before the fault.
    pub(super) rest: Duration,
    /// From shorter than a renewal's period to longer than both TTLs and a call's time limit.
    pub(super) length: Duration,
    /// How far into the step a signal comes.
    pub(super) delay: Duration,
    /// How far a clock is moved.
    pub(super) ahead_ns: i64,
    picks: [u32; 4],
}

impl<K> Drawn<K> {
    /// Which of `count` workers or servers is hit.
    pub(super) fn target(&self, count: usize) -> usize {
        pick(self.picks[0], count)
    }

    /// Which of `count` locks is hit.
    pub(super) fn lock(&self, count: usize) -> usize {
        pick(self.picks[1], count)
    }

    /// Which of `count` forms the fault takes.
    pub(super) fn form(&self, count: usize) -> usize {
        pick(self.picks[2], count)
    }
}

impl Drawn<ClientFault> {
    /// The step at which the fault is aimed. Half of the draws are any step, and half a step at which this fault is most
    /// dangerous.
    pub(super) fn cycle(&self) -> Cycle {
        let favourites: &[_] = match self.kind {
            ClientFault::Kill => &[Cycle::SharedHold, Cycle::Resume, Cycle::HandOver],
            ClientFault::Stop => &[Cycle::Write, Cycle::Write, Cycle::SharedHold],
            ClientFault::HoldPacket => {
                &[Cycle::ReleaseById, Cycle::SharedRelease, Cycle::Break, Cycle::Write]
            }
            ClientFault::LoseReply => &[Cycle::Acquire, Cycle::Resume, Cycle::RenewById],
            ClientFault::Cut | ClientFault::Stall | ClientFault::Clock => &[Cycle::Hold],
            ClientFault::Distance => &[Cycle::Acquire, Cycle::Hold],
        };
        let cycles = favourites.iter().cycle().take(Cycle::ALL.len()).chain(&Cycle::ALL);
        cycles.copied().nth(pick(self.picks[3], 2 * Cycle::ALL.len())).unwrap_or(Cycle::Write)
    }
}

fn pick(number: u32, count: usize) -> usize {
    (number as usize).checked_rem(count).unwrap_or_default()
}

/// A lane's random generator. Each lane has its own, so that no lane's course changes what another one draws.
pub(super) fn generator(seed: u64, lane: u64) -> Xoshiro256PlusPlus {
    Xoshiro256PlusPlus::seed_from_u64(seed ^ lane.rotate_right(8))
}

/// Faults without end, for one lane. Lanes run side by side. Each round has all of `kinds`.
pub(super) fn lane<K: Copy>(kinds: Vec<K>, seed: u64, lane: u64) -> impl Iterator<Item = Drawn<K>> {
    let mut rng = generator(seed, lane);
    let mut round = Vec::new();
    // A round takes about as long, whatever number of kinds the store can have.
    let stretch = ServerFault::ALL.len().checked_div(kinds.len()).unwrap_or_default();
    let stretch = u32::try_from(stretch).unwrap_or_default().max(1);
    std::iter::from_fn(move || {
        if round.is_empty() {
            round.clone_from(&kinds);
            round.shuffle(&mut rng);
        }
        let fault = draw(round.pop()?, &mut rng);
        Some(Drawn { rest: fault.rest * stretch, ..fault })
    })
}

fn draw<K>(kind: K, rng: &mut Xoshiro256PlusPlus) -> Drawn<K> {
    let ahead_ms = 10_i64.pow(rng.random_range(2..=6)) * rng.random_range(1..10);
    Drawn {
        kind,
        rest: Duration::from_millis(rng.random_range(300..1800)),
        length: Duration::from_millis(rng.random_range(100..2900)),
        delay: Duration::from_micros(rng.random_range(0..3000)),
        ahead_ns: ahead_ms * if rng.random() { 1_000_000 } else { -1_000_000 },
        picks: rng.random(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first(seed: u64, number: u64) -> Vec<Drawn<ClientFault>> {
        lane(ClientFault::ALL.to_vec(), seed, number).take(600).collect()
    }

    #[test]
    fn the_seed_and_the_lane_decide_the_schedule() {
        assert_eq!(first(7, 1), first(7, 1));
        assert_ne!(first(7, 1), first(8, 1));
        assert_ne!(first(7, 1), first(7, 2));
    }

    #[test]
    fn each_round_has_every_kind_and_every_step_is_aimed_at() {
        let faults = first(7, 1);
        for round in faults.chunks(ClientFault::ALL.len()) {
            assert!(
                ClientFault::ALL.iter().all(|kind| round.iter().any(|fault| fault.kind == *kind))
            );
        }
        assert!(Cycle::ALL.iter().all(|cycle| faults.iter().any(|fault| fault.cycle() == *cycle)));
    }

    #[test]
    fn a_lane_without_kinds_is_empty() {
        assert_eq!(lane(Vec::<ServerFault>::new(), 7, 0).count(), 0);
    }
}

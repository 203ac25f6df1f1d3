//! Draws the jobs. They depend on the seed and the store alone.
//!
//! Each job first draws a style: two TTLs, a pace, and weights that leave out some acts and faults. So a job repeats few things, and
//! reaches states that an even mix of everything would rarely reach.

use std::time::Duration;

use rand::{RngExt, rngs::Xoshiro256PlusPlus, seq::IndexedRandom};

use super::acts::{Act, Fate, Request, Work};
use crate::torture::{
    links::{Ending, ROUND_TRIPS_MS},
    messages::Workload,
};

type Rng = Xoshiro256PlusPlus;

const SHORT_TTLS_SECS: [u64; 5] = [2, 3, 5, 8, 15];
const LONG_TTLS_SECS: [u64; 8] = [12, 20, 30, 90, 150, 600, 1800, 7200];

/// The longest pause between two steps of a job, from hasty to slow.
const PACES_MS: [u64; 4] = [50, 1000, 4000, 10_000];

/// Nobody waits longer for a lock.
const WAIT_MAX: Duration = Duration::from_secs(40);

/// Stands for cron's minute.
pub(super) const TICK: Duration = Duration::from_secs(1);

/// Enough for any store.
const LINKS_MAX: usize = 9;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Job {
    /// Set if the job uses the locks of an earlier job, and knows their owner ids.
    pub(super) sequel_of: Option<usize>,
    /// Whether all users take their first step at one moment, as cron starts them.
    pub(super) is_together: bool,
    pub(super) users: Vec<User>,
    /// A user that comes when the others have gone, and waits for the leases that they have left.
    pub(super) latecomer: Option<User>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct User {
    pub(super) is_script: bool,
    pub(super) is_multi_thread: bool,
    /// The round trip to each server.
    pub(super) round_trips: Vec<Duration>,
    pub(super) steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Step {
    /// The pause before the step.
    pub(super) pause: Duration,
    /// Whether the pause goes on to the next [`TICK`], as it does for the other users.
    pub(super) is_on_tick: bool,
    pub(super) act: Act,
    /// Set if an act by owner id takes one of the job's ids, and not the user's own.
    pub(super) stranger: Option<usize>,
    pub(super) polls_max: Option<u8>,
    pub(super) fault: Option<Fault>,
}

/// A fault of the network, which begins with a step.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    Stall(Duration),
    /// Holds a request back: after how many round trips, and for how long.
    HoldPacket(u32, Duration),
    LoseReply(Option<Duration>),
    /// Cuts the connections: how far into the step, in which way, and for how long.
    Cut(Duration, Ending, Duration),
}

/// What a user has, if all its steps so far went well.
#[derive(Clone, Copy, PartialEq)]
enum Has {
    Nothing,
    Kept,
    Detached,
}

/// What the store allows.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) ttl_max: Duration,
    pub(super) shares: Workload,
}

struct Style<'a> {
    rng: &'a mut Rng,
    ttls: [Duration; 2],
    pace: Duration,
    shares: Workload,
    distance_ms: u64,
    /// The percentage of steps that get a fault. `cancels` is the percentage that are cancelled.
    faults: u32,
    cancels: u32,
    /// A factor for the weight of each act, by its place in [`Style::act`].
    tastes: [u32; 12],
}

pub(super) fn job(rng: &mut Rng, limits: Limits) -> Job {
    let sequel_of = rng.random_ratio(1, 3).then(|| rng.random_range(0..usize::from(u16::MAX)));
    let (is_together, count) = (rng.random_ratio(1, 3), rng.random_range(1..=3));
    let has_latecomer = rng.random_ratio(1, 3);
    let mut style = Style::draw(rng, limits);
    let count = if is_together { count.max(2) + 1 } else { count };
    let mut users = Vec::from_iter((0..count).map(|_| style.user()));
    if is_together {
        // Machines that start together mostly run the same thing.
        let first = users.first().and_then(|user| user.steps.first()).cloned();
        let first = first.map(|step| Step { pause: Duration::ZERO, fault: None, ..step });
        let (crontab, is_script) = (style.crontab(), style.rng.random());
        for user in &mut users {
            user.is_script = is_script;
            user.steps.splice(..1, crontab.iter().chain(&first).cloned());
        }
    }
    Job { sequel_of, is_together, users, latecomer: has_latecomer.then(|| style.latecomer()) }
}

fn one_of<T: Copy + Default>(rng: &mut Rng, all: &[T]) -> T {
    all.choose(rng).copied().unwrap_or_default()
}

impl<'a> Style<'a> {
    fn draw(rng: &'a mut Rng, limits: Limits) -> Self {
        let ttls = [one_of(rng, &SHORT_TTLS_SECS), one_of(rng, &LONG_TTLS_SECS)];
        Self {
            ttls: ttls.map(|secs| Duration::from_secs(secs).min(limits.ttl_max)),
            pace: Duration::from_millis(one_of(rng, &PACES_MS)),
            shares: if rng.random_ratio(1, 4) { limits.shares } else { Workload::Exclusive },
            distance_ms: if rng.random() { one_of(rng, &ROUND_TRIPS_MS) } else { 0 },
            faults: one_of(rng, &[0, 0, 20, 40]),
            cancels: one_of(rng, &[0, 0, 30]),
            tastes: std::array::from_fn(|_| one_of(rng, &[0, 1, 1, 4])),
            rng,
        }
    }

    fn user(&mut self) -> User {
        let (mut has, mut steps) = (Has::Nothing, Vec::new());
        for _ in 0..self.rng.random_range(1..=6) {
            let step = self.step(has);
            has = match step.act {
                Act::Keep(..) | Act::Resume(_) => Has::Kept,
                Act::Take(_) | Act::Detach | Act::Kill => Has::Detached,
                Act::LetGo | Act::Drop | Act::End => Has::Nothing,
                _ => has,
            };
            steps.push(step.clone());
            // Scripts have loops, above all for renewals.
            let (fifths, pace) = match step.act {
                Act::Renew(_) if has != Has::Nothing => (3, self.pace.max(self.ttls[0])),
                _ => (1, self.pace),
            };
            while self.rng.random_ratio(fifths, 5) {
                steps.push(Step { pause: self.up_to(pace), fault: None, ..step.clone() });
            }
            if has != Has::Nothing && self.rng.random_ratio(1, 8) {
                steps.push(self.plain(Act::Show));
            }
        }
        steps.push(self.plain(Act::End));
        self.with_steps(steps)
    }

    /// Some short runs that do not wait.
    fn crontab(&mut self) -> Vec<Step> {
        let request = Request { wait: Duration::ZERO, ..self.request() };
        let (length, fate) = (self.up_to(TICK / 4), Fate::Succeeds);
        let act = Act::Run(request, Work { length, is_set: false, hold_at_least: None, fate });
        let step = Step { pause: Duration::ZERO, is_on_tick: true, ..self.plain(act) };
        vec![step; self.rng.random_range(0..4)]
    }

    fn latecomer(&mut self) -> User {
        let [short, long] = self.ttls;
        let wait = if long <= WAIT_MAX { long } else { short } + Duration::from_secs(5);
        let request = Request { wait, ..self.request() };
        let steps = vec![self.plain(Act::Keep(request, Duration::ZERO))];
        self.with_steps(steps)
    }

    fn with_steps(&mut self, steps: Vec<Step>) -> User {
        // Near one server and far from the others, or the other way round.
        let near = [0, self.distance_ms / 3, self.distance_ms, self.distance_ms];
        let round_trips = (0..LINKS_MAX).map(|_| Duration::from_millis(one_of(self.rng, &near)));
        let round_trips = round_trips.collect();
        User {
            is_script: self.rng.random(),
            is_multi_thread: self.rng.random(),
            round_trips,
            steps,
        }
    }

    fn plain(&mut self, act: Act) -> Step {
        let pause = self.up_to(self.pace) / 2;
        Step { pause, is_on_tick: false, act, stranger: None, polls_max: None, fault: None }
    }

    fn step(&mut self, has: Has) -> Step {
        let is_stranger = has == Has::Nothing || self.rng.random_ratio(1, 10);
        Step {
            pause: if self.rng.random_ratio(1, 5) { Duration::ZERO } else { self.up_to(self.pace) },
            is_on_tick: false,
            act: self.act(has),
            stranger: is_stranger.then(|| self.rng.random_range(0..usize::from(u8::MAX))),
            polls_max: self.rng.random_ratio(self.cancels, 100).then(|| self.polls()),
            fault: self.rng.random_ratio(self.faults, 100).then(|| self.fault()),
        }
    }

    /// After how many polls a call is given up. Most calls need few, but any number may be drawn.
    fn polls(&mut self) -> u8 {
        (1..u8::MAX).find(|_| self.rng.random_ratio(1, 3)).unwrap_or(u8::MAX)
    }

    fn act(&mut self, has: Has) -> Act {
        let long = if self.rng.random_ratio(3, 4) { self.ttls[1] } else { self.ttls[0] };
        let computing =
            if self.rng.random_ratio(1, 4) { self.fault_length() } else { Duration::ZERO };
        let by_id = [
            (if has == Has::Nothing { 1 } else { 8 }, Act::Renew(long)),
            (if has == Has::Detached { 3 } else { 1 }, Act::Release),
            (1, Act::Break { is_now: self.rng.random_ratio(1, 3) }),
            (u32::from(self.shares != Workload::Exclusive), Act::Downgrade),
        ];
        let others = match has {
            Has::Kept => vec![
                (3, Act::LetGo),
                (1, Act::Drop),
                (1, Act::Detach),
                (1, Act::Fork),
                (1, Act::Stop(self.fault_length())),
                (2, Act::Kill),
                (2, Act::End),
            ],
            _ => vec![
                (
                    if has == Has::Nothing { 12 } else { 1 },
                    Act::Keep(self.request_to_keep(), computing),
                ),
                (if has == Has::Nothing { 4 } else { 1 }, Act::Take(self.request())),
                (if has == Has::Nothing { 8 } else { 1 }, Act::Run(self.request(), self.work())),
                (
                    1,
                    Act::Lead(Request { share: "exclusive".into(), ..self.request() }, self.work()),
                ),
                (if has == Has::Nothing { 1 } else { 3 }, Act::Resume(self.ttl())),
            ],
        };
        let acts = by_id.into_iter().chain(others).zip(self.tastes);
        let acts = Vec::from_iter(acts.map(|((weight, act), taste)| (weight * taste, act)));
        acts.choose_weighted(self.rng, |(weight, _)| *weight)
            .map_or(Act::Show, |(_, act)| act.clone())
    }

    fn request(&mut self) -> Request {
        let wait = match self.rng.random_range(0..4) {
            0 | 1 => Duration::ZERO,
            2 => self.up_to(Duration::from_secs(3)),
            _ => self.up_to(self.ttls[1].min(WAIT_MAX / 2)),
        };
        Request { ttl: self.ttl(), wait, share: self.shares.draw(self.rng).to_string() }
    }

    /// A lease that is renewed mostly has a short TTL.
    fn request_to_keep(&mut self) -> Request {
        let request = self.request();
        if self.rng.random() { Request { ttl: self.ttls[0], ..request } } else { request }
    }

    fn work(&mut self) -> Work {
        Work {
            length: self.up_to(self.pace),
            is_set: self.rng.random_ratio(1, 6),
            hold_at_least: self.rng.random::<bool>().then(|| self.ttl()),
            fate: match self.rng.random_range(0..8) {
                0 => Fate::Fails,
                1 => Fate::RunnerKilled,
                2 => Fate::RunnerStopped(self.fault_length()),
                _ => Fate::Succeeds,
            },
        }
    }

    fn fault(&mut self) -> Fault {
        let length = self.fault_length();
        match self.rng.random_range(0..6) {
            0 | 1 => Fault::Stall(length),
            2 | 3 => Fault::HoldPacket(one_of(self.rng, &[0, 0, 0, 1, 2, 3, 4, 6]), length * 3),
            4 => Fault::LoseReply(self.rng.random::<bool>().then_some(length)),
            _ => {
                let ending = if self.rng.random() { Ending::Fin } else { Ending::Reset };
                Fault::Cut(self.up_to(self.pace), ending, length)
            }
        }
    }

    /// Shorter than most TTLs, and often longer than a call's limit.
    fn fault_length(&mut self) -> Duration {
        Duration::from_millis(self.rng.random_range(200..4000))
    }

    fn ttl(&mut self) -> Duration {
        one_of(self.rng, &self.ttls)
    }

    /// A random time up to `limit`, in whole milliseconds, as the command takes it.
    fn up_to(&mut self, limit: Duration) -> Duration {
        Duration::from_millis(self.rng.random_range(0..=limit.as_millis().try_into().unwrap_or(0)))
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::HashSet, mem::discriminant};

    use super::*;
    use crate::torture::schedule::generator;

    fn first(seed: u64) -> Vec<Job> {
        let limits = Limits { ttl_max: Duration::from_secs(600), shares: Workload::Readers };
        let mut rng = generator(seed, 1);
        (0..300).map(|_| job(&mut rng, limits)).collect()
    }

    #[test]
    fn the_seed_decides_the_jobs() {
        assert_eq!(first(7), first(7));
        assert_ne!(first(7), first(8));
    }

    #[test]
    fn scripts_and_programs_draw_every_act_and_every_fault() {
        let jobs = first(7);
        for is_script in [false, true] {
            let users = jobs.iter().flat_map(|job| &job.users);
            let steps =
                users.filter(|user| user.is_script == is_script).flat_map(|user| &user.steps);
            let acts: HashSet<_> = steps.clone().map(|step| discriminant(&step.act)).collect();
            let faults: HashSet<_> = steps.flat_map(|step| &step.fault).map(discriminant).collect();
            assert_eq!((acts.len(), faults.len()), (17, 4));
        }
    }
}

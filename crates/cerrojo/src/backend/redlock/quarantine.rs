//! Which nodes may vote: a node that may have forgotten what it granted waits until all of that has ended.
//!
//! The Redis documentation asks operators to delay a node's restart by the longest TTL. This module does it for them. A
//! [mark](super::mark) in the node's data records since when it has lost nothing. If that is less than the grace, the
//! node has no vote. It still takes renewals and restored leases.

use std::{sync::Arc, time::Duration};

use redis::{Cmd, Value};

use super::mark::{self, Graces, Question};
use crate::{
    backend::redis::{
        error::RedisError,
        handshake::{Asks, Inspects},
        info::Info,
    },
    clock::Instant,
    kit::mutex::Mutex,
};

/// How often a node in use is checked.
const LOOK: Duration = Duration::from_secs(20);

/// How much younger a node's mark may be than another's. The first client marks all new nodes within less.
const TOGETHER: Duration = Duration::from_secs(60);

/// The quarantine state of all nodes.
#[derive(Debug)]
pub(super) struct Register {
    /// The key of the mark.
    key: String,
    known: Mutex<AllKnown>,
}

#[derive(Debug)]
struct AllKnown {
    graces: Graces,
    nodes: Vec<Known>,
}

/// The state of one node.
#[derive(Clone, Debug, Default)]
struct Known {
    place: String,
    /// Tells servers apart.
    run_id: Option<String>,
    /// The result of the last check.
    look: Option<Look>,
    /// The node's wall clock at an instant of ours. For display only.
    time: Option<(Duration, Instant)>,
}

#[derive(Clone, Debug)]
struct Look {
    life: Life,
    kept_since: Since,
    /// Since when it has had a mark, if it takes one.
    marked_since: Option<Since>,
    /// When the mark was last written, by the node's clock. None: the node takes none.
    seen: Option<u64>,
    next: Instant,
}

/// Changes whenever a node may have lost data: with each start, and with each promotion.
#[derive(Clone, Debug)]
struct Life {
    run_id: String,
    former_history: Option<String>,
}

/// Queries one node's mark.
struct AsksForMark {
    register: Arc<Register>,
    number: usize,
}

/// An instant on our clock, also one from before this machine was started, in ns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Since(i128);

impl Since {
    fn ago(length: Duration) -> Self {
        let nanos = i128::try_from(length.as_nanos()).unwrap_or(i128::MAX / 2);
        Self(i128::from(Instant::now().as_nanos()) - nanos)
    }

    fn plus(self, length: Duration) -> Instant {
        let nanos = i128::try_from(length.as_nanos()).unwrap_or(i128::MAX / 2);
        Instant::from_nanos(u64::try_from((self.0 + nanos).max(0)).unwrap_or(u64::MAX))
    }

    fn later_by(self, length: Duration) -> Self {
        Self(self.0 + i128::try_from(length.as_nanos()).unwrap_or(i128::MAX / 2))
    }

    fn elapsed(self) -> Duration {
        let nanos = i128::from(Instant::now().as_nanos()) - self.0;
        Duration::from_nanos(u64::try_from(nanos.max(0)).unwrap_or(u64::MAX))
    }
}

impl Life {
    fn of(info: &Info) -> Self {
        let run_id = info.run_id().unwrap_or_default().to_owned();
        Self { run_id, former_history: info.former_history().map(str::to_owned) }
    }

    /// That a history is forgotten is no promotion.
    fn goes_on_in(&self, later: &Self) -> bool {
        let is_promoted =
            later.former_history.is_some() && later.former_history != self.former_history;
        self.run_id == later.run_id && !is_promoted
    }
}

impl AllKnown {
    /// A node without a mark looks unused. But if another node was marked long before, this one has lost its data or
    /// replaces an old node.
    fn kept_since(&self, number: usize) -> Option<Since> {
        let look = self.nodes.get(number)?.look.as_ref()?;
        let marked = self.nodes.iter().filter_map(|node| node.look.as_ref()?.marked_since);
        let is_late = |marked_since: &Since| {
            let first = marked.min().map_or(*marked_since, |first| first.later_by(TOGETHER));
            first < *marked_since
        };
        let late = look.marked_since.filter(is_late);
        Some(late.map_or(look.kept_since, |since| since.max(look.kept_since)))
    }
}

impl Known {
    /// The last check, by the node's clock.
    fn seen(&self) -> Option<u64> {
        self.look.as_ref()?.seen
    }

    /// For how long the node has kept everything, if its mark does not tell.
    fn kept_without_a_mark(&self, life: &Life, info: &Info) -> Duration {
        match &self.look {
            Some(look) if look.life.goes_on_in(life) => look.kept_since.elapsed(),
            // Counted on our clock: the node's own uptime goes by its wall clock.
            Some(_) => Duration::ZERO,
            // When it was promoted is not told.
            None if life.former_history.is_some() => Duration::ZERO,
            None => info.uptime().unwrap_or_default(),
        }
    }
}

impl Register {
    pub(super) fn new(
        key: String,
        grace: Duration,
        places: impl IntoIterator<Item = String>,
    ) -> Arc<Self> {
        let nodes = places.into_iter().map(|place| Known { place, ..Known::default() }).collect();
        Arc::new(Self { key, known: Mutex::new(AllKnown { graces: Graces::new(grace), nodes }) })
    }

    /// The check for each new connection to this node.
    pub(super) fn inspects(self: &Arc<Self>, number: usize) -> Inspects {
        let register = Arc::clone(self);
        Arc::new(move |info| register.inspect(number, info))
    }

    /// The query for its mark.
    pub(super) fn asks(self: &Arc<Self>, number: usize) -> Arc<dyn Asks> {
        Arc::new(AsksForMark { register: Arc::clone(self), number })
    }

    /// Until when the node has no vote, if it has none now.
    pub(super) fn quarantined_until(&self, number: usize) -> Option<Instant> {
        let known = self.known.lock();
        let kept_since = known.kept_since(number)?;
        let until = known.graces.over_at(|grace| kept_since.plus(grace));
        (Instant::now() < until).then_some(until)
    }

    /// Whether a check is due. True for one caller only.
    pub(super) fn is_look_due(&self, number: usize) -> bool {
        let (mut known, now) = (self.known.lock(), Instant::now());
        let look = known.nodes.get_mut(number).and_then(|known| known.look.as_mut());
        look.filter(|look| look.next <= now).map(|look| look.next = now + LOOK).is_some()
    }

    /// The node's wall clock now, unless it has jumped.
    pub(super) fn time_of(&self, number: usize) -> Duration {
        let time = self.known.lock().nodes.get(number).and_then(|known| known.time);
        time.map(|(time, at)| time + Instant::now().since(at)).unwrap_or_default()
    }

    fn inspect(&self, number: usize, info: &Info) -> Result<(), RedisError> {
        if info.is_replica() {
            return Err(RedisError::Replica);
        }
        if info.is_shard() {
            return Err(RedisError::Shard);
        }
        // Without the run id, a restart cannot be detected.
        let Some(run_id) = info.run_id() else {
            return Err(RedisError::Anonymous);
        };
        let mut known = self.known.lock();
        let mut others = known.nodes.iter().enumerate().filter(|(other, _)| *other != number);
        if let Some((_, twin)) = others.find(|(_, known)| known.run_id.as_deref() == Some(run_id)) {
            return Err(RedisError::Twin(twin.place.clone()));
        }
        if let Some(known) = known.nodes.get_mut(number) {
            // Warn once for each start of the node.
            if known.run_id.as_deref() != Some(run_id) {
                info.warn(&known.place);
            }
            known.run_id = Some(run_id.to_owned());
            known.time = info.time().map(|time| (time, Instant::now()));
        }
        Ok(())
    }

    fn question(&self, number: usize, info: &Info) -> Cmd {
        let (known, life) = (self.known.lock(), Life::of(info));
        let node = known.nodes.get(number);
        let seen = node.and_then(Known::seen);
        let kept_for = match (seen, node) {
            (None, Some(node)) => node.kept_without_a_mark(&life, info),
            // If the mark has gone, locks may have gone too.
            _ => Duration::ZERO,
        };
        let question = Question {
            life: &life.run_id,
            former: life.former_history.as_deref(),
            syncs: info.syncs(),
            kept_for,
            seen: seen.unwrap_or_default(),
        };
        question.call(&self.key, &known.graces)
    }

    fn hear(&self, number: usize, info: &Info, answer: Option<&Value>) -> Result<(), RedisError> {
        let told = answer.map(mark::told).transpose()?;
        let (mut known, life) = (self.known.lock(), Life::of(info));
        if let Some(told) = &told {
            known.graces.learn(told);
        }
        let Some(node) = known.nodes.get_mut(number) else {
            return Ok(());
        };
        let kept_for = match &told {
            Some(told) => told.kept_for,
            None => node.kept_without_a_mark(&life, info),
        };
        // A clock jump must not hide a known loss of data.
        let before = node.look.as_ref().map(|look| look.kept_since);
        let kept_since = Since::ago(kept_for).max(before.unwrap_or(Since(i128::MIN)));
        let marked = node.look.as_ref().and_then(|look| look.marked_since);
        let marked_since = told.as_ref().map(|told| Since::ago(told.marked_for)).or(marked);
        let seen = told.map(|told| told.seen).or(node.seen());
        let next = Instant::now() + LOOK;
        node.look = Some(Look { life, kept_since, marked_since, seen, next });
        Ok(())
    }
}

impl Asks for AsksForMark {
    fn question(&self, info: &Info) -> Cmd {
        self.register.question(self.number, info)
    }

    fn hear(&self, info: &Info, answer: Option<&Value>) -> Result<(), RedisError> {
        self.register.hear(self.number, info, answer)
    }
}

#[cfg(test)]
mod tests {
    use redis::Value;

    use super::*;
    use crate::clock;

    const GRACE: Duration = Duration::from_secs(60);

    fn register_with(grace: Duration) -> Arc<Register> {
        Register::new("cerrojo:kept".to_owned(), grace, ["a".to_owned(), "b".to_owned()])
    }

    fn register() -> Arc<Register> {
        register_with(GRACE)
    }

    fn info(run_id: &str, uptime: u64, more: &str) -> Info {
        let text = format!("run_id:{run_id}\r\nuptime_in_seconds:{uptime}\r\n{more}");
        Info::of(&Value::BulkString(text.into_bytes()))
    }

    /// A look at a node that takes no mark.
    fn look(register: &Arc<Register>, number: usize, info: &Info) {
        register.inspects(number)(info).unwrap();
        register.asks(number).hear(info, None).unwrap();
    }

    /// A look at one whose mark says for how many seconds it has kept everything, and maybe a grace and for how long it counts, in ms.
    fn look_at_mark(register: &Arc<Register>, number: usize, kept_for: i64, graces: &[i64]) {
        look_at_age(register, number, (kept_for, kept_for), graces);
    }

    /// The same where the mark is of another age.
    fn look_at_age(
        register: &Arc<Register>,
        number: usize,
        (kept_for, marked_for): (i64, i64),
        graces: &[i64],
    ) {
        let told = [&[kept_for * 1_000, 1, marked_for * 1_000], graces].concat();
        let numbers = told.into_iter().map(Value::Int);
        let told = Value::Array(numbers.collect());
        register.asks(number).hear(&info("x", 0, ""), Some(&told)).unwrap();
    }

    fn rest(register: &Register, number: usize) -> u64 {
        let until = register.quarantined_until(number);
        until.map_or(0, |until| (until.remaining() + Duration::from_millis(500)).as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_started_a_moment_ago_waits_for_the_rest_of_the_grace() {
        let register = register();
        look(&register, 0, &info("x", 21, ""));
        assert_eq!(rest(&register, 0), 40);
        look(&register, 1, &info("y", 61, ""));
        assert_eq!(rest(&register, 1), 0);
        clock::sleep(Duration::from_secs(41)).await;
        assert_eq!(rest(&register, 0), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_restart_that_we_see_counts_on_our_clock_whatever_the_node_says() {
        let register = register();
        look(&register, 0, &info("x", 1_000, ""));
        look(&register, 0, &info("x", 1_000, ""));
        assert_eq!(rest(&register, 0), 0);
        look(&register, 0, &info("z", 1_000, ""));
        assert_eq!(rest(&register, 0), 60);
        look_at_mark(&register, 0, 1_000, &[]);
        assert_eq!(rest(&register, 0), 60);
    }

    #[tokio::test(start_paused = true)]
    async fn a_promotion_is_a_restart_and_a_history_that_is_forgotten_is_none() {
        let register = register();
        look(&register, 0, &promoted_as("x"));
        assert_eq!(rest(&register, 0), 60);
        look(&register, 1, &info("y", 1_000, ""));
        look(&register, 1, &promoted_as("y"));
        assert_eq!(rest(&register, 1), 60);
        clock::sleep(Duration::from_secs(61)).await;
        look(&register, 1, &info("y", 1_000, ""));
        assert_eq!(rest(&register, 1), 0);
    }

    fn promoted_as(run_id: &str) -> Info {
        info(run_id, 1_000, "master_replid2:0f0f\r\n")
    }

    #[tokio::test(start_paused = true)]
    async fn the_mark_counts_and_not_the_uptime() {
        let register = register();
        look_at_mark(&register, 0, 100, &[]);
        assert_eq!(rest(&register, 0), 0);
        look_at_mark(&register, 1, 10, &[]);
        assert_eq!(rest(&register, 1), 50);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_takes_no_mark_for_a_while_has_forgotten_nothing() {
        let register = register();
        look_at_mark(&register, 0, 100, &[]);
        look(&register, 0, &info("x", 1, ""));
        assert_eq!(rest(&register, 0), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn the_longest_grace_counts_for_all_nodes_while_it_is_known() {
        let register = register_with(Duration::from_secs(5));
        look_at_mark(&register, 0, 10, &[]);
        assert_eq!(rest(&register, 0), 0);
        look_at_mark(&register, 1, 1_000, &[60_000, 20_000, 15_000, 90_000]);
        assert_eq!(rest(&register, 0), 20, "a waiter sleeps until then");
        look_at_mark(&register, 1, 1_000, &[60_000, 90_000]);
        assert_eq!(rest(&register, 0), 50);
        clock::sleep(Duration::from_secs(51)).await;
        assert_eq!(rest(&register, 0), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_was_marked_long_after_another_has_lost_its_data() {
        let register = register();
        look_at_age(&register, 1, (1_000, 10), &[]);
        assert_eq!(rest(&register, 1), 0, "nobody has used it yet");
        look_at_age(&register, 0, (1_000, 60), &[]);
        assert_eq!(rest(&register, 1), 0, "all were marked by whoever came first");
        look_at_age(&register, 0, (1_000, 900), &[]);
        assert_eq!((rest(&register, 0), rest(&register, 1)), (0, 50));
        clock::sleep(Duration::from_secs(51)).await;
        assert_eq!(rest(&register, 1), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_in_use_is_looked_at_now_and_then() {
        let register = register();
        look(&register, 0, &info("x", 21, ""));
        assert!(!register.is_look_due(0));
        clock::sleep(LOOK).await;
        assert!(register.is_look_due(0));
        assert!(!register.is_look_due(0), "by one who asks, not by all");
    }

    #[test]
    fn what_is_no_node_is_refused() {
        let register = register();
        register.inspects(0)(&info("x", 100, "")).unwrap();
        for (twin, wanted) in [
            (info("x", 100, ""), "same server"),
            (info("y", 100, "role:slave\r\n"), "replica"),
            (info("y", 100, "cluster_enabled:1\r\n"), "cluster"),
            (Info::default(), "INFO"),
        ] {
            let why = register.inspects(1)(&twin).unwrap_err().to_string();
            assert!(why.contains(wanted), "{why}");
        }
    }

    #[test]
    fn without_a_grace_all_vote() {
        let register = register_with(Duration::ZERO);
        look(&register, 0, &info("x", 0, ""));
        look(&register, 0, &info("y", 0, ""));
        assert_eq!(register.quarantined_until(0), None);
    }
}

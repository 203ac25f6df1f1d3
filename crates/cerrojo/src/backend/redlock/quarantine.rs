//! The grace period: a node that may have forgotten grants is in quarantine, and has no vote until they have all ended.
//!
//! Such a node still takes renewals, restored leases and releases. A *mark* in the node's data (`lua/mark.lua`) records since when
//! the node has lost nothing. A client checks the mark before the first vote on each connection, and every 20 s while it uses the
//! node.
//!
//! | The mark | The data is complete since |
//! |---|---|
//! | is from this run (`run_id`), with no promotion since (`master_replid2`) | the time in the mark |
//! | is from an earlier run, was checked in the last minute, and the node syncs then and now | the time in the mark |
//! | is from any other earlier run or history | now; for a new client, the server's start, unless it was promoted |
//! | was seen before, and is gone | now |
//! | is missing, and another node's mark is over a minute old | now: the node was emptied or replaced |
//! | is missing otherwise | the server's start; now, if it was promoted |
//!
//! A syncing node's mark must be fresh, because yesterday's backup has a mark too. A client that saw a gap counts on its own clock,
//! so a jump of the node's clock cannot shorten the grace period. A jump back by more than the age of the data starts one. On a node
//! that refuses to store the mark, every restart starts one.
//!
//! The mark also records each client's grace period, for that period plus a minute after the client's last check.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use redis::{Cmd, Value};

use super::script;
use crate::{
    backend::redis::{
        error::{CallError, RedisError},
        handshake::{InfoCheck, Probe},
        info::Info,
        timing::millis,
    },
    clock::Instant,
    runtime::mutex::Mutex,
};

/// How often a node in use is checked.
const RECHECK: Duration = Duration::from_secs(20);

/// How much younger a node's mark may be than another's. The first client marks all new nodes within less.
const MARK_SPREAD_MAX: Duration = Duration::from_secs(60);

/// The quarantine state of all nodes.
#[derive(Debug)]
pub(super) struct Quarantine {
    /// The key of the mark.
    key: String,
    known: Mutex<State>,
}

#[derive(Debug)]
struct State {
    graces: Graces,
    nodes: Vec<NodeState>,
}

/// The state of one node.
#[derive(Clone, Debug, Default)]
struct NodeState {
    endpoint: String,
    /// Tells servers apart.
    run_id: Option<String>,
    /// The result of the last check.
    check: Option<Check>,
}

#[derive(Clone, Debug)]
struct Check {
    incarnation: Incarnation,
    kept_since: Since,
    /// Since when it has had a mark, if it takes one.
    marked_since: Option<Since>,
    /// When the mark was last written, by the node's clock. None: the node takes none.
    seen: Option<u64>,
    next: Instant,
}

/// Changes whenever a node may have lost data: with each start, and with each promotion.
#[derive(Clone, Debug)]
struct Incarnation {
    run_id: String,
    former_history: Option<String>,
}

/// Queries one node's mark.
struct MarkProbe {
    quarantine: Arc<Quarantine>,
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

impl Incarnation {
    fn of(info: &Info) -> Self {
        let run_id = info.run_id().unwrap_or_default().to_owned();
        Self { run_id, former_history: info.former_history().map(str::to_owned) }
    }

    /// Whether the node was neither restarted nor promoted. Forgetting its former history is no promotion.
    fn continues_in(&self, later: &Self) -> bool {
        let is_promoted =
            later.former_history.is_some() && later.former_history != self.former_history;
        self.run_id == later.run_id && !is_promoted
    }
}

impl State {
    /// A node without a mark looks unused. But if another node was marked long before, this one has lost its data or
    /// replaces an old node.
    fn kept_since(&self, number: usize) -> Option<Since> {
        let check = self.nodes.get(number)?.check.as_ref()?;
        let marked = self.nodes.iter().filter_map(|node| node.check.as_ref()?.marked_since);
        let is_late = |marked_since: &Since| {
            let first = marked.min().map_or(*marked_since, |first| first.later_by(MARK_SPREAD_MAX));
            first < *marked_since
        };
        let late = check.marked_since.filter(is_late);
        Some(late.map_or(check.kept_since, |since| since.max(check.kept_since)))
    }
}

impl NodeState {
    /// The last check, by the node's clock.
    fn seen(&self) -> Option<u64> {
        self.check.as_ref()?.seen
    }

    /// For how long the node has kept everything, if its mark does not tell.
    fn kept_without_a_mark(&self, incarnation: &Incarnation, info: &Info) -> Duration {
        match &self.check {
            Some(check) if check.incarnation.continues_in(incarnation) => {
                check.kept_since.elapsed()
            }
            // Counted on our clock: the node's own uptime goes by its wall clock.
            Some(_) => Duration::ZERO,
            // The time of the promotion is unknown.
            None if incarnation.former_history.is_some() => Duration::ZERO,
            None => info.uptime().unwrap_or_default(),
        }
    }
}

impl Quarantine {
    pub(super) fn new(
        key: String,
        grace: Duration,
        endpoints: impl IntoIterator<Item = String>,
    ) -> Arc<Self> {
        let nodes = endpoints
            .into_iter()
            .map(|endpoint| NodeState { endpoint, ..NodeState::default() })
            .collect();
        Arc::new(Self { key, known: Mutex::new(State { graces: Graces::new(grace), nodes }) })
    }

    /// The check for each new connection to this node.
    pub(super) fn check_info(self: &Arc<Self>, number: usize) -> InfoCheck {
        let quarantine = Arc::clone(self);
        Arc::new(move |info| quarantine.inspect(number, info))
    }

    /// The query for its mark.
    pub(super) fn probe(self: &Arc<Self>, number: usize) -> Arc<dyn Probe> {
        Arc::new(MarkProbe { quarantine: Arc::clone(self), number })
    }

    /// Until when the node has no vote, if it has none now.
    pub(super) fn quarantined_until(&self, number: usize) -> Option<Instant> {
        let known = self.known.lock();
        let kept_since = known.kept_since(number)?;
        let until = known.graces.over_at(|grace| kept_since.plus(grace));
        (Instant::now() < until).then_some(until)
    }

    /// Whether a check is due. True for one caller only.
    pub(super) fn is_check_due(&self, number: usize) -> bool {
        let (mut known, now) = (self.known.lock(), Instant::now());
        let check = known.nodes.get_mut(number).and_then(|known| known.check.as_mut());
        check.filter(|check| check.next <= now).map(|check| check.next = now + RECHECK).is_some()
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
        if let Some((_, duplicate)) =
            others.find(|(_, known)| known.run_id.as_deref() == Some(run_id))
        {
            return Err(RedisError::Duplicate(duplicate.endpoint.clone()));
        }
        if let Some(known) = known.nodes.get_mut(number) {
            // Warn once for each start of the node.
            if known.run_id.as_deref() != Some(run_id) {
                info.warn(&known.endpoint);
            }
            known.run_id = Some(run_id.to_owned());
        }
        Ok(())
    }

    fn question(&self, number: usize, info: &Info) -> Cmd {
        let (known, incarnation) = (self.known.lock(), Incarnation::of(info));
        let node = known.nodes.get(number);
        let seen = node.and_then(NodeState::seen);
        let kept_for = match (seen, node) {
            (None, Some(node)) => node.kept_without_a_mark(&incarnation, info),
            // If the mark has gone, locks may have gone too.
            _ => Duration::ZERO,
        };
        let question = MarkQuery {
            incarnation: &incarnation.run_id,
            former: incarnation.former_history.as_deref(),
            syncs: info.syncs(),
            kept_for,
            seen: seen.unwrap_or_default(),
        };
        question.call(&self.key, &known.graces)
    }

    fn receive(
        &self,
        number: usize,
        info: &Info,
        answer: Option<&Value>,
    ) -> Result<(), RedisError> {
        let report = answer.map(parse_mark).transpose()?;
        let (mut known, incarnation) = (self.known.lock(), Incarnation::of(info));
        if let Some(report) = &report {
            known.graces.learn(report);
        }
        let Some(node) = known.nodes.get_mut(number) else {
            return Ok(());
        };
        let kept_for = match &report {
            Some(report) => report.kept_for,
            None => node.kept_without_a_mark(&incarnation, info),
        };
        // A clock jump must not hide a known loss of data.
        let before = node.check.as_ref().map(|check| check.kept_since);
        let kept_since = Since::ago(kept_for).max(before.unwrap_or(Since(i128::MIN)));
        let marked = node.check.as_ref().and_then(|check| check.marked_since);
        let marked_since = report.as_ref().map(|report| Since::ago(report.marked_for)).or(marked);
        let seen = report.map(|report| report.seen).or(node.seen());
        let next = Instant::now() + RECHECK;
        node.check = Some(Check { incarnation, kept_since, marked_since, seen, next });
        Ok(())
    }
}

impl Probe for MarkProbe {
    fn question(&self, info: &Info) -> Cmd {
        self.quarantine.question(self.number, info)
    }

    fn receive(&self, info: &Info, answer: Option<&Value>) -> Result<(), RedisError> {
        self.quarantine.receive(self.number, info, answer)
    }
}

/// How much longer than its own length a grace is recorded. A node in use is checked again before that.
const RECHECKED_WITHIN: Duration = Duration::from_secs(60);

/// The client's knowledge of the node.
#[derive(Debug)]
struct MarkQuery<'a> {
    incarnation: &'a str,
    former: Option<&'a str>,
    syncs: bool,
    /// For how long the node has kept everything if the mark does not tell.
    kept_for: Duration,
    /// The last known check of the node, by its own clock.
    seen: u64,
}

/// The content of the mark.
#[derive(Debug)]
struct Mark {
    kept_for: Duration,
    seen: u64,
    /// For how long there has been a mark.
    marked_for: Duration,
    graces: Vec<(u64, u64)>,
}

/// The restart graces of all recent clients. The longest applies, because leases may be that long.
#[derive(Debug)]
struct Graces {
    own_ms: u64,
    /// Those of others, in ms, and until when they count.
    others: BTreeMap<u64, Instant>,
}

impl Graces {
    fn new(own: Duration) -> Self {
        Self { own_ms: millis(own), others: BTreeMap::new() }
    }

    /// The end of a quarantine, given its end for each grace. Another client's grace counts only while its leases can
    /// last.
    fn over_at(&self, after: impl Fn(Duration) -> Instant) -> Instant {
        let of = |(grace, ends): (&u64, &Instant)| after(Duration::from_millis(*grace)).min(*ends);
        self.others.iter().map(of).fold(after(Duration::from_millis(self.own_ms)), Instant::max)
    }

    /// Adds the graces from a mark.
    fn learn(&mut self, report: &Mark) {
        let now = Instant::now();
        self.others.retain(|_, ends| *ends > now);
        for (grace, rest) in &report.graces {
            let ends = now + Duration::from_millis(*rest);
            let known = self.others.entry(*grace).or_insert(ends);
            *known = ends.max(*known);
        }
    }

    /// The graces to send, so that a node that has lost them learns them again.
    fn report(&self) -> impl Iterator<Item = (u64, u64)> {
        let own = Duration::from_millis(self.own_ms) + RECHECKED_WITHIN;
        let others = self.others.iter().map(|(grace, ends)| (*grace, millis(ends.remaining())));
        others.chain((self.own_ms > 0).then(|| (self.own_ms, millis(own))))
    }
}

impl MarkQuery<'_> {
    fn call(&self, key: &str, graces: &Graces) -> Cmd {
        let mut call = script::MARK.call(&[key]);
        call.arg(self.incarnation)
            .arg(self.former.unwrap_or("-"))
            .arg(u8::from(self.syncs))
            .arg(millis(self.kept_for))
            .arg(self.seen);
        for (grace, rest) in graces.report() {
            call.arg(grace).arg(rest);
        }
        script::MARK.with_text(&call)
    }
}

fn parse_mark(answer: &Value) -> Result<Mark, RedisError> {
    let wrong = || CallError::Answer(format!("{answer:?}"));
    let numbers: Result<Vec<u64>, _> = redis::FromRedisValue::from_redis_value(answer.clone());
    match numbers.map_err(|_| wrong())?.as_slice() {
        [kept_for, seen, marked_for, graces @ ..] => Ok(Mark {
            kept_for: Duration::from_millis(*kept_for),
            seen: *seen,
            marked_for: Duration::from_millis(*marked_for),
            graces: graces.as_chunks().0.iter().map(|[grace, rest]| (*grace, *rest)).collect(),
        }),
        _ => Err(wrong().into()),
    }
}

#[cfg(test)]
mod tests {
    use redis::Value;

    use super::*;
    use crate::clock;

    const GRACE: Duration = Duration::from_secs(60);

    fn register_with(grace: Duration) -> Arc<Quarantine> {
        Quarantine::new("cerrojo:kept".to_owned(), grace, ["a".to_owned(), "b".to_owned()])
    }

    fn quarantine() -> Arc<Quarantine> {
        register_with(GRACE)
    }

    fn info(run_id: &str, uptime: u64, more: &str) -> Info {
        let text = format!("run_id:{run_id}\r\nuptime_in_seconds:{uptime}\r\n{more}");
        Info::of(&Value::BulkString(text.into_bytes()))
    }

    /// Checks a node that takes no mark.
    fn check(quarantine: &Arc<Quarantine>, number: usize, info: &Info) {
        quarantine.check_info(number)(info).unwrap();
        quarantine.probe(number).receive(info, None).unwrap();
    }

    /// Checks a node whose mark has this age in seconds, and perhaps a grace with its remaining time in ms.
    fn check_mark(quarantine: &Arc<Quarantine>, number: usize, kept_for: i64, graces: &[i64]) {
        check_age(quarantine, number, (kept_for, kept_for), graces);
    }

    /// Checks a node whose data and mark have these ages in seconds.
    fn check_age(
        quarantine: &Arc<Quarantine>,
        number: usize,
        (kept_for, marked_for): (i64, i64),
        graces: &[i64],
    ) {
        let report = [&[kept_for * 1_000, 1, marked_for * 1_000], graces].concat();
        let numbers = report.into_iter().map(Value::Int);
        let report = Value::Array(numbers.collect());
        quarantine.probe(number).receive(&info("x", 0, ""), Some(&report)).unwrap();
    }

    fn rest(quarantine: &Quarantine, number: usize) -> u64 {
        let until = quarantine.quarantined_until(number);
        until.map_or(0, |until| (until.remaining() + Duration::from_millis(500)).as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_started_a_moment_ago_waits_for_the_rest_of_the_grace() {
        let quarantine = quarantine();
        check(&quarantine, 0, &info("x", 21, ""));
        assert_eq!(rest(&quarantine, 0), 40);
        check(&quarantine, 1, &info("y", 61, ""));
        assert_eq!(rest(&quarantine, 1), 0);
        clock::sleep(Duration::from_secs(41)).await;
        assert_eq!(rest(&quarantine, 0), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_restart_that_we_see_counts_on_our_clock_whatever_the_node_says() {
        let quarantine = quarantine();
        check(&quarantine, 0, &info("x", 1_000, ""));
        check(&quarantine, 0, &info("x", 1_000, ""));
        assert_eq!(rest(&quarantine, 0), 0);
        check(&quarantine, 0, &info("z", 1_000, ""));
        assert_eq!(rest(&quarantine, 0), 60);
        check_mark(&quarantine, 0, 1_000, &[]);
        assert_eq!(rest(&quarantine, 0), 60);
    }

    #[tokio::test(start_paused = true)]
    async fn a_promotion_is_a_restart_and_a_history_that_is_forgotten_is_none() {
        let quarantine = quarantine();
        check(&quarantine, 0, &promoted_as("x"));
        assert_eq!(rest(&quarantine, 0), 60);
        check(&quarantine, 1, &info("y", 1_000, ""));
        check(&quarantine, 1, &promoted_as("y"));
        assert_eq!(rest(&quarantine, 1), 60);
        clock::sleep(Duration::from_secs(61)).await;
        check(&quarantine, 1, &info("y", 1_000, ""));
        assert_eq!(rest(&quarantine, 1), 0);
    }

    fn promoted_as(run_id: &str) -> Info {
        info(run_id, 1_000, "master_replid2:0f0f\r\n")
    }

    #[tokio::test(start_paused = true)]
    async fn the_mark_counts_and_not_the_uptime() {
        let quarantine = quarantine();
        check_mark(&quarantine, 0, 100, &[]);
        assert_eq!(rest(&quarantine, 0), 0);
        check_mark(&quarantine, 1, 10, &[]);
        assert_eq!(rest(&quarantine, 1), 50);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_takes_no_mark_for_a_while_has_forgotten_nothing() {
        let quarantine = quarantine();
        check_mark(&quarantine, 0, 100, &[]);
        check(&quarantine, 0, &info("x", 1, ""));
        assert_eq!(rest(&quarantine, 0), 0);
        // If the mark is gone at the next check, that is still a gap.
        assert!(quarantine.known.lock().nodes[0].seen().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn the_longest_grace_counts_for_all_nodes_while_it_is_known() {
        let quarantine = register_with(Duration::from_secs(5));
        check_mark(&quarantine, 0, 10, &[]);
        assert_eq!(rest(&quarantine, 0), 0);
        check_mark(&quarantine, 1, 1_000, &[60_000, 20_000, 15_000, 90_000]);
        assert_eq!(rest(&quarantine, 0), 20, "a waiter sleeps until then");
        check_mark(&quarantine, 1, 1_000, &[60_000, 90_000]);
        assert_eq!(rest(&quarantine, 0), 50);
        clock::sleep(Duration::from_secs(51)).await;
        assert_eq!(rest(&quarantine, 0), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_was_marked_long_after_another_has_lost_its_data() {
        let quarantine = quarantine();
        check_age(&quarantine, 1, (1_000, 10), &[]);
        assert_eq!(rest(&quarantine, 1), 0, "nobody has used it yet");
        check_age(&quarantine, 0, (1_000, 60), &[]);
        assert_eq!(rest(&quarantine, 1), 0, "all were marked by whoever came first");
        check_age(&quarantine, 0, (1_000, 900), &[]);
        assert_eq!((rest(&quarantine, 0), rest(&quarantine, 1)), (0, 50));
        clock::sleep(Duration::from_secs(51)).await;
        assert_eq!(rest(&quarantine, 1), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_in_use_is_looked_at_now_and_then() {
        let quarantine = quarantine();
        check(&quarantine, 0, &info("x", 21, ""));
        assert!(!quarantine.is_check_due(0));
        clock::sleep(RECHECK).await;
        assert!(quarantine.is_check_due(0));
        assert!(!quarantine.is_check_due(0), "by one who asks, not by all");
    }

    #[test]
    fn an_unsuitable_server_is_refused() {
        let quarantine = quarantine();
        quarantine.check_info(0)(&info("x", 100, "")).unwrap();
        for (duplicate, wanted) in [
            (info("x", 100, ""), "same server"),
            (info("y", 100, "role:slave\r\n"), "replica"),
            (info("y", 100, "cluster_enabled:1\r\n"), "cluster"),
            (Info::default(), "INFO"),
        ] {
            let why = quarantine.check_info(1)(&duplicate).unwrap_err().to_string();
            assert!(why.contains(wanted), "{why}");
        }
    }

    #[test]
    fn without_a_grace_all_vote() {
        let quarantine = register_with(Duration::ZERO);
        check(&quarantine, 0, &info("x", 0, ""));
        check(&quarantine, 0, &info("y", 0, ""));
        assert_eq!(quarantine.quarantined_until(0), None);
    }
}

//! The verdict on progress, and the promises that a break or a restart must keep. Each planted fault is beside a history in which
//! the same outcome has a reason.

use cerrojo_lab::{
    history::{
        Bounds, Delay, Event, Fault, Note, Op, Outcome, Seen, Setback, Start, Told, Transcript,
    },
    judge::{LIMIT, ProgressRule, ProgressRule::*, Rule, Ruling, judge_all},
};

use crate::script::{MS, Script};

const SERVER: &str = "server";

/// A script with notes.
#[derive(Clone)]
struct Story(Script, Vec<Note>);

fn story(script: Script) -> Story {
    story_on(&[SERVER], script)
}

fn story_on(servers: &[&str], script: Script) -> Story {
    let bounds = Bounds {
        at_ns: 0,
        call_limit_ms: 2000,
        recovery_ms: 1000,
        hand_off_ms: 3000,
        late_end_ms: 100,
        silent_waiter_ms: 5000,
        validity_percent: 99,
        sends_copies: false,
        has_races: false,
    };
    let servers = servers.iter().map(ToString::to_string).collect();
    let start = Event::Start(Start { servers, ..Start::default() });
    Story(script.with(start), vec![Note::Bounds(bounds)])
}

impl Story {
    fn told(self, client: &str, told: Told, ms: [u64; 2]) -> Self {
        let ([at_ns, until_ns], names) = (ms.map(|ms| ms * MS), vec!["job".into()]);
        let client = client.into();
        self.with(Note::Setback(Setback {
            at_ns,
            until_ns,
            client,
            names,
            told,
            share: None,
            why: None,
        }))
    }

    fn delay(self, on: &str, ms: [u64; 2], by_ms: Option<u64>) -> Self {
        let ([at_ns, until_ns], on) = (ms.map(|ms| ms * MS), vec![on.into()]);
        self.with(Note::Delay(Delay { at_ns, until_ns, on, by_ms, ..Delay::default() }))
    }

    fn seen(self, owner: &str, ms: [u64; 2]) -> Self {
        let ([at_ns, until_ns], owner) = (ms.map(|ms| ms * MS), owner.into());
        self.with(Note::Seen(Seen {
            at_ns,
            until_ns,
            client: "x".into(),
            name: "job".into(),
            owner,
        }))
    }

    fn fault(self, on: &str, ms: [u64; 2]) -> Self {
        let ([at_ns, until_ns], on) = (ms.map(|ms| ms * MS), vec![on.into()]);
        Self(self.0.with(Event::Fault(Fault { at_ns, until_ns, on, ..Fault::default() })), self.1)
    }

    fn with_copies(self) -> Self {
        self.bounded(|bounds| bounds.sends_copies = true)
    }

    fn bounded(mut self, change: impl FnOnce(&mut Bounds)) -> Self {
        let Some(Note::Bounds(bounds)) = self.1.first_mut() else { panic!("no bounds") };
        change(bounds);
        self
    }

    /// Changes the last setback.
    fn wanting(mut self, change: impl FnOnce(&mut Setback)) -> Self {
        let Some(Note::Setback(setback)) = self.1.last_mut() else { panic!("no setback") };
        change(setback);
        self
    }

    fn with(mut self, note: Note) -> Self {
        self.1.push(note);
        self
    }

    fn text(&self) -> String {
        self.1
            .iter()
            .fold(self.0.lines(), |text, it| text + &serde_json::to_string(it).unwrap() + "\n")
    }

    fn broken(&self) -> Vec<ProgressRule> {
        let progress = judge_all(&Transcript::parse(&self.text()).unwrap(), LIMIT).progress;
        assert!(progress.judged > 0);
        progress.findings.iter().map(|finding| finding.rule).collect()
    }
}

/// `a` has the lock for a second.
fn held() -> Script {
    Script::default().grant("a", [0, 1])
}

fn held_for(ttl_ms: u64) -> Script {
    held().asked(|ask| ask.ttl_ms = Some(ttl_ms))
}

fn refused(script: Script, who: &str, ms: [u64; 2]) -> Script {
    script.call(who, Op::Acquire, ms, Outcome::Refused)
}

/// `b` tries at that time, and is refused.
fn try_at(script: Script, ms: u64) -> Story {
    story(refused(script, "b", [ms, ms + 1])).told("b", Told::Refused, [ms, ms + 2])
}

#[test]
fn a_clean_up_after_a_break_must_not_end_what_another_client_was_promised() {
    let broken = || held().ok("x/a", Op::BreakAtExpiry, [100, 101]);
    let entered = |script: Script| script.ok("a", Op::Abandon, [300, 301]).grant("b", [400, 401]);
    assert_eq!(entered(broken()).broken(), []);
    assert_eq!(entered(broken().ok("script/a", Op::Renew, [50, 51])).broken(), [Rule::TwoGrants]);
    let told = || broken().sure("script/a", [2, 990]);
    assert_eq!(entered(told()).sure("b", [401, 1390]).broken(), [Rule::TwoBeliefs]);
    let at_once = told().ok("x/a", Op::Break, [200, 201]);
    assert_eq!(entered(at_once).sure("b", [401, 1390]).broken(), []);
}

#[test]
fn a_script_is_at_fault_if_it_stays_sure_after_a_release_by_one_of_its_processes() {
    let released = |by: &'static str| {
        let script = held().sure("script/a", [2, 990]).ok("x/a", Op::Release, [10, 11]);
        let script =
            script.asked(|ask| ask.client = by.into()).answered(|it| it.client = by.into());
        script.sure("b", [20, 1000]).broken()
    };
    assert_eq!(released("script/17"), [Rule::TwoBeliefs]);
    assert_eq!(released("scripts/17"), []);
}

#[test]
fn a_lease_that_was_refused_as_ended_is_not_renewed_after_a_restart() {
    let ended = || held().call("a", Op::Renew, [2000, 2001], Outcome::Refused);
    let renewed = |script: Script| script.ok("a", Op::Renew, [5000, 5001]);
    assert_eq!(
        story(renewed(ended())).fault(SERVER, [3000, 4000]).0.broken(),
        [Rule::StaleSuccess]
    );
    assert_eq!(renewed(ended().loss([3000, 4000])).broken(), []);
    assert_eq!(ended().ok("a", Op::Renew, [1990, 2002]).broken(), []);
}

#[test]
fn a_lease_that_was_broken_or_released_is_renewed_only_after_a_crash_at_that_moment() {
    for end in [Op::Break, Op::BreakAtExpiry, Op::Release] {
        let ended =
            || held_for(30_000).ok("x/a", end, [10, 11]).answered(|it| it.owner = Some("a".into()));
        let renewed = || ended().ok("a", Op::Renew, [9000, 9001]);
        let crashed = |ms| story(renewed()).fault(SERVER, ms).0.broken();
        assert_eq!(crashed([5000, 6000]), [Rule::StaleSuccess], "{end}");
        assert_eq!(crashed([500, 6000]), [], "{end}");
    }
}

#[test]
fn a_refused_renewal_ends_only_a_lease_that_had_begun() {
    let renewed = |script: Script| {
        script.call("s/a", Op::Renew, [100, 101], Outcome::Refused).ok("s/a", Op::Renew, [600, 601])
    };
    assert_eq!(renewed(Script::default().grant("a", [0, 500])).broken(), []);
    let older_than_the_history = Script::default().ok("a", Op::Renew, [0, 1]);
    assert_eq!(renewed(older_than_the_history).broken(), [Rule::StaleSuccess]);
}

#[test]
fn a_restart_lengthens_only_the_leases_that_have_not_ended() {
    assert_eq!(try_at(held(), 4500).fault(SERVER, [3000, 4000]).broken(), [NeedlessRefusal]);
    assert_eq!(try_at(held(), 4500).fault(SERVER, [900, 4000]).broken(), []);
    let renewed = || story(held().ok("a", Op::Renew, [4500, 4501]));
    assert_eq!(renewed().fault(SERVER, [3000, 4000]).broken(), [LateRenewal]);
    assert_eq!(renewed().fault(SERVER, [900, 4000]).broken(), []);
}

#[test]
fn the_store_must_not_show_an_earlier_end_than_it_has_promised() {
    let renewed = || held().ok("s/a", Op::Renew, [10, 11]).asked(|ask| ask.ttl_ms = Some(140_000));
    assert_eq!(story(renewed()).seen("a", [500, 134_600]).broken(), [ShortenedLease]);
    assert_eq!(story(renewed()).seen("a", [500, 139_000]).broken(), []);
    assert_eq!(story(renewed()).seen("a", [5, 1000]).broken(), []);
    assert_eq!(story(renewed().loss([100, 200])).seen("a", [500, 134_600]).broken(), []);
    let again = renewed().ok("a", Op::Release, [20, 21]).grant("a", [30, 31]);
    assert_eq!(story(again).seen("a", [500, 1030]).broken(), []);
}

#[test]
fn an_approximate_store_may_show_an_earlier_end_while_a_node_is_down() {
    let on_one = story(held_for(90_000)).seen("a", [500, 15_000]);
    assert_eq!(on_one.fault(SERVER, [400, 600]).broken(), [ShortenedLease]);
    let seen = |script| story_on(&[SERVER, "second"], script).seen("a", [500, 15_000]);
    let (approximate, fenced) = (|| seen(held_for(90_000)), seen(held_for(90_000).token(1)));
    assert_eq!(approximate().fault(SERVER, [400, 600]).broken(), []);
    assert_eq!(approximate().fault(SERVER, [300, 400]).broken(), [ShortenedLease]);
    assert_eq!(approximate().fault("a", [400, 600]).broken(), [ShortenedLease]);
    assert_eq!(fenced.fault(SERVER, [400, 600]).broken(), [ShortenedLease]);
}

#[test]
fn an_approximate_store_may_show_an_earlier_end_after_a_release_in_doubt() {
    let shortens = |held: Script, servers, at_ms, outcome| {
        let script = held.call("a", Op::Release, [at_ms, 1400], outcome);
        story_on(servers, script).seen("a", [500, 2000]).broken().contains(&ShortenedLease)
    };
    let (held, several) = (|| held_for(90_000), &[SERVER, "second"][..]);
    assert!(!shortens(held(), several, 400, Outcome::Unknown));
    assert!(shortens(held(), several, 600, Outcome::Unknown));
    assert!(shortens(held(), several, 400, Outcome::Refused));
    assert!(shortens(held(), &[SERVER], 400, Outcome::Unknown));
    assert!(shortens(held().token(1), several, 400, Outcome::Unknown));
}

#[test]
fn a_release_in_doubt_does_not_excuse_a_later_promise() {
    for op in [Op::Renew, Op::Acquire] {
        let broken = |until_ms| {
            let released = held_for(90_000).call("a", Op::Release, [400, 1400], Outcome::Unknown);
            let script = released.ok("a", op, [1500, 1510]).asked(|ask| ask.ttl_ms = Some(60_000));
            story_on(&[SERVER, "second"], script).seen("a", [2000, until_ms]).broken()
        };
        assert_eq!(broken(4000), [ShortenedLease], "{op:?}");
        assert_eq!(broken(61_500), [], "{op:?}");
    }
}

#[test]
fn the_store_must_not_show_a_lease_that_has_ended() {
    let seen_at = |script, ms| story(script).seen("a", [ms, ms + 1000]);
    assert_eq!(seen_at(held(), 1000).broken(), []);
    assert_eq!(seen_at(held(), 4500).fault(SERVER, [3000, 4000]).broken(), [LeftTaken]);
    assert_eq!(seen_at(held(), 4500).fault(SERVER, [900, 4000]).broken(), []);
    assert_eq!(seen_at(held().loss([3000, 4000]), 4500).broken(), []);
    let broken =
        |answered_ms| Script::default().grant("a", [0, answered_ms]).ok("x/a", Op::Break, [10, 20]);
    assert_eq!(seen_at(broken(5), 500).broken(), [LeftTaken]);
    assert_eq!(seen_at(broken(30), 500).broken(), []);
    let released = || held().ok("a", Op::Release, [10, 20]);
    assert_eq!(seen_at(released(), 15).broken(), []);
    let alike = Script::default().grant("worker-1-a", [0, 1]).sharing("shared");
    let alike = alike.grant("worker-1-b", [2, 3]).sharing("shared");
    let alike = story(alike.ok("worker-1-b", Op::Release, [4, 5]));
    assert_eq!(alike.seen("worker-1-a", [500, 1000]).broken(), []);
    assert_eq!(seen_at(released(), 500).fault("a", [0, 400]).broken(), [LeftTaken]);
}

#[test]
fn a_guard_starts_with_the_validity_that_was_asked_for() {
    let sure = |until_ms| story(held_for(30_000).sure("a", [1, until_ms]));
    assert_eq!(sure(2000).broken(), [ShortValidity]);
    assert_eq!(sure(15_000).broken(), []);
}

#[test]
fn a_loss_needs_an_end_or_an_outage_that_the_lease_need_not_survive() {
    let lost = |script| story(script).told("a", Told::Lost, [0, 20_000]);
    let long = || held_for(30_000);
    assert_eq!(lost(long()).delay(SERVER, [10, 2500], None).broken(), [NeedlessLoss]);
    assert_eq!(lost(long()).fault("a", [10, 2500]).broken(), [NeedlessLoss]);
    assert_eq!(lost(long()).delay("a", [0, 20_000], Some(800)).broken(), [NeedlessLoss]);
    assert_eq!(lost(long()).delay("b", [10, 15_000], None).broken(), [NeedlessLoss]);
    assert_eq!(lost(long()).delay("a", [10, 15_000], None).broken(), []);
    assert_eq!(lost(held()).delay(SERVER, [10, 2500], None).broken(), []);
    assert_eq!(lost(long().ok("x/a", Op::BreakAtExpiry, [5, 6])).broken(), []);
    assert_eq!(lost(long().ok("x/a", Op::Release, [5, 6])).broken(), []);
    assert_eq!(lost(long().loss([5, 6])).broken(), []);
    let of_another = long().ok("x/b", Op::BreakHolder, [5, 6]);
    assert_eq!(lost(of_another).broken(), [NeedlessLoss]);
}

#[test]
fn an_outage_that_a_lease_has_survived_is_no_reason_for_a_later_loss() {
    let renew = |script: Script, ms| script.ok("a", Op::Renew, [ms, ms + 1]);
    let kept = (1..20).map(|third| third * 10_000).fold(held_for(30_000), renew);
    let lost = story(kept).told("a", Told::Lost, [0, 215_000]);
    let twice = lost.clone().fault("a", [1000, 9000]).fault("a", [51_000, 59_000]);
    assert_eq!(twice.broken(), [NeedlessLoss]);
    assert_eq!(lost.fault("a", [195_000, 215_000]).broken(), []);
}

#[test]
fn a_lease_that_nobody_keeps_is_lost_only_after_its_ttl() {
    let renewed = |ms| {
        let script = held().call("s/a", Op::Renew, [ms, ms + 1], Outcome::Refused);
        story(script).told("s", Told::Lost, [ms, ms + 2]).broken()
    };
    assert_eq!(renewed(500), [NeedlessLoss]);
    assert_eq!(renewed(995), []);
}

#[test]
fn of_several_who_try_a_free_lock_one_gets_it() {
    let tries = || refused(refused(Script::default(), "b", [0, 30]), "c", [1, 31]);
    let told =
        |script| story(script).told("b", Told::Refused, [0, 32]).told("c", Told::Refused, [0, 32]);
    assert_eq!(told(tries()).broken(), [NeedlessRefusal; 2]);
    assert_eq!(told(tries()).delay("b", [0, 99], Some(30)).broken(), [NeedlessRefusal; 2]);
    assert_eq!(told(tries()).delay(SERVER, [0, 5000], None).broken(), [NeedlessRefusal; 2]);
    assert_eq!(told(tries()).fault(SERVER, [0, 5000]).broken(), [NeedlessRefusal; 2]);
    assert_eq!(told(tries().grant("a", [2, 33])).broken(), []);
}

#[test]
fn an_outage_is_no_reason_for_a_refusal() {
    assert_eq!(try_at(Script::default(), 500).fault(SERVER, [0, 1000]).broken(), [NeedlessRefusal]);
}

#[test]
fn a_refusal_needs_a_holder_that_excludes_or_a_waiter_behind_one() {
    let released = || held().ok("a", Op::Release, [10, 11]);
    assert_eq!(try_at(held(), 500).broken(), []);
    assert_eq!(try_at(held(), 1200).broken(), [NeedlessRefusal]);
    assert_eq!(try_at(released(), 500).broken(), [NeedlessRefusal]);
    assert_eq!(try_at(refused(released(), "w", [5, 600]), 500).broken(), []);
    assert_eq!(try_at(held().ok("x/a", Op::Break, [10, 11]), 500).broken(), [NeedlessRefusal]);
    // The crash may have lost the release.
    assert_eq!(try_at(released(), 500).fault(SERVER, [20, 30]).broken(), []);

    assert_eq!(
        try_at(held().call("a", Op::Release, [10, 11], Outcome::Refused), 500).broken(),
        [NeedlessRefusal]
    );
}

#[test]
fn only_a_far_waiter_that_may_have_lost_a_race_leaves_its_place_behind() {
    // `c` is refused at 5 s, and `b` finds the lock free.
    let story = |asked_ms, renewed_ms, tried_ms| {
        let renewed = held_for(60_000).ok("a", Op::Renew, [renewed_ms, renewed_ms + 1]);
        let waited = refused(renewed, "c", [asked_ms, 5_000]).asked(|ask| ask.ttl_ms = Some(1_000));
        try_at(waited.ok("a", Op::Release, [5_100, 5_101]), tried_ms)
            .bounded(|bounds| bounds.has_races = true)
    };
    let far = |story: Story| story.delay("c", [0, 5_500], Some(300));
    let raced = story(1_000, 4_700, 6_000);
    assert_eq!(far(raced.clone()).broken(), []);
    let stalled = raced.clone().delay("c", [3_700, 4_300], None).delay("c", [4_350, 4_950], None);
    assert_eq!(stalled.broken(), []);
    for (why, story) in [
        ("no races", far(raced.clone()).bounded(|bounds| bounds.has_races = false)),
        ("near", raced.clone().delay("c", [0, 5_500], Some(10))),
        ("near again", raced.clone().delay("c", [0, 2_100], Some(300))),
        ("an earlier fault", raced.fault("c", [100, 900])),
        ("a short wait", far(story(4_500, 4_700, 6_000))),
        ("no rival", far(story(1_000, 2_000, 6_000))),
        ("an earlier rival", far(story(3_900, 3_100, 6_000))),
        ("the place has ended", far(story(1_000, 4_700, 12_000))),
    ] {
        assert_eq!(story.broken(), [NeedlessRefusal], "{why}");
    }
}

#[test]
fn a_client_may_wait_behind_its_own_guard_until_it_hears_of_a_break() {
    let broken = |script: Script| script.sure("a", [1, 990]).ok("x/a", Op::Break, [10, 11]);
    let waits = |script, who, ms| story(script).told(who, Told::Refused, [ms, ms + 100]).broken();
    assert_eq!(waits(broken(held()), "a", 200), []);
    assert_eq!(waits(broken(held()), "b", 200), [NeedlessRefusal]);
    assert_eq!(waits(broken(held()), "a", 1000), [NeedlessRefusal]);
    assert_eq!(waits(broken(held().sharing("shared")), "a", 200), [NeedlessRefusal]);
    // The store knows of the break.
    for outcome in [Outcome::Refused, Outcome::Unknown] {
        let asked = broken(held()).call("a/next", Op::Acquire, [201, 299], outcome);
        assert_eq!(waits(asked, "a", 200), [NeedlessRefusal]);
    }

    let done = || broken(held()).done("a", 100);
    let releasing = done().call("a", Op::Release, [100, 400], Outcome::Refused);
    assert_eq!(waits(releasing, "a", 200), [NeedlessRefusal]);
    let until = |ms| story(done()).told("a", Told::Refused, [50, ms]);
    assert_eq!(until(150).broken(), []);
    assert_eq!(until(4000).broken(), [NeedlessRefusal]);
    assert_eq!(until(4000).fault("a", [90, 3900]).broken(), []);
}

#[test]
fn a_share_is_refused_only_where_it_does_not_fit() {
    let tries = |script, share: &str| {
        let story = story(refused(script, "b", [500, 501]).sharing(share));
        let story = story.told("b", Told::Refused, [500, 502]);
        story.wanting(|setback| setback.share = share.parse().ok()).broken()
    };
    assert_eq!(try_at(held().sharing("shared"), 500).broken(), []);
    assert_eq!(tries(held().sharing("shared"), "shared"), [NeedlessRefusal]);
    assert_eq!(tries(held(), "shared"), []);
    assert_eq!(tries(held().ok("a", Op::Downgrade, [10, 11]), "shared"), [NeedlessRefusal]);
    assert_eq!(tries(held().sharing("1/3"), "2/3"), [NeedlessRefusal]);
    assert_eq!(tries(held().sharing("1/3").grant("c", [5, 6]).sharing("1/3"), "2/3"), []);
}

#[test]
fn the_first_name_of_a_set_is_no_reason_to_refuse_the_second() {
    let both = |story: Story| story.wanting(|setback| setback.names.push("other".into())).broken();
    assert_eq!(both(story(held()).told("a", Told::Refused, [0, 10])), [NeedlessRefusal]);
    assert_eq!(both(story(held()).told("b", Told::Refused, [0, 10])), []);
    let given_back = held().sure("a", [1, 990]).ok("a", Op::Release, [8, 9]);
    assert_eq!(both(story(given_back).told("a", Told::Refused, [0, 10])), [NeedlessRefusal]);
}

#[test]
fn an_exclusive_grant_shows_that_all_earlier_leases_have_ended() {
    let since = |script: Script| script.grant("c", [2000, 2001]).ok("c", Op::Release, [2010, 2011]);
    let refused = |script| try_at(script, 3500).fault("a", [500, 3000]).broken();
    assert_eq!(refused(held()), []);
    assert_eq!(refused(since(held())), [NeedlessRefusal]);
    let restored = || held().ok("a", Op::Release, [10, 11]).loss([100, 200]);
    assert_eq!(refused(restored()), []);
    assert_eq!(refused(since(restored())), [NeedlessRefusal]);
}

#[test]
fn a_late_acquire_of_an_owner_that_has_released_takes_nothing() {
    let unheard = || Script::default().call("a", Op::Acquire, [0, 2000], Outcome::Unknown);
    let late = |script| try_at(script, 7500).fault("a", [0, 7000]).broken();
    assert_eq!(late(unheard()), []);
    let released = unheard().grant("a", [2100, 2101]).ok("a", Op::Release, [3000, 3001]);
    assert_eq!(late(released), [NeedlessRefusal]);
    assert_eq!(late(unheard().ok("a", Op::Abandon, [2100, 2101])), [NeedlessRefusal]);
}

#[test]
fn only_the_acquire_of_a_program_that_ends_may_be_granted_after_its_clean_up() {
    let dropped = || Script::default().call("a", Op::Acquire, [0, 400], Outcome::Unknown);
    let cleaned = |script: Script, outcome| script.call("a", Op::Abandon, [403, 404], outcome);
    let late = |script, ms| try_at(script, ms).fault("a", [0, 1500]).broken();
    assert_eq!(late(cleaned(dropped(), Outcome::Refused), 2000), []);
    assert_eq!(late(cleaned(dropped(), Outcome::Refused), 60_000), [NeedlessRefusal]);
    assert_eq!(late(cleaned(dropped(), Outcome::Ok), 2000), [NeedlessRefusal]);
    let after_the_fault = try_at(cleaned(dropped(), Outcome::Refused), 2000).fault("a", [0, 300]);
    assert_eq!(after_the_fault.broken(), [NeedlessRefusal]);
    let alive = cleaned(dropped(), Outcome::Refused).call(
        "a",
        Op::BreakAtExpiry,
        [500, 501],
        Outcome::Refused,
    );
    assert_eq!(late(alive, 2000), [NeedlessRefusal]);
    let mut failed = dropped();
    let Some(Event::Answer(answer)) = failed.0.last_mut() else { panic!("no answer") };
    answer.why = Some("the connection broke".into());
    assert_eq!(late(cleaned(failed, Outcome::Refused), 2000), [NeedlessRefusal]);
}

#[test]
fn a_clean_up_through_lock_servers_may_overtake_a_dropped_acquire_without_a_fault() {
    let dropped = || Script::default().call("a", Op::Acquire, [0, 1], Outcome::Unknown);
    let cleaned = |outcome| dropped().call("a", Op::Abandon, [2, 4], outcome);
    let seen = |script, ms| story(script).seen("a", [ms, ms + 500]);
    assert_eq!(seen(cleaned(Outcome::Refused), 500).with_copies().broken(), []);
    assert_eq!(seen(cleaned(Outcome::Refused), 500).broken(), [LeftTaken]);
    assert_eq!(seen(cleaned(Outcome::Refused), 9000).with_copies().broken(), [LeftTaken]);
    assert_eq!(seen(cleaned(Outcome::Ok), 500).with_copies().broken(), [LeftTaken]);
    let alive = cleaned(Outcome::Refused).call("a", Op::BreakAtExpiry, [5, 6], Outcome::Refused);
    assert_eq!(seen(alive, 500).with_copies().broken(), [LeftTaken]);
    let elsewhere = cleaned(Outcome::Refused).grant("a", [5, 6]).asked(|it| it.name = "b".into());
    assert_eq!(seen(elsewhere, 500).with_copies().broken(), [LeftTaken]);
    let other = cleaned(Outcome::Refused).grant("b", [5, 6]).asked(|it| it.name = "b".into());
    assert_eq!(seen(other, 500).with_copies().broken(), []);
}

#[test]
fn without_a_fault_a_clean_up_overtakes_only_an_acquire_that_was_just_sent() {
    let cleaned = |dropped_ms, cleaned_ms: u64| {
        let dropped = Script::default().call("a", Op::Acquire, [0, dropped_ms], Outcome::Unknown);
        let cleaned =
            dropped.call("a", Op::Abandon, [cleaned_ms, cleaned_ms + 1], Outcome::Refused);
        story(cleaned).seen("a", [500, 1000]).with_copies()
    };
    assert_eq!(cleaned(98, 99).broken(), []);
    assert_eq!(cleaned(100, 101).broken(), [LeftTaken]);
    assert_eq!(cleaned(1, 101).broken(), [LeftTaken]);
    assert_eq!(cleaned(300, 301).delay("a", [0, 210], None).broken(), []);
    assert_eq!(cleaned(300, 301).delay("a", [0, 190], None).broken(), [LeftTaken]);
}

#[test]
fn on_an_approximate_store_the_renewal_of_another_client_may_undo_a_release() {
    let is_left = |script: Script, servers: &[&str], ms| {
        story_on(servers, script).seen("a", [ms, ms + 1000]).broken().contains(&LeftTaken)
    };
    let (release, several) = (|it: Script| it.ok("a", Op::Release, [100, 300]), [SERVER, "second"]);
    let renewed = |script: Script, by, ms| script.ok(by, Op::Renew, ms);
    let undone = || renewed(release(held()), "x/a", [200, 400]);
    assert!(!is_left(undone(), &several, 500));
    assert!(!is_left(release(renewed(held(), "x/a", [50, 150])), &several, 500));
    assert!(!is_left(release(held()).ok("x/a", Op::Resume, [200, 400]), &several, 500));
    assert!(is_left(release(held()).ok("x/a", Op::Downgrade, [200, 400]), &several, 500));
    assert!(is_left(undone(), &several, 5000));
    assert!(is_left(undone(), &[SERVER], 500));
    assert!(is_left(undone().ok("x/a", Op::Release, [410, 420]), &several, 500));
    assert!(is_left(renewed(release(held().token(1)), "x/a", [200, 400]), &several, 500));
    assert!(is_left(renewed(release(held()), "a", [200, 400]), &several, 500));
    assert!(is_left(renewed(release(held()), "x/b", [200, 400]), &several, 500));
    assert!(is_left(renewed(release(held()), "x/a", [310, 400]), &several, 500));
    assert!(is_left(release(renewed(held(), "x/a", [50, 90])), &several, 500));
    let refused = release(held()).call("x/a", Op::Renew, [200, 400], Outcome::Refused);
    assert!(is_left(refused, &several, 500));
}

#[test]
fn a_copy_that_a_stopped_server_has_held_up_may_be_granted_after_the_release() {
    let released = || Script::default().grant("a", [100, 700]).ok("a", Op::Release, [710, 711]);
    let stopped = |story: Story, ms| story.delay(SERVER, ms, None);
    let late = |script, ms| stopped(try_at(script, ms).seen("a", [ms, ms + 900]), [100, 1500]);
    assert_eq!(late(released(), 1600).broken(), [LeftTaken, NeedlessRefusal]);
    assert_eq!(late(released(), 1600).with_copies().broken(), []);
    assert_eq!(late(released(), 9000).with_copies().broken(), [LeftTaken, NeedlessRefusal]);
    let since = released().grant("c", [2600, 2601]).ok("c", Op::Release, [2610, 2611]);
    assert_eq!(late(since, 2700).with_copies().broken(), [LeftTaken, NeedlessRefusal]);
    let after_the_call = stopped(try_at(released(), 2600), [800, 2500]);
    assert_eq!(after_the_call.with_copies().broken(), [NeedlessRefusal]);
}

/// The server is stopped from the start, and clients send copies.
fn with_stopped_server(story: Story) -> Vec<ProgressRule> {
    story.delay(SERVER, [0, 1500], None).with_copies().broken()
}

#[test]
fn a_call_that_was_answered_at_once_has_no_copy() {
    let released = |script: Script| try_at(script.ok("a", Op::Release, [710, 711]), 1600);
    let quick = Script::default().grant("a", [100, 102]);
    assert_eq!(with_stopped_server(released(quick.clone())), [NeedlessRefusal]);
    let cut = released(quick).fault(SERVER, [0, 1500]);
    assert_eq!(cut.with_copies().broken(), []);
    let given_up = Script::default().call("a", Op::Acquire, [100, 102], Outcome::Unknown);
    assert_eq!(with_stopped_server(released(given_up)), []);
}

#[test]
fn a_copy_takes_nothing_more_while_its_owner_holds() {
    let tries = |script, share: &str| {
        let story = story(refused(script, "b", [800, 801]).sharing(share));
        let story = story.told("b", Told::Refused, [800, 802]);
        with_stopped_server(story.wanting(|setback| setback.share = share.parse().ok()))
    };
    let permit = || Script::default().takes("a", "1/2", [100, 700]);
    assert_eq!(tries(permit(), "1/2"), [NeedlessRefusal]);
    assert_eq!(tries(permit(), "2/2"), []);
    let reader = Script::default().grant("a", [100, 700]).ok("a", Op::Downgrade, [710, 711]);
    assert_eq!(tries(reader, "shared"), [NeedlessRefusal]);
}

/// The copy is a writer's, and so keeps a reader out.
#[test]
fn a_copy_may_be_granted_as_soon_as_the_lease_may_have_ended() {
    let reader = || Script::default().grant("a", [100, 700]).ok("a", Op::Downgrade, [710, 711]);
    let tries = |script, ms| {
        let story = story(refused(script, "b", [ms, ms + 1]).sharing("shared"));
        let story = story.told("b", Told::Refused, [ms, ms + 2]);
        with_stopped_server(story.wanting(|it| it.share = "shared".parse().ok()))
    };
    for (who, end) in [("a", Op::Release), ("x/a", Op::Break)] {
        assert_eq!(tries(reader().call(who, end, [720, 721], Outcome::Unknown), 800), []);
        let later = reader().call(who, end, [900, 901], Outcome::Unknown);
        assert_eq!(tries(later, 800), [NeedlessRefusal]);
    }
    assert_eq!(tries(reader(), 1200), []);
    assert_eq!(tries(reader().ok("a", Op::Renew, [900, 901]), 1200), [NeedlessRefusal]);
}

#[test]
fn a_copy_outlasts_later_holds_of_its_owner() {
    let cleaned = Script::default().call("a", Op::Acquire, [100, 700], Outcome::Unknown);
    let again = cleaned.ok("a", Op::Abandon, [710, 711]).grant("a", [720, 721]);
    let seen = story(again.ok("a", Op::Release, [730, 731])).seen("a", [1600, 2500]);
    assert_eq!(with_stopped_server(seen), []);
}

#[test]
fn a_client_may_ask_while_it_dies() {
    let mut script = Script::default().died("a", 100);
    let Some(Event::Died(died)) = script.0.last_mut() else { panic!("no death") };
    died.until_ns = Some(200 * MS);
    let asked = script.grant("a", [150, 151]).unanswered();
    assert_eq!(with_stopped_server(try_at(asked, 9900)), [NeedlessRefusal]);
}

#[test]
fn refusals_with_copies_are_no_reason_for_each_other() {
    let both = refused(refused(Script::default(), "b", [100, 700]), "c", [100, 700]);
    let told = |story: Story, who| story.told(who, Told::Refused, [100, 700]);
    let both = told(told(story(both), "b"), "c");
    assert_eq!(with_stopped_server(both), [NeedlessRefusal, NeedlessRefusal]);
    let left = held().ok("a", Op::Release, [600, 601]);
    let later = try_at(refused(left, "c", [100, 700]), 1600);
    assert_eq!(with_stopped_server(later), []);
}

#[test]
fn an_error_needs_a_fault_or_a_delay_near_the_limit_of_a_call() {
    let failed = || story(held()).told("b", Told::Failed, [5000, 7000]);
    assert_eq!(failed().broken(), [NeedlessError]);
    assert_eq!(failed().delay("b", [5000, 5500], None).broken(), [NeedlessError]);
    assert_eq!(failed().delay("b", [0, 9000], Some(30)).broken(), [NeedlessError]);
    assert_eq!(failed().fault("b", [1000, 3000]).broken(), [NeedlessError]);
    assert_eq!(failed().fault("b", [4500, 4500]).broken(), []);
    assert_eq!(failed().delay(SERVER, [5000, 7000], None).broken(), []);
    assert_eq!(failed().delay("b", [0, 9000], Some(800)).broken(), []);
}

#[test]
fn a_waiter_gets_a_free_lock_within_a_hand_off() {
    let waited = |ms| story(held().ok("a", Op::Release, [10, 11]).grant("b", [5, ms]));
    assert_eq!(waited(3000).broken(), []);
    assert_eq!(waited(3100).broken(), [NeedlessWait]);
    assert_eq!(waited(3100).delay("b", [20, 500], None).broken(), []);
    assert_eq!(waited(60_000).fault("b", [20, 21]).broken(), [NeedlessWait]);
}

#[test]
fn progress_is_judged_only_with_bounds() {
    let mut story = try_at(Script::default(), 500);
    story.1.remove(0);
    let verdicts = judge_all(&Transcript::parse(&story.text()).unwrap(), LIMIT);
    assert_eq!(verdicts.progress.ruling(), Ruling::NothingToJudge);
}

#[test]
fn a_wrong_note_is_an_error_with_its_line() {
    let bounds = story(Script::default()).text();
    for (line, problem) in [
        (bounds.lines().last().unwrap(), "line 3: a history has one line of `bounds`"),
        (r#"{"event":"delay","at_ns":2,"until_ns":1,"what":""}"#, "line 3: `until_ns` is before"),
        (
            r#"{"event":"delay","at_ns":2,"until_ns":3,"what":"","by":1}"#,
            "line 3: unknown field `by`",
        ),
        (
            r#"{"event":"seen","at_ns":2,"until_ns":1,"client":"a","name":"job","owner":"a"}"#,
            "line 3: `until_ns` is before",
        ),
        (
            r#"{"event":"setback","at_ns":2,"until_ns":3,"client":"a","names":[],"told":"lost"}"#,
            "line 3: `names` is empty",
        ),
    ] {
        let error = Transcript::parse(&(bounds.clone() + line)).unwrap_err().to_string();
        assert!(error.starts_with(problem), "{error}");
    }
    let error = Transcript::parse(&bounds.replace(":99", ":990")).unwrap_err().to_string();
    assert!(error.starts_with("line 2: `validity_percent`"), "{error}");
}

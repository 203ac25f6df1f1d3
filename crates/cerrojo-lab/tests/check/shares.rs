//! The rules for readers and permits. Each planted fault stands beside a history without it.

use cerrojo::{
    Share,
    spi::{Admission, Load},
};
use cerrojo_lab::{
    history::{Op, Outcome, Value},
    judge::{
        LIMIT,
        Rule::{self, *},
        Ruling,
    },
};
use rand::{RngExt, SeedableRng, rngs::Xoshiro256PlusPlus, seq::SliceRandom};

use crate::script::{MS, Script};

/// Holders `h0`, `h1` and so on enter 10 ms apart, are sure, and stay for their TTL.
fn together(shares: &str) -> Script {
    (0..).zip(shares.split(' ')).fold(Script::default(), |script, (n, share)| {
        let (who, at_ms) = (format!("h{n}"), 10 * n);
        script.takes(&who, share, [at_ms, at_ms + 1]).sure(&who, [at_ms + 1, at_ms + 980])
    })
}

/// `a` has the share from 0 to 1000.
fn held(share: &str) -> Script {
    Script::default().takes("a", share, [0, 1])
}

#[test]
fn readers_overlap_and_so_do_permits_up_to_their_number() {
    for shares in ["shared shared shared", "1/3 1/3 1/3", "2/4 1/4 1/4"] {
        assert_eq!(together(shares).broken(), [], "{shares}");
    }
}

#[test]
fn holds_of_different_kinds_are_found_beside_each_other() {
    let pairs = [["exclusive", "shared"], ["exclusive", "1/4"], ["shared", "1/4"], ["1/4", "1/5"]];
    for [one, other] in pairs.into_iter().flat_map(|[one, other]| [[one, other], [other, one]]) {
        assert_eq!(together(&format!("{one} {other}")).broken(), [TwoGrants, TwoBeliefs]);
        assert_eq!(held(one).takes("b", other, [980, 988]).broken(), []);
    }
    let findings = together("shared exclusive").judged(LIMIT).service.findings;
    let text = "h1 was granted the lock while the lease of h0 as a reader had not ended";
    assert_eq!(findings[0].text, text);
}

#[test]
fn a_writer_is_found_beside_any_one_of_many_readers() {
    let reader = |script: Script, n: u64| {
        let who = format!("r{n}");
        let script = script.takes(&who, "shared", [0, 1]).sure(&who, [1, 980]);
        if n == 77 { script } else { script.done(&who, 5).ok(&who, Op::Release, [5, 6]) }
    };
    let script = (0..200).fold(Script::default(), reader).grant("w", [7, 8]).sure("w", [8, 980]);
    assert_eq!(script.broken(), [TwoGrants, TwoBeliefs]);
}

#[test]
fn one_permit_too_many_is_found() {
    for shares in ["1/2 1/2 1/2", "3/4 2/4", "1/1 1/1"] {
        assert_eq!(together(shares).broken(), [TooManyPermits, TooManySure], "{shares}");
    }
    let finding = &together("2/4 1/4 2/4").judged(LIMIT).service.findings[0];
    assert_eq!(finding.text, "h2 was granted 2 of 4 permits while others had 3");
    assert_eq!((finding.lines.as_slice(), finding.until_ns), (&[1, 4, 7][..], 988 * MS));
}

#[test]
fn a_holder_frees_its_own_permits_alone() {
    let full = || held("1/2").takes("b", "1/2", [2, 3]);
    let unknown = full().call("a", Op::Release, [10, 11], Outcome::Unknown);
    for one_free in [full().ok("a", Op::Release, [10, 11]), full().died("a", 10), unknown] {
        assert_eq!(one_free.clone().takes("c", "1/2", [20, 21]).broken(), []);
        assert_eq!(one_free.takes("c", "2/2", [20, 21]).broken(), [TooManyPermits]);
    }
}

#[test]
fn permits_count_once_however_often_and_by_whomever_they_are_renewed() {
    let renewed =
        |shares| together(shares).sure("h0", [300, 1280]).sure("x/h1", [310, 1290]).broken();
    assert_eq!(renewed("1/2 1/2"), []);
    assert_eq!(renewed("1/2 1/2 1/2"), [TooManyPermits, TooManySure]);
    assert_eq!(held("1/1").takes("a", "1/1", [5, 6]).broken(), []);
}

#[test]
fn the_search_finds_too_many_permits_that_no_moment_shows() {
    let waiters = |count| {
        (0..count).fold(Script::default(), |all, n| all.takes(&format!("w{n}"), "1/2", [0, 1500]))
    };
    assert_eq!(waiters(4).broken(), []);
    assert_eq!(waiters(5).broken(), [TwoGrants]);
    assert_eq!(waiters(30).judged(100).ruling(), Ruling::NotDecided);
}

#[test]
fn tokens_rise_only_between_holds_that_exclude_each_other() {
    let then = |first, second, token| {
        held(first).token(5).takes("b", second, [2000, 2001]).token(token).broken()
    };
    for share in ["shared", "1/4"] {
        assert_eq!(then(share, share, 4), []);
        assert_eq!(then(share, share, 5), [TokenOrder]);
    }
    for [one, other] in [["exclusive", "shared"], ["exclusive", "1/4"], ["shared", "1/4"]] {
        assert_eq!([then(one, other, 4), then(other, one, 4)], [[TokenOrder]; 2]);
        assert_eq!([then(one, other, 6), then(other, one, 6)], [[]; 2]);
    }
}

#[test]
fn a_writer_that_has_waited_needs_a_token_above_those_of_all_readers() {
    let writer = |token| {
        let readers = held("shared").token(7).takes("b", "shared", [2, 3]).token(5);
        readers.grant("w", [0, 1500]).token(token).broken()
    };
    assert_eq!(writer(8), []);
    assert_eq!(writer(6), [TokenOrder]);
}

#[test]
fn a_downgrade_lets_in_readers_and_nobody_else() {
    for outcome in [Outcome::Ok, Outcome::Refused, Outcome::Unknown] {
        let then = |share, at_ms| {
            let script = held("exclusive").sure("a", [1, 980]);
            let script = script.call("a", Op::Downgrade, [100, 110], outcome);
            script.takes("b", share, [50, at_ms]).sure("b", [at_ms, 980]).broken()
        };
        assert_eq!(then("shared", 101), []);
        for (share, at_ms) in [("shared", 99), ("exclusive", 200), ("1/4", 200)] {
            assert_eq!(then(share, at_ms), [TwoGrants, TwoBeliefs], "{share}, {outcome}");
        }
    }
}

#[test]
fn a_downgrade_renews_nothing_and_a_stale_one_must_fail() {
    let downgraded = |ms| held("exclusive").ok("a", Op::Downgrade, ms);
    assert_eq!(downgraded([900, 901]).grant("b", [1000, 1001]).broken(), []);
    assert_eq!(
        downgraded([1200, 1201]).takes("b", "shared", [1100, 1101]).broken(),
        [StaleSuccess]
    );
    assert_eq!(downgraded([20, 21]).ok("a", Op::Release, [10, 11]).broken(), [StaleSuccess]);
}

#[test]
fn a_downgrade_covers_the_next_grant_of_its_owner_only_if_it_may_be_late() {
    let again = |outcome| {
        let first = held("exclusive").call("a", Op::Downgrade, [2, 3], outcome);
        let second = first.ok("a", Op::Release, [4, 5]).grant("a", [10, 11]);
        second.takes("b", "shared", [20, 21]).broken()
    };
    assert_eq!(again(Outcome::Ok), [TwoGrants]);
    assert_eq!(again(Outcome::Unknown), []);
}

#[test]
fn a_downgraded_lease_stays_a_readers_after_a_lost_answer() {
    let retried = Script::default().call("a", Op::Acquire, [0, 1], Outcome::Unknown);
    let reading = retried.grant("a", [2, 3]).ok("a", Op::Downgrade, [10, 11]);
    let renewed = reading.takes("b", "shared", [20, 21]).ok("a", Op::Renew, [300, 301]);
    assert_eq!(renewed.clone().ok("a", Op::Renew, [600, 601]).broken(), []);
    assert_eq!(renewed.grant("c", [1100, 1101]).broken(), [TwoGrants]);
}

#[test]
fn a_break_of_all_ends_every_share_and_a_break_of_one_only_that_one() {
    let writer_after = |script: Script| script.grant("w", [50, 51]).sure("w", [51, 980]).broken();
    let broken = |op, outcome| together("shared shared").call("x/h0", op, [30, 31], outcome);
    let all = broken(Op::Break, Outcome::Ok).answered(|it| it.owner = Some("h0".into()));
    assert_eq!(writer_after(all), []);
    for outcome in [Outcome::Ok, Outcome::Unknown] {
        let one = broken(Op::BreakHolder, outcome);
        assert_eq!(writer_after(one.clone()), [TwoGrants, TwoBeliefs]);
        assert_eq!(writer_after(one.ok("x/h1", Op::BreakHolder, [32, 33])), []);
    }
    let permit_after = |op| together("1/1").ok("x/h0", op, [30, 31]).takes("b", "1/1", [50, 51]);
    assert_eq!(permit_after(Op::BreakHolderAtExpiry).broken(), [TooManyPermits]);
    let belief = permit_after(Op::BreakHolder).sure("b", [51, 980]).judged(LIMIT).belief;
    assert_eq!((belief.ruling(), belief.explained), (Ruling::Holds, 1));
}

#[test]
fn a_break_that_names_a_writer_ends_no_reader() {
    let broken = held("exclusive").ok("x", Op::Break, [10, 40]);
    let broken = broken.answered(|answer| answer.owner = Some("a".into()));
    assert_eq!(broken.takes("b", "shared", [20, 21]).grant("c", [50, 51]).broken(), [TwoGrants]);
}

#[test]
fn a_grant_whose_answer_was_lost_has_the_share_that_was_asked_for() {
    let beside_a_reader = |share| {
        let unheard = held("shared").call("b", Op::Acquire, [2, 3], Outcome::Unknown);
        unheard.sharing(share).ok("b", Op::Renew, [10, 11]).broken()
    };
    assert_eq!(beside_a_reader("shared"), []);
    assert_eq!(beside_a_reader("exclusive"), [StaleSuccess]);
}

#[test]
fn a_lease_from_before_the_history_may_have_any_share_unless_it_says() {
    let older = || held("shared").ok("b", Op::Renew, [10, 11]);
    assert_eq!(older().broken(), []);
    assert_eq!(older().sharing("1/4").broken(), [StaleSuccess]);
    assert_eq!(older().ok("a", Op::Release, [12, 13]).grant("c", [20, 21]).broken(), [TwoGrants]);
}

/// Accesses such as `r34 w33`, each with its token. The pass and the search must agree on whether they hold.
fn at_the_fence(first: &str, accesses: &str) -> Vec<Rule> {
    let access = |script: Script, (at_ms, word): (u64, &str)| {
        let (op, token) = word.split_at(1);
        let (op, value) = (if op == "r" { Op::Read } else { Op::Write }, Some(Value::default()));
        let script = script.ok("c", op, [2 * at_ms, 2 * at_ms + 1]);
        let script =
            script.asked(|ask| (ask.token, ask.value) = (token.parse().ok(), value.clone()));
        script.answered(|answer| answer.value = value)
    };
    let script = (10..).zip(accesses.split(' ')).fold(held(first), access);
    let open = access(script.clone(), (99, "w")).unanswered();
    let [by_pass, by_search] = [script, open].map(|script| script.judged(LIMIT).resource);
    assert_eq!(by_pass.ruling(), by_search.ruling());
    by_pass.findings.iter().map(|finding| finding.rule).collect()
}

#[test]
fn with_shares_a_read_is_refused_only_after_a_newer_write() {
    assert_eq!(at_the_fence("shared", "w33 r35 r34 r33 w36 r36"), []);
    for accesses in ["w35 r34", "r35 w34", "r35 r33 w34", "w34 r36 r33"] {
        assert_eq!(at_the_fence("shared", accesses), [TokenFell], "{accesses}");
    }
    assert_eq!(at_the_fence("exclusive", "r35 r34"), [TokenFell]);
}

/// Half of a TTL less its drift. All times of the random histories are multiples of it.
const UNIT_MS: u64 = 494;

#[derive(Clone, Copy, Debug)]
struct Drawn {
    share: Share,
    asked: u64,
    answered: u64,
    downgraded: Option<u64>,
    token: Option<u64>,
}

impl Drawn {
    fn at(&self, time: u64) -> Share {
        if self.downgraded.is_some_and(|at| at <= time) { Share::Shared } else { self.share }
    }

    fn is_ordered_with(&self, other: &Self) -> bool {
        let kind = std::mem::discriminant::<Share>;
        self.share.is_exclusive() || kind(&self.share) != kind(&other.share)
    }
}

/// Whether the grants after those in `began` have beginnings at which the library's own rule admits all.
fn fits(grants: &[Drawn], began: &[u64]) -> bool {
    if let Some(next) = grants.get(began.len()) {
        return (next.asked..=next.answered).any(|at| fits(grants, &[began, &[at]].concat()));
    }
    (0..grants.len()).all(|one| {
        let (grant, now) = (&grants[one], began[one]);
        let before = || (0..grants.len()).filter(|other| *other != one && began[*other] <= now);
        let live = before().filter(|other| now < began[*other] + 2);
        let load: Load = live.map(|other| grants[other].at(now)).collect();
        let mut ordered =
            before().map(|other| grants[other]).filter(|it| it.is_ordered_with(grant));
        load.admits(grant.share) == Admission::Enter && ordered.all(|it| it.token <= grant.token)
    })
}

fn draw(rng: &mut Xoshiro256PlusPlus) -> Vec<Drawn> {
    let shares = ["exclusive", "shared", "shared", "1/3", "1/3", "2/3", "2/3", "1/2"];
    let (mut tokens, has_tokens) = ([1, 2, 3, 4], rng.random_ratio(1, 2));
    tokens.shuffle(rng);
    let one = |token| {
        let share: Share = shares[rng.random_range(0..shares.len())].parse().unwrap();
        let asked = rng.random_range(0..5);
        let answered = asked + rng.random_range(0..4);
        let downgraded = (share.is_exclusive() && rng.random()).then_some(answered + 1);
        Drawn { share, asked, answered, downgraded, token: has_tokens.then_some(token) }
    };
    tokens.map(one).into()
}

#[test]
fn the_service_verdict_agrees_with_trying_every_beginning() {
    let (mut rng, mut holding) = (Xoshiro256PlusPlus::seed_from_u64(20), 0);
    for _ in 0..2000 {
        let grants = draw(&mut rng);
        let script = (0..).zip(&grants).fold(Script::default(), |script, (n, grant)| {
            let (who, ms) = (format!("w{n}"), [grant.asked, grant.answered].map(|at| at * UNIT_MS));
            let script = script.takes(&who, &grant.share.to_string(), ms);
            let script = script.answered(|answer| answer.token = grant.token);
            grant.downgraded.iter().fold(script, |script, at| {
                script.call(&who, Op::Downgrade, [at * UNIT_MS; 2], Outcome::Unknown)
            })
        });
        let holds = fits(&grants, &[]);
        assert_eq!(script.broken().is_empty(), holds, "{grants:?}");
        holding += u32::from(holds);
    }
    assert!((400..1600).contains(&holding), "{holding}");
}

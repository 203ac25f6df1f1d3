//! The rules of the judge's README, each with a history on either side of it.

use cerrojo_lab::{
    history::{Op, Outcome},
    judge::{LIMIT, Rule, Ruling},
};
use rand::{RngExt, SeedableRng, rngs::Xoshiro256PlusPlus};

use crate::script::{MS, Script, TTL_MS};

/// `a` has the lock from 0 to 1000.
fn held() -> Script {
    Script::default().grant("a", [0, 1])
}

#[test]
fn a_grant_must_wait_for_the_end_of_the_ttl_less_the_drift() {
    assert_eq!(held().grant("b", [980, 987]).broken(), [Rule::TwoGrants]);
    assert_eq!(held().grant("b", [980, 988]).broken(), []);
}

#[test]
fn a_renewal_or_a_release_moves_that_end() {
    assert_eq!(
        held().ok("a", Op::Renew, [500, 501]).grant("b", [1200, 1201]).broken(),
        [Rule::TwoGrants]
    );
    assert_eq!(
        held().call("a", Op::Renew, [500, 501], Outcome::Unknown).grant("b", [1200, 1201]).broken(),
        []
    );
    assert_eq!(held().ok("a", Op::Release, [10, 30]).grant("b", [5, 20]).broken(), []);
    assert_eq!(
        held().call("a", Op::Release, [10, 30], Outcome::Unknown).grant("b", [5, 9]).broken(),
        [Rule::TwoGrants]
    );
}

#[test]
fn a_ttl_counts_from_where_the_answer_says() {
    let shared = Script::default().grant("a", [700, 701]);
    assert_eq!(shared.clone().grant("b", [1000, 1001]).broken(), [Rule::TwoGrants]);
    assert_eq!(
        shared.answered(|answer| answer.from_ns = Some(0)).grant("b", [1000, 1001]).broken(),
        []
    );
}

#[test]
fn a_stale_renewal_or_release_must_fail() {
    for op in [Op::Renew, Op::Resume, Op::Release] {
        let overtaken = held().grant("b", [1100, 1101]);
        assert_eq!(overtaken.clone().ok("a", op, [1200, 1201]).broken(), [Rule::StaleSuccess]);
        assert_eq!(overtaken.call("a", op, [1200, 1201], Outcome::Refused).broken(), []);
    }
}

#[test]
fn a_late_release_must_not_undo_a_later_renewal() {
    let released = |until_ms| held().call("a", Op::Release, [10, until_ms], Outcome::Unknown);
    let then =
        |script: Script| script.ok("c/a", Op::Renew, [200, 201]).grant("b", [300, 301]).broken();
    assert_eq!(then(released(100)), [Rule::TwoGrants]);
    assert_eq!(then(released(250)), []);
    assert_eq!(then(released(100).unanswered()), []);
}

#[test]
fn a_call_without_an_answer_ends_with_its_client() {
    let detached = held().ok("a", Op::Detach, [2, 3]);
    let killed =
        detached.call("x/a", Op::Release, [10, 10], Outcome::Unknown).unanswered().died("x", 100);
    assert_eq!(
        killed.ok("c/a", Op::Renew, [200, 201]).grant("b", [300, 301]).broken(),
        [Rule::TwoGrants]
    );
}

#[test]
fn an_immediate_break_ends_the_lease_that_it_names() {
    let broken = |op, owner: &str| {
        let script = Script::default().grant("a/abc", [0, 1]).ok("x", op, [10, 11]);
        script.answered(|answer| answer.owner = Some(owner.into())).grant("b", [20, 21]).broken()
    };
    assert_eq!(broken(Op::Break, "ab"), []);
    assert_eq!(broken(Op::Break, "zz"), [Rule::TwoGrants]);
    assert_eq!(broken(Op::BreakAtExpiry, "ab"), [Rule::TwoGrants]);
}

#[test]
fn a_death_may_end_a_lease_unless_it_was_detached() {
    assert_eq!(held().died("a", 10).grant("b", [20, 21]).broken(), []);
    assert_eq!(
        held().ok("a", Op::Detach, [2, 3]).died("a", 10).grant("b", [20, 21]).broken(),
        [Rule::TwoGrants]
    );
}

#[test]
fn a_declared_loss_excuses_its_own_leases_and_no_token() {
    let after = |token| held().token(5).loss([10, 11]).grant("b", [20, 21]).token(token);
    assert_eq!(after(6).broken(), []);
    assert_eq!(after(5).broken(), [Rule::TokenOrder]);
    assert_eq!(after(6).grant("c", [30, 31]).token(7).broken(), [Rule::TwoGrants]);
}

#[test]
fn tokens_rise_in_real_time_and_in_the_order_of_the_leases() {
    assert_eq!(held().token(5).grant("b", [2000, 2001]).token(4).broken(), [Rule::TokenOrder]);
    let waited = |token| {
        held().token(5).ok("a", Op::Release, [50, 51]).grant("b", [0, 60]).token(token).ok(
            "b",
            Op::Release,
            [70, 71],
        )
    };
    assert_eq!(waited(6).broken(), []);
    assert_eq!(waited(4).broken(), [Rule::TokenOrder]);
}

#[test]
fn a_new_store_starts_anew_and_a_retry_finds_its_own_grant() {
    let other = held()
        .token(5)
        .grant("b", [20, 21])
        .token(1)
        .answered(|answer| answer.store = Some("new".into()));
    assert_eq!(other.broken(), []);
    assert_eq!(held().token(5).grant("a", [20, 21]).token(5).broken(), []);
}

#[test]
fn a_renewal_shows_a_grant_whose_answer_was_lost() {
    let unheard = Script::default().call("a", Op::Acquire, [0, 1], Outcome::Unknown);
    assert_eq!(unheard.clone().grant("b", [20, 21]).broken(), []);
    assert_eq!(
        unheard.ok("a", Op::Renew, [10, 11]).grant("b", [20, 21]).broken(),
        [Rule::TwoGrants]
    );
}

#[test]
fn a_lease_that_is_renewed_after_a_loss_or_a_death_counts_again() {
    let renewed =
        |script: Script| script.ok("c/a", Op::Resume, [500, 501]).grant("b", [600, 601]).broken();
    assert_eq!(renewed(held().loss([100, 200])), [Rule::TwoGrants]);
    assert_eq!(renewed(held().died("a", 100)), [Rule::TwoGrants]);
    let refused = held().call("x/a", Op::Resume, [2, 3], Outcome::Refused).died("x", 10);
    assert_eq!(refused.grant("b", [20, 21]).broken(), [Rule::TwoGrants]);
}

#[test]
fn a_restore_may_bring_a_lease_back_but_not_beside_a_newer_one() {
    let restored =
        held().token(1).ok("a", Op::Release, [5, 6]).grant("b", [7, 8]).token(2).loss([100, 200]);
    assert_eq!(restored.clone().ok("a", Op::Renew, [400, 401]).token(1).broken(), []);
    let newer = restored.grant("c", [300, 301]).token(3);
    assert_eq!(newer.ok("a", Op::Renew, [400, 401]).token(1).broken(), [Rule::StaleSuccess]);
}

#[test]
fn nothing_succeeds_for_an_owner_without_a_lease() {
    assert_eq!(held().ok("b", Op::Release, [10, 11]).broken(), [Rule::StaleSuccess]);
    assert_eq!(held().ok("b", Op::Abandon, [10, 11]).broken(), []);
    let revived = |script: Script| {
        script.ok("a", Op::Release, [10, 11]).ok("a", Op::Renew, [20, 21]).broken()
    };
    assert_eq!(revived(held()), [Rule::StaleSuccess]);
    // Its first acquire may have arrived late.
    assert_eq!(
        revived(
            Script::default().call("a", Op::Acquire, [0, 0], Outcome::Unknown).grant("a", [1, 2])
        ),
        []
    );
}

#[test]
fn an_owner_that_is_used_again_hides_nothing() {
    assert_eq!(
        held().token(7).ok("a", Op::Release, [10, 11]).grant("a", [20, 21]).token(7).broken(),
        [Rule::TokenOrder]
    );
    assert_eq!(held().token(1).grant("b/a", [20, 21]).token(2).broken(), [Rule::TwoGrants]);
    let retried = held().token(1).call("a", Op::Acquire, [10, 11], Outcome::Unknown);
    assert_eq!(retried.ok("a", Op::Renew, [20, 21]).token(1).broken(), []);
}

/// So many waiters get the lock within 2.5 TTLs, and nobody releases. Any two of them fit.
fn waiters(count: u64) -> Script {
    (0..count).fold(Script::default(), |script, n| script.grant(&format!("w{n}"), [0, 2500]))
}

#[test]
fn the_search_finds_what_no_pair_shows_and_says_when_it_gives_up() {
    assert_eq!(waiters(3).broken(), []);
    assert_eq!(waiters(4).broken(), [Rule::TwoGrants]);
    assert_eq!(waiters(30).judged(100).ruling(), Ruling::NotDecided);
}

/// Whether some order of `grants`, each a pair of times, lets every one begin after the TTL of the one before.
fn fits(free_ms: u64, grants: &[[u64; 2]]) -> bool {
    grants.is_empty()
        || (0..grants.len()).any(|first| {
            let began_ms = free_ms.max(grants[first][0]);
            let rest = [&grants[..first], &grants[first + 1..]].concat();
            began_ms <= grants[first][1] && fits(began_ms + TTL_MS - 12, &rest)
        })
}

#[test]
fn the_service_verdict_agrees_with_trying_every_order() {
    let (mut rng, mut holding) = (Xoshiro256PlusPlus::seed_from_u64(18), 0);
    for _ in 0..1000 {
        let asked = (0..5).map(|_| [rng.random_range(0..4000), rng.random_range(0..3000)]);
        let grants: Vec<_> = asked.map(|[at_ms, length_ms]| [at_ms, at_ms + length_ms]).collect();
        let script = (0..)
            .zip(&grants)
            .fold(Script::default(), |script, (n, ms)| script.grant(&format!("w{n}"), *ms));
        assert_eq!(script.broken().is_empty(), fits(0, &grants), "{grants:?}");
        holding += u32::from(fits(0, &grants));
    }
    assert!((200..800).contains(&holding), "{holding}");
}

#[test]
fn two_owners_must_not_be_sure_at_one_time() {
    let sure = || Script::default().sure("a", [0, 1000]);
    assert_eq!(sure().sure("b", [999, 2000]).broken(), [Rule::TwoBeliefs]);
    assert_eq!(sure().sure("a/b", [999, 2000]).broken(), [Rule::TwoBeliefs]);
    assert_eq!(sure().sure("b", [1000, 2000]).broken(), []);
    assert_eq!(sure().sure("b/a", [10, 2000]).broken(), []);
    assert_eq!(sure().done("a", 10).sure("b", [10, 2000]).broken(), []);
    assert_eq!(sure().died("a", 10).sure("b", [10, 2000]).broken(), []);
    assert_eq!(sure().sure("a", [5, 10]).sure("b", [10, 2000]).broken(), []);
}

#[test]
fn one_overlap_is_one_finding_however_often_both_renew() {
    let renewing =
        Script::default().sure("a", [0, 1000]).sure("b", [100, 1100]).sure("a", [300, 1300]);
    let findings = renewing.judged(LIMIT).belief.findings;
    assert_eq!(
        Vec::from_iter(findings.iter().map(|one| [one.at_ns, one.until_ns])),
        [[100 * MS, 1100 * MS]]
    );
}

#[test]
fn an_overlap_after_a_break_is_counted_and_is_no_finding() {
    let broken = held()
        .sure("a", [1, 990])
        .call("x", Op::Break, [10, 11], Outcome::Unknown)
        .sure("b", [20, 1000]);
    let belief = broken.judged(LIMIT).belief;
    assert_eq!((belief.ruling(), belief.explained), (Ruling::Holds, 1));
}

#[test]
fn a_client_that_stays_sure_after_its_own_release_is_at_fault() {
    let released = |who| {
        held().sure("a", [1, 990]).ok(who, Op::Release, [10, 11]).sure("b", [20, 1000]).broken()
    };
    assert_eq!(released("a"), [Rule::TwoBeliefs]);
    assert_eq!(released("x/a"), []);
}

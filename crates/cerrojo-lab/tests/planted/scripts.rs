//! For each fault, a script that lets it show, and the rules that it breaks.

use cerrojo::clock::sleep;
use cerrojo_lab::judge::Rule::{
    LostUpdate, StaleSuccess, TokenFell, TokenOrder, TwoBeliefs, TwoGrants,
};

use crate::{
    link::Network,
    store::Fault,
    world::{TTL, World, finds, lock, ttl},
};

#[test]
fn a_release_without_an_owner_check_is_found() {
    let rules = [StaleSuccess, TwoGrants, TwoBeliefs];
    finds(Fault::ReleaseWithoutOwnerCheck, &rules, async |World { a, b, c, .. }| {
        let stale = a.hold_and_detach().await;
        sleep(TTL).await;
        let _held = b.hold().await;
        sleep(TTL / 10).await;
        drop(a.locker.release(&lock(), stale).await);
        c.try_cycle().await;
    });
}

#[test]
fn a_renewal_without_an_owner_check_is_found() {
    finds(Fault::RenewalWithoutOwnerCheck, &[StaleSuccess], async |World { a, b, .. }| {
        let stale = a.hold_and_detach().await;
        sleep(TTL).await;
        let _held = b.hold().await;
        drop(a.locker.renew(&lock(), stale, ttl(TTL)).await);
    });
}

#[test]
fn a_renewal_that_recreates_the_lease_is_found() {
    finds(Fault::RenewalRecreates, &[StaleSuccess], async |World { a, b, .. }| {
        let stale = a.hold_and_detach().await;
        sleep(TTL).await;
        b.try_cycle().await;
        drop(a.locker.renew(&lock(), stale, ttl(TTL)).await);
    });
}

#[test]
fn a_renewal_that_shortens_the_lease_is_found() {
    finds(Fault::RenewalShortens, &[TwoGrants, TwoBeliefs], async |World { a, b, c, .. }| {
        let held = a.hold().await;
        b.locker.renew(&lock(), held.owner(), ttl(TTL / 20)).await.unwrap();
        sleep(TTL / 10).await;
        c.try_cycle().await;
    });
}

#[test]
fn a_late_release_that_undoes_a_renewal_is_found() {
    let rules = [TwoGrants, TwoBeliefs];
    finds(Fault::LateReleaseUndoesRenewal, &rules, async |World { a, b, c, .. }| {
        let owner = a.hold_and_detach().await;
        *a.link.network() = Network {
            request_takes: TTL / 10,
            gives_up_after: Some(TTL / 20),
            ..Network::default()
        };
        a.locker.release(&lock(), owner).await.unwrap_err();
        sleep(TTL / 100).await;
        let _held = b.locker.resume(&lock(), owner, ttl(TTL)).await.unwrap();
        sleep(TTL / 10).await;
        c.try_cycle().await;
    });
}

#[test]
fn a_lease_that_ends_early_is_found() {
    finds(Fault::LeaseEndsEarly, &[TwoGrants, TwoBeliefs], async |World { a, b, .. }| {
        let _held = a.hold().await;
        a.cut_off();
        sleep(TTL * 96 / 100).await;
        b.try_cycle().await;
    });
}

#[test]
fn a_quorum_that_is_off_by_one_is_found() {
    finds(Fault::QuorumOffByOne, &[TwoGrants, TwoBeliefs], async |World { a, b, .. }| {
        a.link.network().reach = 0..2;
        b.link.network().reach = 2..3;
        let _held = a.hold().await;
        b.try_cycle().await;
    });
}

#[test]
fn a_token_that_is_repeated_after_a_power_loss_is_found() {
    finds(Fault::TokenNotSaved, &[TokenOrder], async |World { a, b, store, .. }| {
        a.try_cycle().await;
        store.lock().unwrap().lose_power();
        b.try_cycle().await;
    });
}

#[test]
fn a_token_that_is_drawn_before_the_grant_is_found() {
    finds(Fault::TokenDrawnEarly, &[TokenOrder], async |World { a, b, .. }| {
        a.link.network().request_takes = TTL / 5;
        let overtake = async {
            sleep(TTL / 10).await;
            b.try_cycle().await;
        };
        tokio::join!(a.try_cycle(), overtake);
    });
}

#[test]
fn validity_that_counts_from_the_reply_is_found() {
    finds(Fault::ValidityFromReply, &[TwoGrants, TwoBeliefs], async |World { a, b, .. }| {
        a.link.network().reply_takes = TTL / 4;
        let _held = a.hold().await;
        a.cut_off();
        sleep(TTL * 4 / 5).await;
        b.hold().await.release().await.unwrap();
    });
}

#[test]
fn a_late_grant_that_is_kept_is_found() {
    finds(Fault::LateGrantKept, &[TwoGrants, TwoBeliefs], async |World { a, b, .. }| {
        let gives_up_after = Some(TTL * 3 / 2);
        *a.link.network() = Network { reply_takes: TTL * 2, gives_up_after, ..Network::default() };
        let late = async {
            let held = a.locker.acquire(lock()).ttl(ttl(TTL)).wait(TTL * 3).await;
            sleep(TTL / 10).await;
            held
        };
        let meanwhile = async {
            sleep(TTL * 5 / 4).await;
            *a.link.network() = Network::default();
            b.hold().await
        };
        drop(tokio::join!(late, meanwhile));
    });
}

#[test]
fn a_fence_that_only_writes_raise_is_found() {
    finds(
        Fault::FenceRaisedOnlyByWrites,
        &[TokenFell, LostUpdate],
        async |World { a, b, .. }| {
            let old = a.try_acquire().await.unwrap();
            let seen_by_a = a.read(&old).await.unwrap();
            a.cut_off();
            sleep(TTL).await;
            let new = b.try_acquire().await.unwrap();
            let seen_by_b = b.read(&new).await.unwrap();
            a.write_after(&old, seen_by_a).await;
            b.write_after(&new, seen_by_b).await;
        },
    );
}

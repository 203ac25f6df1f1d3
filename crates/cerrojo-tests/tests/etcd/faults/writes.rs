//! Guarded writes that arrive after they were given up.

use cerrojo::{ErrorKind, backend::etcd::Writes};
use cerrojo_tests::{
    Outcome,
    consensus::{ENDLESS_MS, overtaken::Detour},
    kind, named, ttl,
    waiter::NAME,
};
use libtest_mimic::Trial;

use super::site::{Locks, Site, Sites, connect, etcdctl};

pub(crate) fn tests(sites: &Sites) -> Vec<Trial> {
    named![|name, proof| sites.calm(name, proof);
        self::a_guarded_write_that_was_given_up_changes_nothing_after_the_next,
        self::what_is_read_after_an_empty_write_is_final,
        self::what_is_read_after_the_held_key_was_found_again_is_final,
    ]
}

/// What the holder does after a write whose outcome is unknown.
#[derive(Clone, Copy, Debug)]
enum Then {
    Write,
    WriteNothing,
    FindAgain,
}

// Proves: guarded-write
async fn a_guarded_write_that_was_given_up_changes_nothing_after_the_next(site: Site) -> Outcome {
    given_up(&site, Then::Write, "next").await
}

// Proves: guarded-write
async fn what_is_read_after_an_empty_write_is_final(site: Site) -> Outcome {
    given_up(&site, Then::WriteNothing, "before").await
}

async fn what_is_read_after_the_held_key_was_found_again_is_final(site: Site) -> Outcome {
    given_up(&site, Then::FindAgain, "before").await
}

async fn given_up(site: &Site, then: Then, expected: &str) -> Outcome {
    let detour = Detour::start(site)?;
    let store = connect(&detour.url(site)).await?;
    let guard = Locks::new(store.clone()).acquire(NAME).ttl(ttl(ENDLESS_MS)).await?;
    let (held, key) = (store.held_key(&guard).await?, format!("{}/data", site.root));
    let write = |value: &str| Writes::new().put(&key, value);
    held.write(write("before")).await?;
    detour.delay()?;
    assert_eq!(kind(held.write(write("late")).await), Some(ErrorKind::Indeterminate));
    match then {
        Then::Write => held.write(write("next")).await?,
        Then::WriteNothing => held.write(Writes::new()).await?,
        Then::FindAgain => drop(store.held_key(&guard).await?),
    }
    let value = || etcdctl(&site.servers, &["get", "--print-value-only", &key]);
    assert_eq!(value()?, expected);
    detour.arrived().await?;
    assert_eq!(value()?, expected, "after {then:?}");
    // The first `HeldKey` still works, although the key has a new version.
    held.write(write("last")).await?;
    assert_eq!(value()?, "last");
    Ok(guard.release().await?)
}

//! Logins, what they protect, and how long the servers let sessions last.

use std::{io, time::Duration};

use cerrojo::ErrorKind;
use cerrojo_tests::{
    Outcome, check_error,
    consensus::ENDLESS_MS,
    faults::{SECRET, never_shown},
    named, ttl,
    waiter::NAME,
    works,
};
use libtest_mimic::Trial;

use super::site::{Server, Site, Sites, builder, open};

/// The longest session that the servers here grant.
const LONGEST: Duration = Duration::from_secs(30);

pub(crate) fn tests(sites: &Sites) -> Vec<Trial> {
    named![|name, proof| sites.of(name, short, proof);
        self::another_login_is_refused_and_changes_nothing,
        self::a_ttl_above_the_longest_is_invalid_and_names_the_setting,
    ]
}

fn short() -> io::Result<Server> {
    builder().option("maxSessionTimeout", &LONGEST.as_millis().to_string()).start()
}

fn url(site: &Site, login: &str) -> String {
    site.url("").replacen("//", &format!("//{login}"), 1)
}

async fn another_login_is_refused_and_changes_nothing(site: Site) -> Outcome {
    let locks = open(&url(&site, &format!("client:{SECRET}@"))).await?;
    let held = locks.acquire(NAME).ttl(ttl(5_000)).await?;
    for login in [String::new(), format!("client:{SECRET}-@"), format!("other:{SECRET}@")] {
        let error = open(&url(&site, &login)).await.map(drop).unwrap_err();
        never_shown(&error);
        check_error(&error, &[ErrorKind::Invalid], &["password is wrong"])?;
    }
    held.release().await?;
    works(&locks, NAME).await
}

async fn a_ttl_above_the_longest_is_invalid_and_names_the_setting(site: Site) -> Outcome {
    let locks = site.locks().await?;
    let refused = locks.acquire(NAME).ttl(ttl(ENDLESS_MS)).await.map(drop).unwrap_err();
    check_error(&refused, &[ErrorKind::Invalid], &["55s", "30s", "maxSessionTimeout"])?;
    let guard = locks.acquire(NAME).ttl(LONGEST.try_into()?).await?;
    Ok(guard.release().await?)
}

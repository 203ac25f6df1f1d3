//! Users, their passwords, and the tokens that servers give for them.

use std::{io, sync::Arc, time::Duration};

use cerrojo::{ErrorKind, LeaseState, clock};
use cerrojo_testbed::Certificates;
use cerrojo_tests::{
    Outcome, check_error,
    consensus::{ENDLESS_MS, Servers},
    faults::{SECRET, never_shown},
    named, ttl, works,
};
use libtest_mimic::Trial;

use super::site::{Server, Site, Sites, builder, etcdctl, open};

/// The time after which the server forgets an unused authentication token.
const TOKENS_LIVE: Duration = Duration::from_secs(1);

pub(crate) fn tests(sites: &Sites) -> Vec<Trial> {
    named![|name, proof| sites.of(name, with_users, proof);
        self::a_wrong_or_missing_password_is_told_and_never_shown,
        self::a_user_without_rights_is_told_which_are_needed,
        self::wrong_tls_settings_are_explained,
        self::work_goes_on_when_tokens_have_expired_and_users_have_changed,
    ]
}

fn with_tls() -> io::Result<Server> {
    builder().tls(&Certificates::new()?).start()
}

/// A server with two users: `client` may use the tests' keys, and `stranger` may not.
fn with_users() -> io::Result<Server> {
    let tokens_live = TOKENS_LIVE.as_secs().to_string();
    let builder = builder().option("auth-token-ttl", &tokens_live);
    builder.user("client", SECRET, "t").user("stranger", SECRET, "elsewhere/").start()
}

fn url(site: &Site, login: &str) -> String {
    site.url("").replacen("//", &format!("//{login}"), 1)
}

async fn is_told(url: &str, words: &[&str]) -> Outcome {
    let error = open(url).await.map(drop).unwrap_err();
    never_shown(&error);
    check_error(&error, &[ErrorKind::Invalid], words)
}

// Proves: safe-setup
async fn a_wrong_or_missing_password_is_told_and_never_shown(site: Site) -> Outcome {
    is_told(&url(&site, &format!("client:{SECRET}-@")), &["invalid user ID or password"]).await?;
    is_told(&url(&site, ""), &["requires a user and a password"]).await
}

// Proves: safe-setup
async fn a_user_without_rights_is_told_which_are_needed(site: Site) -> Outcome {
    let url = url(&site, &format!("stranger:{SECRET}@"));
    is_told(&url, &["permission denied", "docs/backends/etcd.md"]).await
}

async fn wrong_tls_settings_are_explained(site: Site) -> Outcome {
    let folder = tempfile::tempdir()?;
    let empty = folder.path().join("ca.pem");
    std::fs::write(&empty, "nothing")?;
    let url = site.url(&format!("ca={}", empty.display())).replacen("etcd:", "etcds:", 1);
    is_told(&url, &["ca.pem", "no certificate"]).await?;
    let error = open(&site.url("").replacen("etcd:", "etcds:", 1)).await.map(drop).unwrap_err();
    check_error(&error, &[ErrorKind::Invalid, ErrorKind::Unavailable], &["begin with `etcd://`"])?;
    let secure = Site::on(Arc::new(Servers::One(with_tls()?)));
    is_told(&secure.url(""), &["uses TLS", "begin with `etcds://`"]).await
}

async fn work_goes_on_when_tokens_have_expired_and_users_have_changed(site: Site) -> Outcome {
    let locks = open(&url(&site, &format!("client:{SECRET}@"))).await?;
    let held = locks.acquire("held").ttl(ttl(ENDLESS_MS)).await?;
    clock::sleep(TOKENS_LIVE * 4).await;
    works(&locks, "a").await?;
    etcdctl(&site.servers, &["user", "add", "another:word"])?;
    works(&locks, "a").await?;
    // A restarted server has forgotten all authentication tokens.
    site.servers.nodes()[0].restart()?;
    works(&locks, "a").await?;
    assert_eq!(held.state(), LeaseState::Held);
    Ok(held.release().await?)
}

//! Shares beside the first release's functions and clients, over a promotion, and what they leave in the tables.

use cerrojo::{ErrorKind, FencedGuard, Share, backend::postgres::Postgres};
use cerrojo_tests::{LONG, Outcome, check_error, kind, soon, ttl, until};

use super::{
    released::{make, released},
    session::{Ask, Session, acquire, break_now, prune, release},
    site::Site,
};
use crate::server::Locks;

const OLD: Ask = Ask { name: "a", owner: 1, ttl_ms: 60_000, waits: false };
const SHARES: &str = "SELECT count(*) FROM \"cerrojo\".\"lock_share\"";

async fn reader(locks: &Locks) -> cerrojo::Result<FencedGuard> {
    locks.acquire("a").shared().ttl(ttl(60_000)).wait(LONG).await
}

async fn renewed(locks: &Locks, guard: &FencedGuard) -> Option<ErrorKind> {
    kind(locks.renew(guard.name(), guard.owner(), ttl(60_000)).await)
}

pub(crate) async fn older_tables_refuse_shares_until_init_has_run(site: Site) -> Outcome {
    let site = released(&site)?;
    let locks = site.locks().await?;
    let writer = locks.acquire("a").ttl(ttl(60_000)).await?;
    let refusals = [
        locks.try_acquire("b").shared().await.map(drop),
        locks.acquire("b").permits(1, 2).await.map(drop),
        locks.downgrade(writer.name(), writer.owner()).await,
    ];
    for refusal in refusals {
        check_error(&refusal.unwrap_err(), &[ErrorKind::Invalid], &["cerrojo store init"])?;
    }
    assert_eq!(locks.holders("a").await?.len(), 1);
    // The role gets nothing anew, and the client keeps its connections.
    Postgres::builder(&site.url_of("postgres")).init().await?;
    let others = site.locks().await?;
    others.downgrade(writer.name(), writer.owner()).await?;
    assert_eq!(renewed(&locks, &writer).await, None);
    let _reader = reader(&others).await?;
    let shares: Vec<_> = locks.holders("a").await?.iter().map(|holder| holder.share).collect();
    assert_eq!(shares, [Share::Shared; 2]);
    Ok(writer.release().await?)
}

pub(crate) async fn a_store_that_is_open_to_all_stays_so_over_an_upgrade(site: Site) -> Outcome {
    let site = released(&site)?;
    let role = site.new_role()?;
    let opening = "GRANT USAGE ON SCHEMA cerrojo TO ROLE; GRANT EXECUTE ON FUNCTION ".to_owned()
        + &["about", "acquire", "renew", "release", "break", "guard", "holders", "holder", "prune"]
            .map(|function| format!("\"cerrojo\".\"lock_{function}\""))
            .join(", ");
    // As `init` does it: other tests grant rights on the same schema.
    let opening = format!("{}; {} TO PUBLIC", super::init::IN_TURN, opening.replace("ROLE", &role));
    site.session().await?.ask(&opening).await?;
    Postgres::builder(&site.url_of("postgres")).init().await?;
    let locks = cerrojo::Locker::new(Postgres::connect(&site.url_of(&role)).await?);
    reader(&locks).await?.release().await?;
    let inner = format!(
        "SELECT has_function_privilege('{role}', '\"cerrojo\".\"lock_admit\"'::regproc::oid, 'EXECUTE')"
    );
    assert_eq!(site.session().await?.ask(&inner).await?, "f");
    Ok(())
}

/// An old client waits behind readers, hands over to a reader, and breaks readers.
async fn beside_an_old_client(site: &Site, old: &Session, first: FencedGuard) -> Outcome {
    let locks = site.locks().await?;
    let second = reader(&locks).await?;
    assert_eq!(old.ask(&prune()).await?, "0");
    assert_eq!(old.number("SELECT count(*) FROM \"cerrojo\".\"lock_holders\"('', 9)").await?, 1);
    let as_its_own = format!(
        "SELECT outcomes FROM \"cerrojo\".\"lock_renew\"('{{a}}', '{{{}}}', '{{60000}}', 0)",
        first.owner().to_hex()
    );
    assert_eq!(old.ask(&as_its_own).await?, "{gone}");
    assert_eq!(renewed(&locks, &first).await, None);
    first.release().await?;
    assert_eq!(old.until_not_busy(&acquire(&[Ask { waits: true, ..OLD }])).await?, "held");
    second.release().await?;
    assert_eq!(old.until_not_busy(&acquire(&[OLD])).await?, "granted");
    let others = locks.clone();
    let waiter = tokio::spawn(async move { reader(&others).await });
    until("a waiter", async || Ok(locks.waiters("a").await?.len() == 1)).await?;
    assert_eq!(old.until_not_busy(&release(&[OLD])).await?, "released");
    let third = soon("the reader", waiter).await???;
    assert_eq!(old.until_not_busy(&acquire(&[OLD])).await?, "held");
    third.release().await?;
    let (broken, at_expiry) = (reader(&locks).await?, break_now("a").replace("true", "false"));
    assert_eq!(old.until_not_busy(&at_expiry).await?, "held");
    let later = reader(&locks).await?;
    assert_eq!(renewed(&locks, &broken).await, Some(ErrorKind::Lost));
    assert_eq!(renewed(&locks, &later).await, None);
    assert_eq!(old.until_not_busy(&break_now("a")).await?, "held");
    assert_eq!(old.until_not_busy(&acquire(&[OLD])).await?, "granted");
    assert_eq!(renewed(&locks, &later).await, Some(ErrorKind::Lost));
    assert_eq!(locks.holders("a").await?.len(), 1);
    Ok(())
}

// Proves: one-holder
pub(crate) async fn an_old_client_sees_readers_as_one_holder(site: Site) -> Outcome {
    let first = reader(&site.locks().await?).await?;
    beside_an_old_client(&site, &site.client().await?, first).await
}

// Proves: one-holder
pub(crate) async fn readers_outlast_an_init_of_the_first_release(site: Site) -> Outcome {
    let first = reader(&site.locks().await?).await?;
    make(&site)?;
    beside_an_old_client(&site, &site.client().await?, first).await
}

// Proves: one-holder
pub(crate) async fn each_share_has_its_own_ttl_again_after_a_promotion(site: Site) -> Outcome {
    let (locks, session) = (site.locks().await?, site.session().await?);
    for ttl_ms in [60_000, 600_000] {
        locks.acquire("a").permits(1, 2).ttl(ttl(ttl_ms)).await?.detach().await?;
    }
    // Another timeline, on a machine by whose clock the shorter share has just ended.
    let earlier = "SET expires_at = expires_at - interval '60 s'";
    let promoted = format!(
        "UPDATE \"cerrojo\".\"lock\" {earlier}; UPDATE \"cerrojo\".\"lock_share\" {earlier};
         UPDATE \"cerrojo\".\"lock_life\" SET life = '00000000 0'"
    );
    session.ask(&promoted).await?;
    assert_eq!(session.until_not_busy(&acquire(&[OLD])).await?, "held");
    assert_eq!(kind(locks.try_acquire("a").permits(1, 2).await), Some(ErrorKind::Contended));
    let holders = locks.holders("a").await?;
    let left: Vec<_> = holders.iter().filter_map(|holder| holder.ends_in).collect();
    assert!(matches!(left[..], [short, long] if short.as_secs() <= 60 && long.as_secs() > 540));
    Ok(())
}

// Proves: clean-up
pub(crate) async fn pruning_removes_the_shares_of_groups_that_are_over(site: Site) -> Outcome {
    let (locks, session) = (site.locks().await?, site.session().await?);
    for name in ["a", "expired", "live", "without_row"] {
        locks.acquire(name).permits(1, 2).ttl(ttl(60_000)).await?.detach().await?;
    }
    let ending =
        "UPDATE \"cerrojo\".\"lock\" SET expires_at = now() WHERE name IN ('a', 'expired');
        DELETE FROM \"cerrojo\".\"lock\" WHERE name = 'without_row'";
    session.ask(ending).await?;
    assert_eq!(session.ask(&acquire(&[OLD])).await?, "granted");
    assert_eq!(session.number(SHARES).await?, 4);
    locks.prune().await?;
    assert_eq!(session.ask("SELECT name FROM \"cerrojo\".\"lock_share\"").await?, "live");
    Ok(())
}

pub(crate) async fn a_late_break_spares_shares_that_were_renewed_or_granted_since(
    site: Site,
) -> Outcome {
    let (locks, session) = (site.locks().await?, site.client().await?);
    let (idle, active) = (reader(&locks).await?, reader(&locks).await?);
    let seen = "SELECT format('%L, %L', array_agg(token), array_agg(ends_us))
        FROM \"cerrojo\".\"lock_leases\"('a', 9)";
    let seen = session.ask(seen).await?;
    assert_eq!(renewed(&locks, &active).await, None);
    let _later = reader(&locks).await?;
    let late = format!("SELECT \"cerrojo\".\"lock_revoke\"('a', true, {seen})");
    assert_eq!(session.ask(&late).await?, format!("{{{}}}", idle.token().get()));
    assert_eq!(locks.holders("a").await?.len(), 2);
    Ok(())
}

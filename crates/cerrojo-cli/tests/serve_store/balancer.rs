//! Two servers on one store, named both or behind nginx with its defaults. One of them cannot serve.

use std::{io, sync::Arc};

use cerrojo::{ErrorKind, FencedLocker, LeaseState, Ttl};
use cerrojo_testbed::{Direction, Nginx, PostgresServer, Proxy, Shared, need};
use cerrojo_tests::{
    Group, LONG, Outcome, connected, eventually, kind, lock_server::LockServer, soon, test, ttl,
    until,
};
use futures_util::future::try_join_all;

use crate::site::{beside, locker, server};

#[derive(Clone, Copy, Debug)]
enum Fault {
    Frozen,
    Killed,
    /// The store refuses the server's connections.
    CutOff,
    /// Nothing passes between the server and the store.
    Silenced,
}

#[derive(Clone, Copy, Debug)]
enum Way {
    Named,
    Nginx,
}

pub(crate) fn group() -> Group {
    let (postgres, mut tests) = (Arc::<Shared<PostgresServer>>::default(), Vec::new());
    for way in [Way::Named, Way::Nginx] {
        for fault in [Fault::Frozen, Fault::Killed, Fault::CutOff, Fault::Silenced] {
            // Proves: short-outage
            let (name, postgres) = ("holders_and_newcomers_outlast_one_server", postgres.clone());
            let name = format!("{name}::{way:?}_{fault:?}").to_lowercase();
            let proof = move || holders_and_newcomers_outlast_one_server(postgres, way, fault);
            tests.push(test(&name, proof));
        }
    }
    tests.extend(cerrojo_tests::named! { |name, proof| test(name, proof);
        self::twelve_waiters_are_no_failure_for_nginx_and_keep_their_order,
        self::a_server_that_is_full_is_left_for_the_next_one,
        self::a_refusal_names_the_writer_that_waits,
        self::a_grant_that_comes_after_the_release_is_released_too,
    });
    let is_ignored = ["nginx", "postgres"].iter().any(|it| need(it).is_ignored());
    Group::waiting("balancer", tests.into_iter().map(|it| it.with_ignored_flag(is_ignored)))
}

/// The first server reaches the store through `to_store`.
struct Site {
    first: LockServer,
    to_store: Proxy,
    url: String,
    _rest: (LockServer, Option<Nginx>, Arc<PostgresServer>),
}

impl Site {
    async fn start(postgres: &Shared<PostgresServer>, way: Way) -> Outcome<Self> {
        let postgres = postgres.get_or_start(|| {
            let postgres = PostgresServer::builder().fast().start()?;
            postgres.create_role("locker", "SUPERUSER").map(|()| postgres)
        })?;
        let schema = cerrojo::OwnerId::random().short();
        let store = format!("{}?schema=s{schema}", postgres.url("locker", "app"));
        connected(|| cerrojo::init_store(&store, &[])).await?;
        let to_store = Proxy::start(postgres.port())?;
        let proxied =
            store.replace(&format!(":{}/", postgres.port()), &format!(":{}/", to_store.port()));
        let (first, second) = (server(&["--store", &proxied])?, server(&["--store", &store])?);
        let addresses = [first.address(), second.address()];
        let nginx = matches!(way, Way::Nginx).then(|| Nginx::before(&addresses)).transpose()?;
        let url =
            nginx.as_ref().map_or_else(|| format!("http://{}", addresses.join(",")), Nginx::url);
        Ok(Self { first, to_store, url, _rest: (second, nginx, postgres) })
    }

    fn force(&mut self, fault: Fault) -> io::Result<()> {
        match fault {
            Fault::Frozen => self.first.stop(),
            Fault::Killed => self.first.kill().map(drop),
            Fault::CutOff => self.to_store.refuse().and_then(|()| self.to_store.reset()),
            Fault::Silenced => {
                self.to_store.hold(Direction::ToServer)?;
                self.to_store.hold(Direction::ToClient)
            }
        }
    }
}

/// Each client has a locker of its own, as each `cerrojo run` has. A newcomer makes one attempt, which ends within a call's limit.
async fn holders_and_newcomers_outlast_one_server(
    postgres: Arc<Shared<PostgresServer>>,
    way: Way,
    fault: Fault,
) -> Outcome {
    let mut site = Site::start(&postgres, way).await?;
    let url = site.url.clone();
    let hold = async |name: String| locker(&url).await?.acquire(name).ttl(Ttl::default()).await;
    let guards = try_join_all((0..8).map(|number| hold(format!("held/{number}")))).await?;
    let waiting = locker(&url).await?;
    let asking = waiting.clone();
    let waiter = tokio::spawn(async move { asking.acquire("held/0").wait(LONG * 3).await });
    until("it waits", async || Ok(!waiting.waiters("held/0").await?.is_empty())).await?;
    site.force(fault)?;

    // The clients start one after the other. Side by side, round robin would send some to the same server every time.
    for number in 0..3 {
        let guard = FencedLocker::connect(&url).await?.try_acquire(format!("new/{number}")).await?;
        assert_ne!(kind(guard.release().await), Some(ErrorKind::Lost));
    }
    let renewals: Vec<_> = guards.iter().map(cerrojo::Guard::renewals).collect();
    for (guard, before) in guards.iter().zip(renewals) {
        eventually(
            "renewed",
            || Ok(guard.renewals() > before || guard.state() == LeaseState::Lost),
        )
        .await?;
        assert_ne!(guard.state(), LeaseState::Lost);
    }
    let token = guards.first().map(cerrojo::Guard::token);
    drop(guards);
    assert!(Some(soon("the waiter enters", waiter).await???.token()) > token);
    Ok(())
}

// Proves: arrival-order
async fn twelve_waiters_are_no_failure_for_nginx_and_keep_their_order() -> Outcome {
    let first = server(&[])?;
    let second = beside(&first)?;
    let nginx =
        Nginx::with_directives(&[first.address(), second.address()], "proxy_read_timeout 5s;")?;
    let (locks, mut waiters) = (locker(&nginx.url()).await?, Vec::new());
    let guard = locks.acquire("job").await?;
    for count in 1..=12 {
        let asking = locker(&nginx.url()).await?;
        waiters.push(tokio::spawn(async move { asking.with("job", async |it| it.token()).await }));
        until("it waits", async || Ok(locks.waiters("job").await?.len() == count)).await?;
    }
    // The first renewal comes after twice the proxy's time limit.
    eventually("renewed", || Ok(guard.renewals() > 0)).await?;
    guard.release().await?;
    let tokens = soon("all have held the lock", try_join_all(waiters)).await??;
    let tokens = tokens.into_iter().collect::<Result<Vec<_>, _>>()?;
    assert!(tokens.is_sorted(), "{tokens:?}");
    assert_eq!(nginx.errors(), "");
    Ok(())
}

async fn a_server_that_is_full_is_left_for_the_next_one() -> Outcome {
    let first = server(&["--locks-max", "1"])?;
    let second = beside(&first)?;
    let locks = locker(&format!("{},{}", first.url(), second.address())).await?;
    let _guards = (locks.try_acquire("one").await?, locks.try_acquire("two").await?);
    assert!(first.log().contains(r#""outcome":"limit""#) || second.log().contains("two"));
    Ok(())
}

async fn a_refusal_names_the_writer_that_waits() -> Outcome {
    let server = server(&[])?;
    let (readers, writers) = (locker(server.url()).await?, locker(server.url()).await?);
    let _reader = readers.acquire("job").shared().await?;
    let _writer = tokio::spawn(async move { writers.acquire("job").await });
    until("it waits", async || Ok(!readers.waiters("job").await?.is_empty())).await?;
    let refusal = locker(server.url()).await?.try_acquire("job").shared().await.err();
    assert!(refusal.as_ref().and_then(|it| it.waiter()).is_some_and(|it| it.share.is_exclusive()));
    Ok(())
}

/// The first request is still on its way when its copy is granted. curl then plays that request.
// Proves: clean-up
async fn a_grant_that_comes_after_the_release_is_released_too() -> Outcome {
    let server = server(&[])?;
    let proxy = crate::site::proxy(&server)?;
    let locks = locker(&format!("http://{},{}", proxy.address(), server.address())).await?;
    proxy.hold(Direction::ToServer)?;
    let guard = locks.acquire("job").ttl(ttl(600_000)).await?;
    let body = format!(r#"{{"name": "job", "ttl": "10m", "owner": "{}"}}"#, guard.owner().to_hex());
    guard.release().await?;
    let mut curl = tokio::process::Command::new("curl");
    let answer = curl.args(["-sf", "-d", &body, &format!("{}/v1/acquire", server.url())]).output();
    assert!(answer.await?.status.success());
    until("it is free", async || Ok(locks.holder("job").await?.is_none())).await
}

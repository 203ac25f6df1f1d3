//! Which servers are accepted as nodes, and the errors for the others.

use std::{
    io::{Read, Write},
    net::TcpListener,
};

use cerrojo::{
    ErrorKind, Instant,
    backend::redlock::{Redlock, Status},
};
use cerrojo_testbed::{Direction, RedisCluster, RedisServer};
use cerrojo_tests::{LONG, Outcome, check_error, millis, test, warnings::warnings, works};
use libtest_mimic::Trial;

use super::site::{self, Fleet, Locks, key};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: safe-setup
        test("the_same_server_by_two_names_is_refused", duplicates),
        test("a_node_that_becomes_the_same_server_later_has_no_vote", later_duplicate),
        // Proves: safe-setup
        test("a_replica_is_refused", replica),
        // Proves: safe-setup
        test("a_node_of_a_cluster_is_refused", shard),
        // Proves: safe-setup
        test("what_is_not_redis_is_refused", not_redis),
        // Proves: safe-setup
        test("a_wrong_password_is_refused_and_not_shown", wrong_password),
        test("a_node_that_refuses_the_login_or_the_database_gets_no_mark", no_mark),
        // Proves: safe-setup
        test("a_node_that_may_not_say_who_it_is_is_refused", anonymous),
        // Proves: safe-setup
        test("a_user_who_could_not_give_a_lock_back_gets_none", one_way),
        test("nodes_without_the_command_config_are_taken", without_config),
        // Proves: safe-setup
        test("a_minority_that_is_down_is_no_error", minority_down),
        // Proves: safe-setup
        test("a_majority_that_is_down_is_told_in_time", majority_down),
        test("no_nodes_are_refused", nobody),
        Trial::test("an_even_number_of_nodes_is_warned_of", even),
        Trial::test("a_node_that_may_evict_locks_is_warned_of_once", evicting),
        Trial::test("clocks_a_second_apart_are_warned_of_and_locks_work", clocks_apart),
        Trial::test("clocks_that_agree_are_not_warned_of_however_slow_the_way_is", clocks_together),
    ]
}

const NO_GRACE: &str = "restart_grace_ms=0&node_limit_ms=1000";

/// Connecting to these fails for good, and the message has these words.
async fn refused(hosts: &[String], words: &[&str]) -> Outcome {
    let url = format!("redlock://{}?{NO_GRACE}", hosts.join(","));
    let error = Redlock::connect(&url).await.err().ok_or_else(|| format!("{url} let us in"))?;
    check_error(&error, &[ErrorKind::Invalid], words)
}

/// Connects to a healthy node and the given one. Both are heard, since only both are a majority.
async fn refused_beside_another(bad: &str, words: &[&str]) -> Outcome {
    let other = RedisServer::start()?;
    let good = other.address();
    for hosts in [[&good, bad], [bad, &good]] {
        refused(&hosts.map(str::to_owned), &[words, &[bad]].concat()).await?;
    }
    Ok(())
}

async fn duplicates() -> Outcome {
    let server = RedisServer::start()?;
    let port = server.port().to_string();
    let duplicates = [server.address(), format!("localhost:{port}")];
    refused(&duplicates, &["the same server as", "localhost", &port]).await
}

async fn later_duplicate() -> Outcome {
    let fleet = Fleet::start(3)?;
    let locks = fleet.locks().await?;
    fleet.nodes[2].proxy.lead_to(fleet.nodes[1].server.port())?;
    fleet.nodes[2].proxy.cut()?;
    fleet.nodes[0].go_down()?;
    let error = locks.acquire("a").wait(millis(1_500)).await.err().ok_or("granted")?;
    assert!(error.to_string().contains("the same server as"), "{error}");
    fleet.nodes[0].proxy.accept()?;
    works(&locks, "a").await
}

async fn replica() -> Outcome {
    let servers = [RedisServer::start()?, RedisServer::start()?];
    servers[1].replica_of(&servers[0])?;
    refused_beside_another(&servers[1].address(), &["replica", "name the master"]).await
}

async fn shard() -> Outcome {
    let cluster = RedisCluster::start()?;
    refused_beside_another(&cluster.nodes()[0].address(), &["a node of a cluster"]).await
}

async fn not_redis() -> Outcome {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    std::thread::spawn(move || {
        for mut connection in listener.incoming().map_while(Result::ok) {
            drop(connection.read(&mut [0; 1_024]));
            drop(connection.write_all(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n"));
        }
    });
    refused_beside_another(&address, &["not a Redis server"]).await
}

async fn wrong_password() -> Outcome {
    const SECRET: &str = "hunter2hunter2";
    let servers = [RedisServer::start()?, RedisServer::builder().password("right").start()?];
    let wrong = format!("redis%3A%2F%2F%3A{SECRET}%40{}", servers[1].address());
    let url = format!("redlock://{}?{NO_GRACE}&nodes={wrong}", servers[0].address());
    let error = Redlock::connect(&url).await.err().ok_or("let us in")?;
    check_error(&error, &[ErrorKind::Invalid], &[&servers[1].address(), "password is wrong"])?;
    assert!(!format!("{error} {error:?}").contains(SECRET), "a password is shown");
    refused_beside_another(&servers[1].address(), &["password is wrong"]).await
}

/// Such a server still runs the commands behind the refused one, as the default user or in database 0.
async fn no_mark() -> Outcome {
    let server = RedisServer::start()?;
    let address = server.address();
    refused(&[format!("nobody:wrong@{address}")], &["password is wrong"]).await?;
    refused(&[format!("{address}/99")], &["DB index"]).await?;
    assert_eq!(server.command(&["DBSIZE"])?, "0");
    Ok(())
}

async fn anonymous() -> Outcome {
    let mute = RedisServer::builder().user("default", "on nopass ~* &* +@all -info").start()?;
    refused_beside_another(&mute.address(), &["allow the user to run INFO"]).await
}

async fn one_way() -> Outcome {
    let rules = "on nopass ~* &* +@all -del";
    let fleet = Fleet::of(3, &RedisServer::builder().user("default", rules))?;
    let locks = fleet.locks().await?;
    let summary = site::refused(&locks, "a", Status::NoQuorum).await?;
    assert!(summary.to_string().contains("no right to DEL"), "{summary}");
    assert!(!fleet.nodes[0].has_key(&key("a"))?, "it stands until its TTL ends");
    assert!(locks.list(None, 9).await?.is_empty());
    for node in &fleet.nodes {
        node.server.command(&["ACL", "SETUSER", "default", "+del"])?;
    }
    works(&locks, "a").await
}

/// Stopped, or not there.
async fn minority_down() -> Outcome {
    let fleet = Fleet::start(5)?;
    fleet.nodes[0].server.freeze()?;
    fleet.nodes[4].go_down()?;
    works(&fleet.locks().await?, "a").await
}

async fn majority_down() -> Outcome {
    let fleet = Fleet::start(3)?;
    fleet.nodes[0].server.freeze()?;
    fleet.nodes[1].go_down()?;
    let start = Instant::now();
    let error = Redlock::connect(&fleet.url("call_limit_ms=1000")).await.err().ok_or("let in")?;
    let took = Instant::now().since(start);
    let places = [0, 1].map(|number: usize| fleet.nodes[number].proxy.address());
    check_error(&error, &[ErrorKind::Unavailable], &["no majority", &places[0], &places[1]])?;
    assert!(took < millis(3_000), "{took:?}");
    Ok(())
}

async fn nobody() -> Outcome {
    for builder in [Redlock::builder(Vec::<String>::new()), Redlock::builder([""; 0])] {
        let error = builder.connect().await.err().ok_or("let in")?;
        check_error(&error, &[ErrorKind::Invalid], &["no nodes"])?;
    }
    for url in ["redlock://", "redlock://?restart_grace_ms=0", "redlock:///3", "redlock://,"] {
        let error = Redlock::connect(url).await.err().ok_or("let in")?;
        check_error(&error, &[ErrorKind::Invalid], &["no nodes"])?;
    }
    Ok(())
}

async fn one_cycle(locks: &Locks) -> Outcome {
    Ok(locks.acquire("a").wait(LONG).await?.release().await?)
}

fn even() -> Outcome {
    for (nodes, is_warned) in [(3, false), (4, true)] {
        let heard = warnings(|_| async {
            let fleet = Fleet::start(nodes)?;
            one_cycle(&fleet.locks().await?).await
        })?;
        assert_eq!(heard.contains("even number"), is_warned, "{heard}");
    }
    Ok(())
}

fn clocks_apart() -> Outcome {
    let heard = warnings(|_| async {
        let fleet = Fleet::of(3, &RedisServer::builder().clock_skew())?;
        // Whichever two are heard in time.
        fleet.nodes[1].server.set_clock_nanos(1_000_000_000)?;
        fleet.nodes[2].server.set_clock_nanos(2_000_000_000)?;
        works(&fleet.locks().await?, "a").await
    })?;
    assert!(heard.contains("clocks differ"), "{heard}");
    let apart = heard.split("apart_ms=").nth(1).and_then(|rest| rest.split(' ').next());
    let apart: u64 = apart.ok_or("no difference is told")?.parse()?;
    assert!(apart <= 2_010, "{heard}");
    Ok(())
}

/// The round trip limits how exactly the clocks can be compared.
fn clocks_together() -> Outcome {
    let heard = warnings(|_| async {
        let fleet = Fleet::start(3)?;
        fleet.nodes[0].proxy.delay(Direction::ToClient, millis(100))?;
        fleet.nodes[1].proxy.delay(Direction::ToServer, millis(100))?;
        one_cycle(&fleet.locks().await?).await
    })?;
    assert!(!heard.contains("clocks"), "{heard}");
    Ok(())
}

/// Managed cloud servers have no CONFIG command.
async fn without_config() -> Outcome {
    let fleet = Fleet::of(3, &RedisServer::builder().option("rename-command", "CONFIG \"\""))?;
    works(&fleet.locks().await?, "a").await
}

fn evicting() -> Outcome {
    let heard = warnings(|_| async {
        let builder = RedisServer::builder().option("maxmemory", "100mb");
        let fleet = Fleet::of(1, &builder.option("maxmemory-policy", "volatile-lru"))?;
        let locks = fleet.locks().await?;
        works(&locks, "a").await?;
        fleet.nodes[0].proxy.cut()?;
        works(&locks, "a").await
    })?;
    assert_eq!(heard.matches("may evict locks").count(), 1, "{heard}");
    Ok(())
}

//! Each access to a fenced key, a cluster, and what Redis may lose.

use std::collections::BTreeMap;

use cerrojo::{
    FencingToken, LockName,
    fence::{
        Stale,
        http::{Entry, RedisTurns, TurnId, Turns},
        redis::{FencedScript, KeyError, LUA, RedisFence, fence_key},
    },
};
use cerrojo_testbed::{Direction, Proxy, RedisCluster, RedisServer};
use cerrojo_tests::{Group, LONG, Outcome, eventually, test};
use redis::aio::MultiplexedConnection;

use crate::servers::{STORE, cluster_client, grant, of_new_store, redis_client, redis_syncing};

const NO_ARGUMENTS: Option<&str> = None;

pub(crate) fn group() -> Group {
    let tests = [
        // Proves: fence
        test("every_access_to_a_key_raises_its_fence_and_is_refused_when_stale", accesses),
        test("a_script_sees_its_own_arguments_and_needs_all_its_fences", scripts),
        test("tokens_beyond_the_numbers_of_lua_are_compared_exactly", large_tokens),
        test("a_damaged_fence_and_a_wrong_call_admit_nothing", damage),
        test("a_key_adopts_a_new_store_and_never_lowers_its_fence", adoption),
        // Proves: fence
        test("a_write_that_is_late_in_the_network_is_refused", late_write),
        test("a_key_and_its_fence_share_a_slot_also_while_it_moves", cluster),
        test("a_power_loss_takes_back_the_fence_together_with_the_data", power_loss),
        test("only_a_policy_for_all_keys_evicts_a_fence", eviction),
        // Proves: fence
        test("a_key_is_bound_to_one_lock_until_it_is_lowered", bound),
        test("the_acl_of_the_manual_allows_each_access_and_no_removal_of_a_fence", acl),
    ];
    Group::waiting("redis", tests).needs("redis-server")
}

async fn start() -> Outcome<(RedisServer, MultiplexedConnection, RedisFence)> {
    let server = RedisServer::start()?;
    let redis = redis_client(&server.address()).await?;
    Ok((server, redis, RedisFence::default()))
}

#[track_caller]
fn assert_stale<T: std::fmt::Debug>(access: Result<T, KeyError>, presented: u64, highest: u64) {
    match access {
        Err(KeyError::Stale(stale)) => assert_eq!(stale, Stale { presented, highest }),
        other => panic!("not stale: {other:?}"),
    }
}

async fn accesses() -> Outcome {
    let (server, mut redis, fence) = start().await?;
    let (redis, old, new) = (&mut redis, fence.under(grant(9)), fence.under(grant(10)));
    let (binary, fields) = (b"\xff}\0".as_slice(), Vec::from_iter((0..9_001).map(|n| (n, n + 1))));
    new.set(redis, binary, binary).await?;
    assert_eq!(new.get::<Vec<u8>>(redis, binary).await?, binary);
    assert!(new.delete(redis, binary).await? && !new.delete(redis, binary).await?);
    assert_stale(old.set(redis, binary, "again").await, 9, 10);
    assert_eq!(new.hset(redis, "h", &fields).await?, 9_001);
    assert_eq!(new.hdel(redis, "h", &Vec::from_iter(1..9_001)).await?, 9_000);
    assert_stale(old.hset(redis, "h", &[(0, 0)]).await, 9, 10);
    assert_stale(old.hdel(redis, "h", &[0]).await, 9, 10);
    assert_stale(old.delete(redis, "h").await, 9, 10);
    assert_stale(old.hget::<u8>(redis, "h", 0).await, 9, 10);
    assert_eq!(new.hget_all::<BTreeMap<u8, u8>>(redis, "h").await?, [(0, 1)].into());
    assert_eq!(new.hget::<Option<u8>>(redis, "missing", 0).await?, None);
    assert_stale(old.command::<u8>(redis, "INCRBY", "missing", 1).await, 9, 10);
    new.command::<()>(redis, "SET", "brief", ("v", "EX", 600)).await?;
    assert_eq!(server.command(&["TTL", "cerrojo-fence:{brief}"])?.to_string(), "-1");
    assert!(matches!(new.get::<u8>(redis, "brief").await, Err(KeyError::OtherType(_))));
    assert!(matches!(new.get::<u8>(redis, "h").await, Err(KeyError::Failed { .. })));
    server.kill()?;
    assert!(matches!(new.set(redis, "k", 1).await, Err(KeyError::Indeterminate(_))));
    Ok(())
}

async fn scripts() -> Outcome {
    let (server, mut redis, fence) = start().await?;
    let echo =
        FencedScript::new("\u{feff}#!lua flags=allow-oom\r\nreturn {KEYS, ARGV} -- no line end");
    let run = async |redis: &mut _, token, keys: &[&str]| {
        fence.under(grant(token)).script::<Vec<Vec<String>>>(redis, &echo, keys, ("x", 7)).await
    };
    assert_eq!(run(&mut redis, 5, &["a", "b"]).await?, [["a", "b"], ["x", "7"]]);
    server.command(&["SCRIPT", "FLUSH"])?;
    run(&mut redis, 9, &["b", "b"]).await?;
    assert_stale(run(&mut redis, 7, &["a", "b"]).await, 7, 9);
    run(&mut redis, 5, &["a"]).await?;
    assert!(matches!(run(&mut redis, 9, &[]).await, Err(KeyError::Failed { .. })));

    let reader = fence.under(grant(20).as_reader());
    let refused = reader.script::<()>(&mut redis, &echo, "a", NO_ARGUMENTS).await;
    assert!(matches!(refused, Err(KeyError::ReadOnly(_))));
    let half = FencedScript::new("redis.call('SET', KEYS[1], 'half') error('no')");
    let failed = fence.under(grant(6)).script::<()>(&mut redis, &half, "a", NO_ARGUMENTS).await;
    assert!(matches!(failed, Err(KeyError::Failed { .. })));
    assert_stale(run(&mut redis, 5, &["a"]).await, 5, 6);
    Ok(())
}

async fn large_tokens() -> Outcome {
    let (_server, mut redis, fence) = start().await?;
    for token in [10, (1 << 53) + 1, FencingToken::MAX] {
        fence.under(grant(token)).set(&mut redis, "k", token).await?;
        assert_stale(fence.under(grant(token - 1)).set(&mut redis, "k", 0).await, token - 1, token);
    }
    Ok(())
}

async fn damage() -> Outcome {
    let (server, mut redis, fence) = start().await?;
    let (name, whole) = ("cerrojo-fence:{k}", format!("1 {STORE} 34 34;"));
    for length in 0..whole.len() {
        server.command(&["SET", name, &whole[..length]])?;
        let written = fence.under(grant(35)).set(&mut redis, "k", 1).await;
        assert!(matches!(written, Err(KeyError::Damaged { .. })), "{length}: {written:?}");
    }
    server.command(&["DEL", name])?;
    for call in [
        ["k", "other", "1", STORE, "write"],
        ["k", name, "01", STORE, "write"],
        ["k", name, "9223372036854775808", STORE, "write"],
        ["k", name, "1", "", "write"],
        ["k", name, "1", STORE, "exclusive"],
        ["k", name, "1", STORE, "write "],
        ["k", name, "1", STORE, "write a\nb"],
    ] {
        let words = [&["EVAL", LUA, "2"], call.as_slice()].concat();
        assert!(server.command(&words).unwrap_err().to_string().contains("FENCEUSAGE"), "{call:?}");
    }
    assert_eq!(server.command(&["DBSIZE"])?.to_string(), "0");
    server.command(&["LPUSH", name, "a"])?;
    let written = fence.under(grant(35)).set(&mut redis, "k", 1).await;
    assert!(matches!(written, Err(KeyError::Damaged { .. })), "{written:?}");
    Ok(())
}

async fn adoption() -> Outcome {
    let (server, mut redis, fence) = start().await?;
    fence.adopt(&mut redis, grant(1).store, "new").await?;
    let zero =
        server.command(&["EVAL", LUA, "2", "new", "cerrojo-fence:{new}", "0", STORE, "write"]);
    assert!(zero.unwrap_err().to_string().contains("FENCEUSAGE"));
    let (old, new) = (grant(34), of_new_store(2));
    fence.under(old).set(&mut redis, "k", 1).await?;
    fence.adopt(&mut redis, old.store, "k").await?;
    assert_stale(fence.under(grant(33)).set(&mut redis, "k", 0).await, 33, 34);
    fence.adopt(&mut redis, new.store, "k").await?;
    fence.under(new).set(&mut redis, "k", 2).await?;
    let refused = fence.under(old).set(&mut redis, "k", 0).await;
    assert!(matches!(refused, Err(KeyError::OtherStore { expected, .. }) if expected == new.store));
    Ok(())
}

async fn late_write() -> Outcome {
    let (server, mut redis, fence) = start().await?;
    let network = Proxy::start(server.port())?;
    let mut slow = redis_client(&network.address()).await?;
    fence.under(grant(33)).set(&mut slow, "k", "first").await?;
    network.hold(Direction::ToServer)?;
    let sent = network.counts()?;
    let late =
        tokio::spawn(async move { fence.under(grant(33)).set(&mut slow, "k", "late").await });
    network.await_counts(LONG, move |counts| counts.to_server.arrived > sent.to_server.arrived)?;
    assert_eq!(fence.under(grant(34)).get::<String>(&mut redis, "k").await?, "first");
    network.heal()?;
    assert_stale(late.await?, 33, 34);
    Ok(())
}

async fn cluster() -> Outcome {
    let (cluster, fence) = (RedisCluster::start()?, RedisFence::default());
    let (node, mut redis) =
        (&cluster.nodes()[0], cluster_client(&cluster.nodes()[0].address()).await?);
    for key in ["a", "b", "c", "{a}", "x{b}y", "}{c}", "a{b", "é ü"] {
        fence.under(grant(34)).set(&mut redis, key, 1).await?;
        assert_stale(fence.under(grant(33)).set(&mut redis, key, 0).await, 33, 34);
    }
    let apart = fence.under(grant(34)).set(&mut redis, "a}b", 1).await.unwrap_err();
    assert!(apart.to_string().contains("hash tag"), "{apart}");

    // The key has moved, and its fence has not.
    fence.under(grant(34)).set(&mut redis, "moves", 1).await?;
    let slot = cluster.move_slot("moves")?;
    slot.take("moves")?;
    assert!(fence.under(grant(33)).set(&mut redis, "moves", 0).await.is_err());
    slot.take(str::from_utf8(&fence_key(b"moves"))?)?;
    slot.finish()?;
    cerrojo_tests::until("the slot is served", async || {
        let mut redis = cluster_client(&node.address()).await?;
        let written = fence.under(grant(33)).set(&mut redis, "moves", 0).await;
        assert!(written.is_err());
        Ok(matches!(written, Err(KeyError::Stale(_))))
    })
    .await
}

async fn power_loss() -> Outcome {
    let (server, fence) = (redis_syncing("always").start()?, RedisFence::default());
    let mut redis = redis_client(&server.address()).await?;
    fence.under(grant(33)).set(&mut redis, "k", "synced").await?;
    server.command(&["CONFIG", "SET", "appendfsync", "no"])?;
    fence.under(grant(34)).set(&mut redis, "k", "not synced").await?;
    server.lose_power()?;
    server.restart()?;
    let mut redis = redis_client(&server.address()).await?;
    assert_stale(fence.under(grant(32)).set(&mut redis, "k", 0).await, 32, 33);
    assert_eq!(fence.under(grant(33)).get::<String>(&mut redis, "k").await?, "synced");
    Ok(())
}

async fn eviction() -> Outcome {
    let (server, mut redis, fence) = start().await?;
    fence.under(grant(34)).command::<()>(&mut redis, "SET", "k", (1, "EX", 600)).await?;
    let keys = || Ok::<_, std::io::Error>(server.command(&["KEYS", "*"])?.to_string());
    server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru", "maxmemory", "1"])?;
    eventually("only the fence is left", || Ok(keys()? == "cerrojo-fence:{k}")).await?;
    server.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"])?;
    eventually("the fence is gone", || Ok(keys()?.is_empty())).await
}

async fn bound() -> Outcome {
    let (_server, mut redis, fence) = start().await?;
    let [ours, other] = [" a; b;", "é"].map(|name| name.parse::<LockName>().unwrap());
    let (redis, new_store) = (&mut redis, of_new_store(3));
    fence.under(grant(5).as_reader()).of_lock(&other).get::<()>(redis, "k").await?;
    fence.under(grant(6)).of_lock(&ours).set(redis, "k", 1).await?;
    fence.under(grant(9).as_reader()).of_lock(&ours).get::<()>(redis, "k").await?;
    assert_stale(fence.under(grant(8)).of_lock(&ours).set(redis, "k", 2).await, 8, 9);
    fence.adopt(redis, new_store.store, "k").await?;
    for under in [fence.under(new_store), fence.under(new_store.as_reader()).of_lock(&other)] {
        let refused = under.get::<()>(redis, "k").await;
        assert!(
            matches!(&refused, Err(KeyError::OtherLock(it)) if it.expected == ours),
            "{refused:?}"
        );
    }
    fence.lower(redis, "k").await?;
    assert!(matches!(
        fence.under(grant(9)).set(redis, "k", 0).await,
        Err(KeyError::OtherStore { .. })
    ));
    assert_eq!(fence.under(new_store).of_lock(&other).get::<u8>(redis, "k").await?, 1);
    Ok(())
}

async fn acl() -> Outcome {
    let (_, rule) = include_str!("../../../../docs/fences.md").split_once("\nuser shop ").unwrap();
    let rule = Vec::from_iter(rule.split_once("```").unwrap().0.split_whitespace()).join(" ");
    let (server, fence) =
        (RedisServer::builder().user("shop", &rule).start()?, RedisFence::default());
    let redis = &mut redis_client(&format!("shop:PASSWORD@{}", server.address())).await?;
    let under = fence.under(grant(34));
    under.set(redis, "account:7", 1).await?;
    assert_eq!(under.command::<u8>(redis, "INCRBY", "account:7", 1).await?, 2);
    assert!(under.delete(redis, "account:7").await?);
    under.hset(redis, "account:{8}", &[(1, 2)]).await?;
    assert_stale(fence.under(grant(33)).get::<()>(redis, "account:7").await, 33, 34);
    fence.lower(redis, "account:{8}").await?;
    redis::pipe().atomic().get("account:7").exec_async(redis).await?;

    let (turns, turn) =
        (RedisTurns::new(redis.clone(), "shop"), |id: &str| TurnId::from(id.to_owned()));
    for id in ["first", "second"] {
        assert_eq!(turns.enter("/a", grant(34), &turn(id)).await?, Entry::Admitted(turn(id)));
        turns.leave("/a", &turn("first")).await?;
    }
    assert!(turns.reopen("/a").await?);

    let of_turn = String::from_utf8(fence_key(turns.key("/a").as_bytes()))?;
    for words in [
        &["FLUSHDB"][..],
        &["FLUSHALL"],
        &["DEL", "cerrojo-fence:{account:7}"],
        &["DEL", &of_turn],
        &["EXPIRE", &of_turn, "0"],
    ] {
        let refused = redis::cmd(words[0]).arg(&words[1..]).exec_async(redis).await.unwrap_err();
        assert_eq!(refused.code(), Some("NOPERM"), "{words:?}");
    }
    Ok(())
}

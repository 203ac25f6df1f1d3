//! Servers that deny access, or are not Redis. The error is clear, comes in time, and never shows a password.

use std::net::{TcpListener, TcpStream};

use cerrojo::{ErrorKind, Instant, backend::redis::Redis};
use cerrojo_testbed::{Certificates, Port, RedisBuilder, RedisServer};
use cerrojo_tests::{
    LONG, Outcome, check_error,
    faults::{SECRET, never_shown, serve},
    kind, millis, test, ttl, until, works,
};
use libtest_mimic::Trial;

use super::{
    child,
    site::{Site, connect},
};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: safe-setup
        test("a_wrong_or_missing_password_is_told_and_never_shown", passwords),
        // Proves: safe-setup
        test("a_user_without_rights_is_told_which_are_needed", rights),
        // Proves: safe-setup
        test("a_user_who_could_not_give_a_lock_back_gets_none", one_way),
        test("a_server_without_scripts_is_told_before_anything_is_locked", scriptless),
        test("a_database_that_is_not_there_is_told", database),
        // Proves: safe-setup
        test("a_replica_is_told_when_connecting_and_when_it_becomes_one", replica),
        // Proves: safe-setup
        test("what_is_not_redis_is_told", not_redis),
        test("what_says_nothing_is_given_up", silence),
        test("nobody_there_is_told", nobody),
        // Proves: safe-setup
        test("tls_that_does_not_fit_is_told", tls),
        test("files_that_are_not_there_are_named", files),
        test("too_many_clients_are_told_by_the_name_of_the_setting", crowded),
        test("the_choice_of_cryptography_stays_the_programs", choice),
    ]
}

/// Connecting fails in time with such an error.
async fn refused(url: &str, kind: ErrorKind, words: &[&str]) -> Outcome {
    let start = Instant::now();
    let separator = if url.contains('?') { '&' } else { '?' };
    let answer = Redis::connect(&format!("{url}{separator}call_limit_ms=1000")).await;
    let took = Instant::now().since(start);
    let error = answer.err().ok_or_else(|| format!("{url} let us in"))?;
    assert!(took < millis(4_500), "after {took:?}: {error}");
    never_shown(&error);
    check_error(&error, &[kind], words)
}

async fn passwords() -> Outcome {
    let server = RedisServer::builder()
        .password("right")
        .user("locker", "on >right ~* &* +@all")
        .user("gone", "off >right ~* &* +@all")
        .start()?;
    let address = server.address();
    let words = [address.as_str(), "user or password is wrong"];
    for login in [
        format!(":{SECRET}@"),
        format!("locker:{SECRET}@"),
        format!("nobody:{SECRET}@"),
        String::new(),
        "gone:right@".to_owned(),
    ] {
        refused(&format!("redis://{login}{address}"), ErrorKind::Invalid, &words).await?;
    }
    for login in ["", "locker"] {
        works(&connect(&format!("redis://{login}:right@{address}")).await?, "a").await?;
    }
    Ok(())
}

async fn rights() -> Outcome {
    let server = RedisServer::builder()
        .user("default", "off")
        .user("unsubscribed", "on >p ~* &* +@all -subscribe")
        .user("elsewhere", "on >p ~* resetchannels &other:* +@all")
        .user("scriptless", "on >p ~* &* +@all -eval -evalsha")
        .user("textless", "on >p ~* &* +@all -eval")
        .user("reader", "on >p ~* &* +@all -set")
        .user("keyless", "on >p ~other:* &* +@all")
        .user("mute", "on >p ~* &* +@all -info")
        .start()?;
    let address = server.address();
    let words = [address.as_str(), "docs/backends/redis.md"];
    for user in ["unsubscribed", "elsewhere", "scriptless", "textless"] {
        refused(&format!("redis://{user}:p@{address}"), ErrorKind::Invalid, &words).await?;
    }
    for user in ["reader", "keyless"] {
        let locks = connect(&format!("redis://{user}:p@{address}")).await?;
        let error = locks.try_acquire("a").await.unwrap_err();
        check_error(&error, &[ErrorKind::Invalid], &words)
            .map_err(|why| format!("{user}: {why:?}"))?;
    }
    works(&connect(&format!("redis://mute:p@{address}")).await?, "a").await
}

async fn one_way() -> Outcome {
    let commands = ["get", "pttl", "pexpire", "del"];
    let denying = |builder: RedisBuilder, command: &&str| {
        builder.user(command, &format!("on >p ~* &* +@all -{command}"))
    };
    let server = commands.iter().fold(RedisServer::builder(), denying);
    let server = server.user("lister", "on >p ~* &* +@all -@write").start()?;
    let address = server.address();
    let held = connect(&format!("redis://{address}")).await?.acquire("held").await?;
    for command in commands {
        let locks = connect(&format!("redis://{command}:p@{address}")).await?;
        let words = [&command.to_uppercase(), "docs/backends/redis.md"];
        for name in ["free", "held"] {
            let error = locks.acquire(name).wait(LONG).await.err().ok_or("granted")?;
            check_error(&error, &[ErrorKind::Invalid], &words)?;
        }
        assert_eq!(server.command(&["EXISTS", "cerrojo:{free}"])?, "0");
        // The permission is checked again.
        server.command(&["ACL", "SETUSER", command, &format!("+{command}")])?;
        locks.acquire("free").await?.release().await?;
    }
    let listed = connect(&format!("redis://lister:p@{address}")).await?.list(None, 9).await?;
    assert_eq!(listed.len(), 1);
    Ok(held.release().await?)
}

async fn scriptless() -> Outcome {
    for renamed in ["EVAL \"\"", "EVAL other", "EVALSHA \"\""] {
        let server = RedisServer::builder().option("rename-command", renamed).start()?;
        let address = server.address();
        let words = [address.as_str(), "the server must support EVAL and EVALSHA"];
        refused(&format!("redis://{address}"), ErrorKind::Invalid, &words).await?;
    }
    Ok(())
}

async fn database() -> Outcome {
    let server = RedisServer::start()?;
    let address = server.address();
    refused(&format!("redis://{address}/99"), ErrorKind::Invalid, &[&address, "DB index"]).await?;
    refused(&format!("redis://{address}/x"), ErrorKind::Invalid, &["`x` is not a database number"])
        .await?;
    let locks = connect(&format!("redis://{address}/3")).await?;
    let guard = locks.acquire("a").await?;
    let key = guard.name().clone();
    assert!(connect(&format!("redis://{address}/4")).await?.holder(&key).await?.is_none());
    Ok(guard.release().await?)
}

async fn replica() -> Outcome {
    let (site, other) = (Site::start()?, RedisServer::start()?);
    let locks = site.locks().await?;
    let held = locks.acquire("held").ttl(ttl(60_000)).await?;
    site.server.replica_of(&other)?;
    let words = [site.proxy.address(), "name the master, or use Sentinel".to_owned()];
    let words = words.each_ref().map(String::as_str);
    refused(&site.url(""), ErrorKind::Invalid, &words).await?;
    let error = locks.try_acquire("new").await.unwrap_err();
    check_error(&error, &[ErrorKind::Unavailable], &words)?;
    site.server.promote()?;
    works(&locks, "new").await?;
    // The server lost the lock when it became a replica.
    assert_eq!(kind(held.release().await), Some(ErrorKind::Lost));
    Ok(())
}

async fn not_redis() -> Outcome {
    let answers: [&[u8]; 3] = [
        b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n",
        b"220 mail.example.org ESMTP\r\n",
        b"\x00\x01\x02\x03\r\n\r\n",
    ];
    for answer in answers {
        let address = serve(answer)?;
        let words = [address.as_str(), "not a Redis server"];
        refused(&format!("redis://:{SECRET}@{address}"), ErrorKind::Invalid, &words).await?;
    }
    Ok(())
}

async fn silence() -> Outcome {
    // The listener's backlog takes connections that nobody accepts.
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    let words = [address.as_str(), "the server may be stopped or slow"];
    refused(&format!("redis://:{SECRET}@{address}"), ErrorKind::Unavailable, &words).await?;
    refused(&format!("rediss://:{SECRET}@{address}"), ErrorKind::Unavailable, &words).await?;
    let sentinel = format!("redis+sentinel://{address}/main");
    refused(&sentinel, ErrorKind::Unavailable, &[&address, "the server may be stopped or slow"])
        .await?;
    refused(&format!("redis+cluster://{address}"), ErrorKind::Unavailable, &[&address]).await
}

async fn nobody() -> Outcome {
    let port = Port::reserve()?;
    let (address, there) = (port.address(), RedisServer::start()?);
    let words = [address.as_str(), "cannot connect"];
    for scheme in ["redis", "rediss"] {
        refused(&format!("{scheme}://:{SECRET}@{address}"), ErrorKind::Unavailable, &words).await?;
    }
    refused(&format!("redis+cluster://{address}"), ErrorKind::Unavailable, &words).await?;
    refused(&format!("redis+sentinel://{address}/main"), ErrorKind::Unavailable, &words).await?;
    refused(
        "redis+unix:///no/such/socket",
        ErrorKind::Unavailable,
        &["/no/such/socket", "cannot connect"],
    )
    .await?;
    refused("redis://no-such-host.invalid", ErrorKind::Unavailable, &["no-such-host.invalid:6379"])
        .await?;
    // A server of another kind than the URL says.
    let address = there.address();
    refused(&format!("redis+cluster://{address}"), ErrorKind::Invalid, &[&address]).await?;
    refused(&format!("redis+sentinel://{address}/main"), ErrorKind::Invalid, &[&address]).await?;
    works(&connect(&format!("redis+unix://{}", there.socket().display())).await?, "a").await
}

async fn tls() -> Outcome {
    let (ours, strangers) = (Certificates::new()?, Certificates::new()?);
    let without = RedisServer::start()?;
    let plain = without.address();
    let server = RedisServer::builder().mutual_tls(&ours).start()?;
    let address = server.address();
    let ca = ours.authority().display().to_string();
    let url = |of: &Certificates, address: &str| {
        let (cert, key) = (of.client(), of.client_key());
        format!("rediss://{address}?ca={ca}&cert={}&key={}", cert.display(), key.display())
    };
    let invalid = ErrorKind::Invalid;
    works(&connect(&url(&ours, &address)).await?, "a").await?;
    refused(&url(&ours, &plain), ErrorKind::Unavailable, &[&plain, "TLS"]).await?;
    refused(&format!("redis://{address}"), ErrorKind::Unavailable, &[&address, "TLS"]).await?;
    refused(
        &format!("rediss://{address}?ca={}", strangers.authority().display()),
        invalid,
        &[&address, "certificate"],
    )
    .await?;
    refused(&format!("rediss://{address}"), invalid, &[&address, "certificate"]).await?;
    refused(&format!("rediss://{address}?ca={ca}"), invalid, &[&address, "ertificate"]).await?;
    refused(&url(&strangers, &address), invalid, &[&address]).await?;
    Ok(())
}

async fn files() -> Outcome {
    let certificates = Certificates::new()?;
    let ca = certificates.authority();
    let cases = [
        ("ca=/no/such/ca.pem".to_owned(), "cannot read /no/such/ca.pem: No such file"),
        (
            format!("ca={}&cert=/no/cert.pem&key=/no/key.pem", ca.display()),
            "cannot read /no/cert.pem",
        ),
        (format!("ca={}&cert=/no/cert.pem", ca.display()), "key"),
    ];
    for (options, word) in cases {
        refused(&format!("rediss://:{SECRET}@localhost?{options}"), ErrorKind::Invalid, &[word])
            .await?;
    }
    Ok(())
}

async fn crowded() -> Outcome {
    let server = RedisServer::builder().option("maxclients", "3").start()?;
    let (address, mut there) = (server.address(), vec![]);
    let url = format!("redis://{address}");
    // Connections that are ending make room for others, until enough are there to stay.
    until("no room", async || {
        there.push(TcpStream::connect(&address)?);
        refused(&url, ErrorKind::Unavailable, &[&address, "`maxclients`"]).await?;
        Ok(true)
    })
    .await?;
    drop(there);
    works(&connect(&url).await?, "a").await
}

async fn choice() -> Outcome {
    let certificates = Certificates::new()?;
    let server = RedisServer::builder().tls(&certificates).start()?;
    let ca = certificates.authority().display().to_string();
    let child = child::chooser(&format!("rediss://{}?ca={ca}", server.address()))?;
    assert_eq!(child.line(LONG)?, "chosen");
    Ok(())
}

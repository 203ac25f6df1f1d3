//! URLs, credentials, proxies without HTTP/2, and the command line.

use std::{fs, io};

use cerrojo::{
    AnyLocker, Error, ErrorKind, FencedLocker, Ttl, Wait,
    backend::http::Http,
    spi::{Acquired, Backend, Request},
};
use cerrojo_testbed::{Certificates, Direction, Port, Proxy, RedisServer};
use cerrojo_tests::{
    Group, Outcome, connected, faults::SilentRoute, goes_on, kind, named, test, ttl, until,
};
use tokio::{
    net::{TcpListener, TcpStream},
    process::Command,
};

use crate::site::{self, BEARER, HASHES, locker, server};

pub(crate) fn group() -> Group {
    let tests = named! { |name, proof| test(name, proof);
        self::an_approximate_store_gives_no_tokens,
        self::a_short_lease_outlives_a_silent_connection_of_the_server_to_redis,
        self::a_lock_that_is_handed_over_as_the_waiter_leaves_is_given_back,
        self::wrong_settings_are_told_without_the_bearer_token,
        self::a_changed_token_file_is_read_again,
        self::a_proxy_without_http2_carries_locks,
        self::the_command_line_shares_locks_with_direct_clients,
    };
    Group::waiting("connecting", tests).needs("redis-server")
}

// Proves: token-types
async fn an_approximate_store_gives_no_tokens() -> Outcome {
    let redis = RedisServer::start()?;
    let server = server(&["--store", &format!("redis://{}", redis.address())])?;
    let locks = connected(|| AnyLocker::connect(server.url())).await?;
    let guard = locks.acquire("job").await?;
    assert!(!locks.is_fenced() && guard.token().is_none());
    assert_eq!(kind(locker(server.url()).await), Some(ErrorKind::Invalid));
    Ok(guard.release().await?)
}

/// The guard waits three tenths of its TTL for a renewal, which is less than the server waits for Redis.
async fn a_short_lease_outlives_a_silent_connection_of_the_server_to_redis() -> Outcome {
    let redis = RedisServer::start()?;
    let proxy = Proxy::start(redis.port())?;
    let route = SilentRoute::start(&proxy, redis.port())?;
    let server = server(&["--store", &format!("redis://{}", proxy.address())])?;
    let locks = connected(|| AnyLocker::connect(server.url())).await?;
    let guard = locks.acquire("job").ttl(ttl(4_000)).await?.into_approximate();
    route.go_silent()?;
    goes_on(&guard).await?;
    Ok(guard.release().await?)
}

/// The server hears of the hand-over only after the cancellation. It releases no lease of a named owner.
// Proves: clean-up
async fn a_lock_that_is_handed_over_as_the_waiter_leaves_is_given_back() -> Outcome {
    let redis = RedisServer::start()?;
    let (proxy, store) = (Proxy::start(redis.port())?, format!("redis://{}", redis.address()));
    let server = server(&["--store", &format!("redis://{}", proxy.address())])?;
    let direct = connected(|| AnyLocker::connect(&store)).await?;
    let http = connected(|| Http::connect_approximate(server.url())).await?;
    let guard = direct.acquire("job").await?;
    let request = Request::new("job".parse()?, Ttl::default()).with_wait(Wait::Forever);
    let leave = async {
        until("it waits", async || Ok(!direct.waiters(request.name()).await?.is_empty())).await?;
        proxy.hold(Direction::ToClient)?;
        guard.release().await?;
        request.cancel_handle().cancel();
        until("it is cancelled", async || Ok(server.log().contains("cancel"))).await?;
        Outcome::Ok(proxy.heal()?)
    };
    let (acquired, left) = tokio::join!(http.acquire(&request), leave);
    left?;
    assert!(
        matches!(acquired?, Acquired::Granted(_)) || direct.holder(request.name()).await?.is_none()
    );
    Ok(())
}

async fn refusal(url: &str) -> Outcome<Error> {
    Ok(locker(url).await.err().ok_or_else(|| format!("{url} was opened"))?)
}

// Proves: safe-setup
async fn wrong_settings_are_told_without_the_bearer_token() -> Outcome {
    let (certificates, plain, closed) = (Certificates::new()?, server(&[])?, Port::reserve()?);
    let guarded = site::guarded(&certificates)?;
    let (tls, ca) = (format!("localhost:{}", site::port(&guarded)?), certificates.authority());
    let (ca, address) = (ca.display(), plain.address());
    for (url, wanted, words) in [
        (format!("https://:s3cret@{tls}?ca={ca}"), ErrorKind::Invalid, "bearer token is not known"),
        (format!("https://{tls}?ca={ca}"), ErrorKind::Invalid, "?token_file=FILE"),
        (format!("https://:s3cret@{tls}"), ErrorKind::Invalid, "the options ca"),
        (format!("https://:s3cret@{address}?ca={ca}"), ErrorKind::Invalid, "http:// or https://"),
        (format!("http://:s3cret@{tls}"), ErrorKind::Unavailable, "http:// or https://"),
        (format!("http://:s3cret@{address}/elsewhere"), ErrorKind::Invalid, "no such path"),
        (format!("http://{address}?token_file=/missing"), ErrorKind::Invalid, "/missing"),
        (format!("http://:s3cret@{}", closed.address()), ErrorKind::Unavailable, "cannot connect"),
    ] {
        let error = refusal(&url).await?;
        let told = format!("{error:?}");
        assert!(error.kind() == wanted && told.contains(words), "{url}: {told}");
        assert!(!told.contains("s3cret"), "{told}");
    }
    Ok(())
}

async fn a_changed_token_file_is_read_again() -> Outcome {
    let certificates = Certificates::new()?;
    let server = site::guarded(&certificates)?;
    let (file, ca) = (certificates.server().with_file_name("bearer"), certificates.authority());
    fs::write(&file, format!("{BEARER}\r\n"))?;
    let host = format!("localhost:{}", site::port(&server)?);
    let url = |login, more| format!("https://{login}{host}?ca={}{more}", ca.display());
    let locks = locker(&url(String::new(), format!("&token_file={}", file.display()))).await?;
    let guard = locks.acquire("job").await?;
    fs::write(&file, "foo\n")?;
    site::write_clients(&file.with_file_name("clients.toml"), HASHES[1])?;
    let old = url(format!(":{BEARER}@"), String::new());
    let is_refused =
        async || Ok(kind(FencedLocker::connect(&old).await) == Some(ErrorKind::Invalid));
    until("the old one is refused", is_refused).await?;
    Ok(guard.release().await?)
}

/// Closes a connection that begins with the preface of HTTP/2, `PRI`.
async fn forward_http1(mut client: TcpStream, server: String) -> io::Result<()> {
    let mut first = [0; 2];
    client.peek(&mut first).await?;
    if first != *b"PR" {
        tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(server).await?).await?;
    }
    Ok(())
}

async fn a_proxy_without_http2_carries_locks() -> Outcome {
    let (server, proxy) = (server(&[])?, TcpListener::bind("127.0.0.1:0").await?);
    let (url, address) = (format!("http://{}", proxy.local_addr()?), server.address().to_owned());
    tokio::spawn(async move {
        while let Ok((client, _)) = proxy.accept().await {
            tokio::spawn(forward_http1(client, address.clone()));
        }
    });
    let (holder, locks) = (locker(&url).await?, locker(&url).await?);
    let (guard, asking) = (holder.acquire("job").await?, locks.clone());
    let waiter = tokio::spawn(async move { asking.acquire("job").await });
    until("it waits", async || Ok(locks.waiters("job").await?.len() == 1)).await?;
    waiter.abort();
    until("it has left", async || Ok(locks.waiters("job").await?.is_empty())).await?;
    guard.release().await?;
    Ok(locks.try_acquire("job").await?.release().await?)
}

async fn the_command_line_shares_locks_with_direct_clients() -> Outcome {
    let server = server(&[])?;
    let direct = locker(server.store().unwrap_or_default()).await?;
    let run = async || {
        let mut command = Command::new(site::PROGRAM);
        command.args(["--store", server.url(), "run", "--fenced", "--wait", "1s", "job", "--"]);
        command.args(["sh", "-c", "echo $CERROJO_TOKEN $CERROJO_STORE_ID"]).output().await
    };
    let guard = direct.acquire("job").await?;
    let (token, store_id) = (guard.token().get(), guard.store_id().to_string());
    assert_eq!(run().await?.status.code(), Some(75));
    guard.release().await?;
    let printed = String::from_utf8(run().await?.stdout)?;
    let (next, id) = printed.trim().split_once(' ').ok_or("nothing was printed")?;
    assert!(next.parse::<u64>()? > token && id == store_id, "{printed}");
    Ok(())
}

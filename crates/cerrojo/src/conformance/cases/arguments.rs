//! The arguments of a request. A name is stored unchanged or refused, and the whole range of TTLs is granted.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    Error, ErrorKind, Instant, LockName, Ttl, clock,
    conformance::{
        checks::{Failure, PATIENCE, Verdict, check},
        faulty::Call,
        harness::Harness,
        site::{Site, enter, granted, job},
    },
    spi::{Acquired, Backend, Lease, Request},
};

const HOSTILE: &[&str] = &[
    "a",
    "A",
    "a/",
    "a//",
    "a/b",
    "/a",
    "/",
    "//",
    ".",
    "..",
    "../a",
    "../../etc/passwd",
    "a\\b",
    "\\",
    "%",
    "%%",
    "%25",
    "%2F",
    "%s",
    "{}",
    "{a}",
    "{a",
    "a}",
    "${a}",
    "$(a)",
    "`a`",
    "'",
    "\"",
    "''",
    "'; DROP TABLE locks; --",
    "a;b",
    "a:b",
    "a|b",
    "a,b",
    "a=b",
    "a&b",
    "a#b",
    "a?",
    "a*",
    "[a]",
    "_",
    "a_b",
    "a b",
    " a",
    "a ",
    " ",
    "-",
    "--help",
    "~",
    "NULL",
    "null",
    "0",
    "00",
    "1",
    "-1",
    "true",
    "con",
    "aux.db",
    "locks.db",
    "turn",
    "wake",
    "é",
    "e\u{301}",
    "ß",
    "ss",
    "SS",
    "i",
    "I",
    "İ",
    "ı",
    "K",
    "\u{212a}",
    "🔒",
    "🔒🔒",
    "\u{200b}",
    "a\u{200b}",
    "\u{202e}a",
    "\u{feff}a",
    "\u{a0}",
    "\u{2028}",
    "\u{10ffff}",
];

/// The hostile list, and the longest names, which differ in their last byte alone.
fn hostile_names() -> Vec<String> {
    let long = |last| format!("{}{last}", "x".repeat(LockName::MAX_BYTES - 1));
    let mut names: Vec<String> = HOSTILE.iter().map(|&name| name.to_owned()).collect();
    names.extend([
        long("x"),
        long("y"),
        "x".repeat(LockName::MAX_BYTES - 1),
        "é".repeat(LockName::MAX_BYTES / 2),
    ]);
    names
}

// Proves: one-holder
pub(super) async fn hostile_names_are_locked_one_to_one<H: Harness>(site: Site<H>) -> Verdict {
    let (first, second) = (site.locker().await?, site.locker().await?);
    let names = hostile_names();
    let mut guards = Vec::new();
    for name in &names {
        guards.push(first.try_acquire(name.as_str()).ttl(site.long_ttl()).await?);
    }
    for name in &names {
        let answer = second.try_acquire(name.as_str()).await;
        let contended = answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Contended);
        check!(contended, "{name:?} is held, and was answered {answer:?}");
    }
    let listed = second.list(None, names.len() + 1).await?;
    let listed: Vec<&str> = listed.iter().map(|holder| holder.name.as_str()).collect();
    let sorted: Vec<&str> =
        names.iter().map(String::as_str).collect::<BTreeSet<_>>().into_iter().collect();
    check!(listed == sorted, "listed {listed:?}");
    for guard in guards {
        guard.release().await?;
    }
    check!(second.list(None, 1).await?.is_empty(), "something is still held");
    Ok(())
}

pub(super) async fn a_bad_name_is_refused_before_any_call<H: Harness>(site: Site<H>) -> Verdict {
    let (locker, faults) = site.faulty().await?;
    let too_long = "x".repeat(LockName::MAX_BYTES + 1);
    for name in ["", "two\nlines", "nul\0", "\u{1b}[2J", "tab\t", "\u{7f}", "\u{85}", &too_long] {
        let answer = locker.acquire(name).await;
        let invalid = answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Invalid);
        check!(invalid, "{name:?} was answered {answer:?}");
    }
    check!(faults.count(Call::Acquire) == 0, "the store was asked for a bad name");
    Ok(())
}

/// The shortest lease may end before the store has handed it out. A store with several servers then tries again by itself.
/// A lock server says so, and is asked again.
async fn shortest_lease<H: Harness>(
    site: &Site<H>,
    backend: &H::Backend,
    name: LockName,
) -> Result<<H::Backend as Backend>::Lease, Failure> {
    let request = Request::new(name, site.can().ttl_min).with_wait(PATIENCE);
    let end = Instant::now() + PATIENCE;
    loop {
        match backend.acquire(&request).await {
            Ok(Acquired::Granted(lease)) => return Ok(lease),
            Ok(Acquired::Refused(_)) => return Err(Failure::new("the shortest TTL was refused")),
            Err(error) if came_too_late(&error) && Instant::now() < end => {}
            Err(error) => return Err(error.into()),
        }
        clock::sleep(Duration::from_millis(10)).await;
    }
}

/// Whether a lock server says that the lease ended before it could be used. Only the message tells this from an outage.
pub(crate) fn came_too_late(error: &Error) -> bool {
    let reasons = ["came too late to be used", "did not get its whole TTL"];
    matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Indeterminate)
        && reasons.iter().any(|reason| error.to_string().contains(reason))
}

pub(super) async fn the_shortest_and_the_longest_ttl_are_granted<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let backend = site.backend().await?;
    let shortest = shortest_lease(&site, &backend, "shortest".parse()?).await?;
    let longest = Request::new("longest".parse()?, site.can().ttl_max).with_wait(PATIENCE);
    let longest = granted(&backend, &longest).await?;
    for (mut lease, ttl) in [(shortest, site.can().ttl_min), (longest, site.can().ttl_max)] {
        check!(lease.ttl() == ttl, "{ttl:?} was asked for, {:?} granted", lease.ttl());
        // A TTL of some milliseconds may have ended by now.
        drop(lease.release().await);
    }
    let locker = site.locker().await?;
    let guard = locker.acquire(job()?).ttl(site.can().ttl_max).await?;
    let most = site.certain(site.can().ttl_max).await?;
    check!(guard.remaining() > most * 9 / 10, "{:?} of {most:?} are left", guard.remaining());
    guard.release().await?;
    Ok(())
}

pub(super) async fn a_ttl_out_of_range_is_invalid<H: Harness>(site: Site<H>) -> Verdict {
    let beyond = [
        Duration::ZERO,
        Duration::from_nanos(1),
        Duration::from_micros(10_500),
        Ttl::MIN.get() - Duration::from_millis(1),
        Ttl::MAX.get() + Duration::from_millis(1),
        Duration::MAX,
    ];
    for length in beyond {
        check!(Ttl::try_from(length).is_err(), "{length:?} is a TTL");
    }
    check!(Ttl::secs(u64::MAX).is_err() && Ttl::millis(u64::MAX).is_err(), "an overflow is a TTL");
    check!(site.can().ttl_min >= Ttl::MIN && site.can().ttl_max <= Ttl::MAX, "wider than TTLs are");
    Ok(())
}

pub(super) async fn the_shortest_ttl_ends<H: Harness>(site: Site<H>) -> Verdict {
    let backend = site.backend().await?;
    let lease = shortest_lease(&site, &backend, job()?).await?;
    let end = lease.counted_from() + lease.ttl().get();
    let (guard, entered) = enter(&site.locker().await?, &job()?, site.long_ttl()).await?;
    check!(entered >= end, "entered {:?} before the TTL ended", end.since(entered));
    guard.release().await?;
    Ok(())
}

// Proves: loss-on-time
pub(super) async fn validity_is_never_longer_than_the_ttl<H: Harness>(site: Site<H>) -> Verdict {
    let locker = site.locker().await?;
    for ttl in [site.short_ttl(), Ttl::default().min(site.can().ttl_max), site.long_ttl()] {
        let guard = locker.acquire(job()?).ttl(ttl).await?;
        let (now, until) = (Instant::now(), guard.valid_until());
        let bounded = until.is_some_and(|until| until.since(now) < ttl.get());
        check!(bounded, "{ttl:?} is valid for {:?}", until.map(|until| until.since(now)));
        guard.release().await?;
    }
    Ok(())
}

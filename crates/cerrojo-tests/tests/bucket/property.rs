//! Clients count under the lock, while a seeded rule breaks every third request. The seed is in each failure.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
};

use cerrojo::{
    ErrorKind, Instant, Locker, Share,
    backend::bucket::Bucket,
    clock,
    fence::object::{FencedObject, ObjectError},
};
use cerrojo_testbed::{Cloud, Fault, Request};
use cerrojo_tests::{LONG, Outcome, millis, rounds, ttl};
use futures_util::future::try_join_all;
use libtest_mimic::Trial;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use crate::site::{JOB, Servers, Site, on, patient};

const CLIENTS: u64 = 4;
const CYCLES: u64 = 5;

pub(crate) fn tests(servers: &Servers) -> Vec<Trial> {
    on!(servers, Cloud::ALL, lost_replies_and_repeated_requests_break_no_promise).collect()
}

/// One hold, for as long as its client relied on it.
#[derive(Debug)]
struct Hold {
    token: u64,
    share: Share,
    from: Instant,
    to: Instant,
    /// Whether its token was added to the object; `None` if that is unknown.
    has_written: Option<bool>,
}

// Proves: unknown-outcome, one-holder, rising-tokens, fence
async fn lost_replies_and_repeated_requests_break_no_promise(first: Site) -> Outcome {
    for seed in 0..rounds(2, 12) {
        let site = Site::on(first.server.clone()).await?;
        let holds = play(&site, seed).await?;
        let [_, direct] = site.object()?;
        let written = String::from_utf8(direct.peek().await?.unwrap())?;
        let written: Vec<u64> =
            written.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
        judge(&holds, &written)
            .map_err(|why| format!("seed {seed}: {why}\n{holds:?}\n{written:?}"))?;
    }
    Ok(())
}

async fn play(site: &Site, seed: u64) -> Outcome<Vec<Hold>> {
    let [mut object, direct] = site.object()?;
    // The object is made under a first grant, so that no test of the server runs among the faults.
    let guard = site.locker().await?.acquire(JOB).await?;
    direct.under(&guard).write("").await?;
    guard.release().await?;
    if seed % 2 == 1 {
        object = object.behind_head();
    }
    let clients =
        try_join_all((0..CLIENTS).map(|_| patient(&site.relayed_url("")).connect())).await?;
    site.relay.follow(random_faults(seed));
    let is_over = AtomicBool::new(false);
    let cycles = clients
        .into_iter()
        .zip(0..)
        .map(|(client, number)| run_cycles(client, &object, seed * CLIENTS + number));
    let work = async {
        let holds = try_join_all(cycles).await;
        is_over.store(true, Ordering::Relaxed);
        holds
    };
    let deliver = async {
        while !is_over.load(Ordering::Relaxed) {
            // This delay is the fault: it makes the withheld requests late.
            clock::sleep(millis(70)).await;
            tokio::task::block_in_place(|| site.relay.deliver_withheld())?;
        }
        site.relay.deliver_withheld()
    };
    let (holds, delivered) = tokio::join!(work, deliver);
    delivered?;
    Ok(holds?.into_iter().flatten().collect())
}

fn random_faults(seed: u64) -> impl FnMut(&Request) -> Fault {
    use Fault::*;
    let mut random = StdRng::seed_from_u64(seed);
    move |request| {
        let any = [ReplyLost, Twice, Withheld, Disowned(500), Refused(503), ReplyLate(millis(100))];
        let of_writes = [Refused(409), Twice, ReplyLost, Withheld];
        let faults =
            if request.method == "PUT" { [&any[..], &of_writes].concat() } else { any.to_vec() };
        if random.random_ratio(1, 3) { *faults.choose(&mut random).unwrap() } else { None }
    }
}

async fn run_cycles(client: Bucket, object: &FencedObject, seed: u64) -> Outcome<Vec<Hold>> {
    let (locks, mut random, mut holds) =
        (Locker::new(client), StdRng::seed_from_u64(seed), Vec::new());
    for _ in 0..CYCLES {
        let share = if random.random_ratio(1, 3) { Share::Shared } else { Share::Exclusive };
        let request = locks.acquire(JOB).share(share).ttl(ttl(1_000)).behind_own_holds();
        let guard = match request.wait(LONG * 3).await {
            // Each grant has come too late.
            Err(error) if error.kind() == ErrorKind::Unavailable => continue,
            guard => guard?,
        };
        let (token, from, mut to) = (guard.token().get(), Instant::now(), guard.valid_until());
        let add = |old: Option<&[u8]>| [old.unwrap(), format!(" {token}").as_bytes()].concat();
        let has_written = match object.under(&guard).update(add).await {
            Ok(()) => Some(true),
            Err(ObjectError::Store(error)) if error.kind() == ErrorKind::Indeterminate => None,
            Err(ObjectError::Stale(_) | ObjectError::ReadOnly(_) | ObjectError::Store(_)) => {
                Some(false)
            }
            Err(other) => return Err(other.into()),
        };
        to = to.max(guard.valid_until());
        // One holder in eight never releases. Its hold counts until the end of its validity.
        if random.random_ratio(1, 8) {
            let is_detached = guard.detach().await.is_ok();
            to = if is_detached { to } else { None };
        } else {
            to = to.min(Some(Instant::now()));
            drop(guard.release().await);
        }
        holds.push(Hold { token, share, from, to: to.unwrap_or(from), has_written });
    }
    Ok(holds)
}

fn judge(holds: &[Hold], written: &[u64]) -> Result<(), String> {
    let tokens: BTreeSet<_> = holds.iter().map(|hold| hold.token).collect();
    if tokens.len() != holds.len() || !written.is_sorted_by(|one, next| one < next) {
        return Err("a token was granted or written twice, or out of order".to_owned());
    }
    for (older, newer) in holds.iter().flat_map(|one| holds.iter().map(move |other| (one, other))) {
        let exclude = older.share.is_exclusive() || newer.share.is_exclusive();
        if exclude && older.token < newer.token && older.from < older.to && newer.from < older.to {
            return Err(format!("{} began before {} had ended", newer.token, older.token));
        }
    }
    match holds
        .iter()
        .find(|hold| hold.has_written.is_some_and(|said| said != written.contains(&hold.token)))
    {
        Some(hold) => Err(format!("{} was told the opposite of what happened", hold.token)),
        None if written.is_empty() => Err("nobody has written".to_owned()),
        None => Ok(()),
    }
}

//! Each store on a server, through all that a lock goes through: taken, refused, listed, renewed, waited for, handed over, broken, given back. Short enough to be
//! run on several versions of a server: `cargo xtask versions --short` has each of them first on the `PATH`.
#![cfg(target_os = "linux")]

use std::{io, process::ExitCode};

use cerrojo::{
    AnyLocker, Break, Erased, ErrorKind, Guard, LockName, Locker, Options, Token, init_store,
};
use cerrojo_testbed::need;
use cerrojo_trials::{
    Outcome, bounded, millis, runtime, soon,
    stores::{Running, STORES},
    ttl,
};
use libtest_mimic::{Arguments, Trial};

fn main() -> ExitCode {
    let trials = STORES.map(|(store, program, start)| {
        let proof = move || runtime().block_on(bounded(a_lock_goes_its_whole_way(start)));
        let name = format!("{store}::a_lock_goes_its_whole_way");
        Trial::test(name, proof).with_ignored_flag(need(program).is_ignored())
    });
    libtest_mimic::run(&Arguments::from_args(), trials.into()).exit_code()
}

async fn a_lock_goes_its_whole_way(start: fn() -> io::Result<Running>) -> Outcome {
    let (url, _server) = start()?;
    init_store(&url, &[]).await?;
    let (one, other) = (open(&url).await?, open(&url).await?);
    match (one, other) {
        (AnyLocker::Fenced(one), AnyLocker::Fenced(other)) => {
            let number = |guard: &Guard<_>| guard.token().get();
            let tokens = whole_way(&one, &other, number).await?;
            assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
        }
        (AnyLocker::Approximate(one), AnyLocker::Approximate(other)) => {
            whole_way(&one, &other, |_| 0).await?;
        }
        other => return Err(format!("two kinds of one store: {other:?}").into()),
    }
    Ok(())
}

async fn open(url: &str) -> cerrojo::Result<AnyLocker> {
    let mut options = Options::default();
    options.connect_patience = cerrojo_trials::LONG;
    cerrojo::connect(url, options).await
}

/// Answers the tokens of all grants, in their order.
async fn whole_way<T: Token>(
    one: &Locker<Erased<T>>,
    other: &Locker<Erased<T>>,
    number: fn(&Guard<T>) -> u64,
) -> Outcome<Vec<u64>> {
    let job: LockName = "job".parse()?;
    let first = one.acquire(&job).ttl(ttl(6_000)).await?;
    let refused = other.try_acquire(&job).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Contended, "{refused:?}");
    let listed = other.list(None, 10).await?;
    assert!(listed.iter().map(|holder| &holder.name).eq([&job]), "{listed:?}");

    let renewed = first.signal();
    let until = renewed.valid_until();
    assert!(soon("a renewal", renewed.valid_until_changes(until)).await? > until);
    assert!(other.renew(&job, first.owner(), ttl(30_000)).await?.remaining() > millis(15_000));

    let (waiting, wanted) = (other.clone(), job.clone());
    let waiter = tokio::spawn(async move { waiting.acquire(&wanted).ttl(ttl(6_000)).await });
    cerrojo::clock::sleep(millis(300)).await;
    let mut tokens = vec![number(&first)];
    first.release().await?;
    let second = soon("the hand-over", waiter).await???;
    tokens.push(number(&second));

    let broken = one.break_lock(&job, Break::Now).await?;
    assert!(broken.is_some_and(|holder| holder.name == job));
    let third = one.acquire(&job).await?;
    tokens.push(number(&third));
    soon("the loss", second.lost()).await?;
    third.release().await?;
    assert_eq!(one.holder(&job).await?, None);
    Ok(tokens)
}

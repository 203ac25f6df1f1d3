//! Assertions about guards, lockers and errors.

use cerrojo::{
    Error, ErrorKind, Guard, LeaseState, Locker, Result, Token, clock,
    spi::{Acquired, Backend, Request},
};

use crate::{
    test::Outcome,
    time::{LONG, eventually, ttl},
};

/// The lease of a request that the store must grant.
pub async fn granted<B: Backend>(store: &B, request: &Request) -> Outcome<B::Lease> {
    match store.acquire(request).await? {
        Acquired::Granted(lease) => Ok(lease),
        Acquired::Refused(refusal) => Err(format!("refused: {refusal:?}").into()),
    }
}

/// Waits for two more renewals, and checks that the lock is not lost.
pub async fn goes_on<T: Token>(guard: &Guard<T>) -> Outcome {
    let before = guard.renewals();
    eventually("two renewals", || Ok(guard.renewals() >= before + 2)).await?;
    assert_ne!(guard.state(), LeaseState::Lost);
    Ok(())
}

/// Waits until the guard reports its loss.
pub async fn is_lost<T: Token>(guard: &Guard<T>) -> Outcome {
    clock::within(LONG, guard.lost()).await?;
    assert_eq!((guard.state(), guard.valid_until()), (LeaseState::Lost, None));
    Ok(())
}

/// Releases the lock. An unknown outcome is accepted, because the keeper retries it.
pub async fn let_go<T: Token>(guard: Guard<T>) -> Result<()> {
    match guard.release().await {
        Err(error) if error.kind() == ErrorKind::Indeterminate => Ok(()),
        answer => answer,
    }
}

/// Checks a whole cycle: a new grant, its renewals, its release, and the next grant.
pub async fn works<B: Backend>(locks: &Locker<B>, name: &str) -> Outcome {
    let guard = locks.acquire(name).ttl(ttl(6_000)).wait(LONG).await?;
    goes_on(&guard).await?;
    let_go(guard).await?;
    Ok(locks.acquire(name).wait(LONG).await?.release().await?)
}

pub fn kind<T>(answer: Result<T>) -> Option<ErrorKind> {
    answer.err().map(|error| error.kind())
}

pub fn kind_of<T>(answer: &Result<T>) -> Option<ErrorKind> {
    answer.as_ref().err().map(Error::kind)
}

/// Checks that the error has one of these kinds, and that its message has all these words.
pub fn check_error(error: &Error, kinds: &[ErrorKind], words: &[&str]) -> Outcome {
    let said = error.to_string();
    if kinds.contains(&error.kind()) && words.iter().all(|word| said.contains(word)) {
        return Ok(());
    }
    Err(format!("expected {kinds:?} and {words:?}, but {:?}: {said}", error.kind()).into())
}

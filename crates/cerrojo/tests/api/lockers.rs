use std::{future::pending, sync::Arc, time::Duration};

use cerrojo::{
    AnyGuard, AnyLocker, Break, ErrorKind, FencedLocker, FencedStore, LockName, Locker, Result,
    Ttl, Wait, backend::memory::Memory,
};

const MINUTE: Duration = Duration::from_secs(60);

fn locks() -> FencedLocker {
    FencedLocker::new(Memory::new())
}

/// These calls would not compile if `ttl` and `holder` were generic.
#[tokio::test]
async fn released_calls_still_infer_their_argument_types() -> Result<()> {
    let locks = Locker::new(Memory::new());
    let guard = locks.acquire("job").ttl(MINUTE.try_into()?).await?;
    assert!(locks.holder(&"job".parse()?).await?.is_some());
    assert!(locks.holder(&Arc::new(guard.name().clone())).await?.is_some());
    Ok(())
}

#[tokio::test]
#[expect(deprecated, reason = "a deprecated method must still work")]
async fn a_name_may_be_any_text_and_a_ttl_a_duration() -> Result<()> {
    let (locks, name) = (locks(), "job".to_owned());
    let guard = locks.acquire(&name).ttl(Duration::from_secs(100) / 3).await?;
    assert_eq!(guard.ttl(), Ttl::millis(33_334)?);
    assert_eq!(locks.holder("job").await?.unwrap().token, Some(guard.token().get()));
    assert_eq!((locks.holders(&name).await?.len(), locks.holders("free").await?.len()), (1, 0));
    let typed = Locker::new(Memory::new());
    assert_eq!(typed.acquire(&name).ttl_of(MINUTE).await?.ttl().get(), MINUTE);
    Ok(())
}

#[tokio::test]
async fn a_bad_ttl_or_name_is_refused_and_locks_nothing() -> Result<()> {
    let locks = locks();
    for length in [Duration::ZERO, Duration::from_micros(1_500), MINUTE * 1_441, Duration::MAX] {
        let error = locks.acquire("job").ttl(length).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().ends_with(&format!("not {length:?}")), "{error}");
    }
    assert_eq!(locks.holder("").await.unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(locks.list(None, 1).await?, []);
    Ok(())
}

async fn token_of(locks: &Locker<impl FencedStore>, name: &str) -> Result<u64> {
    locks.with(name, async |guard| guard.token().get()).await
}

#[tokio::test]
#[expect(deprecated, reason = "a deprecated method must still work")]
async fn with_holds_the_lock_during_the_work_and_may_be_spawned() -> Result<()> {
    let task = tokio::spawn(async {
        let (locks, name, mut seen) = (locks(), "job".to_owned(), Vec::new());
        locks.with(&name, async |guard| seen.push(locks.holder(guard.name()).await)).await?;
        let any = AnyLocker::from(locks.clone());
        any.with("job", async |_| seen.push(any.holder_of("job").await)).await?;
        locks.try_acquire("job").with(async |_| seen.push(locks.holder("job").await)).await?;
        assert!(matches!(seen[..], [Ok(Some(_)), Ok(Some(_)), Ok(Some(_))]));
        assert_eq!(locks.holder("job").await?, None);
        token_of(&locks, &name).await
    });
    assert_eq!(task.await.unwrap()?, 4);
    Ok(())
}

#[tokio::test]
async fn with_reports_a_loss_during_the_work() -> Result<()> {
    let (locks, name) = (locks(), "job".parse::<LockName>()?);
    let unnoticed = locks.with(&name, async |_| locks.break_lock(&name, Break::Now).await).await;
    assert_eq!(unnoticed.unwrap_err().kind(), ErrorKind::Lost);
    let endless = locks.acquire(&name).ttl(Duration::from_secs(1)).with(async |_| {
        locks.break_lock(&name, Break::Now).await.unwrap();
        pending::<()>().await;
    });
    assert_eq!(endless.await.unwrap_err().kind(), ErrorKind::Lost);
    Ok(())
}

#[tokio::test]
async fn with_succeeds_when_only_the_release_gets_no_answer() -> Result<()> {
    let store = Memory::new();
    let locks = FencedLocker::new(store.clone());
    let interruption = locks.with("job", async |_| store.interrupt()).await?;
    drop(interruption);
    locks.acquire("job").wait(MINUTE).await?.release().await
}

#[tokio::test]
async fn a_guard_of_any_store_says_its_promise() -> Result<()> {
    let locks = AnyLocker::connect("memory:").await?;
    let guard = locks.acquire("any").ttl(MINUTE).wait(Wait::No).await?;
    let (owner, token) = (guard.owner(), guard.token().unwrap());
    assert_eq!(locks.try_acquire("any").await.unwrap_err().kind(), ErrorKind::Contended);
    guard.detach().await?;
    assert_eq!(locks.renew("any", owner, MINUTE).await?.token(), Some(token));
    let guard = locks.resume("any", owner, MINUTE).await?.into_fenced()?;
    assert_eq!(guard.token(), token);

    let approximate = AnyGuard::Approximate(guard.into_approximate());
    assert_eq!((approximate.token(), approximate.store_id()), (None, None));
    assert_eq!(approximate.into_fenced().unwrap_err().kind(), ErrorKind::Invalid);
    assert!(locks.into_fenced()?.acquire("any").wait(MINUTE / 2).await?.token() > token);
    Ok(())
}

/// A backend is called through boxed futures, which are not `Sync`. Released programs may need these calls to be.
#[tokio::test]
async fn the_calls_of_a_typed_locker_are_send_and_sync() -> Result<()> {
    fn sync<F: Future + Send + Sync>(call: F) -> F {
        call
    }
    let (locks, name, ttl) =
        (Locker::new(Memory::new()), "job".parse::<cerrojo::LockName>()?, Ttl::default());
    let request = cerrojo::spi::Request::new(name.clone(), ttl);
    let owner = sync(locks.acquire_for(request, cerrojo::OwnerOrigin::New)).await?.owner();
    sync(locks.resume_for(&name, owner, ttl)).await?;
    sync(locks.renew(&name, owner, ttl)).await?;
    sync(sync(locks.resume(&name, owner, ttl)).await?.detach()).await?;
    sync(locks.downgrade(&name, owner)).await?;
    assert_eq!(sync(locks.holders("job")).await?.len(), 1);
    sync(locks.release(&name, owner)).await?;
    assert_eq!(sync(locks.holder(&name)).await?, None);
    sync(locks.close(cerrojo::Deadline::after(MINUTE))).await
}

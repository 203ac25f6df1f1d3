//! A store of sessions, as whoever writes one for a store of the kind of etcd would: it never grants, and has to compile and answer.

use std::{num::NonZeroU64, time::Duration};

use cerrojo::{
    Break, Error, ErrorKind, HolderInfo, Instant, LockName, Locker, OwnerId, Result, StoreId, Ttl,
    sessions::{
        Place, SESSIONS_MAX, Session, SessionEnd, SessionLease, SessionStore, Sessions, Sharing,
    },
    spi::{Inspect, Request},
};

#[derive(Debug)]
struct Full(StoreId);

#[derive(Debug)]
struct FullSession(Ttl);

impl Inspect for Full {
    async fn list(&self, _: Option<&LockName>, _: usize) -> Result<Vec<HolderInfo>> {
        Ok(Vec::new())
    }

    async fn holder(&self, _: &LockName) -> Result<Option<HolderInfo>> {
        Ok(None)
    }

    async fn break_lock(&self, _: &LockName, _: Break) -> Result<Option<HolderInfo>> {
        Ok(None)
    }

    async fn prune(&self) -> Result<u64> {
        Ok(0)
    }
}

impl SessionStore for Full {
    type Session = FullSession;

    fn kind(&self) -> &'static str {
        "full"
    }

    fn id(&self) -> StoreId {
        self.0
    }

    async fn open(&self, ttl: Ttl, end: SessionEnd) -> Result<FullSession> {
        assert!(matches!(end, SessionEnd::Closed | SessionEnd::Ttl));
        Ok(FullSession(ttl))
    }

    async fn remove(&self, _: &LockName, _: OwnerId) -> Result<bool> {
        Ok(false)
    }
}

impl Session for FullSession {
    type Entry = u64;

    fn ttl(&self) -> Ttl {
        self.0
    }

    fn certain_for(&self) -> Duration {
        self.0.get()
    }

    async fn beat(&self) -> Result<Instant> {
        Ok(Instant::now())
    }

    async fn ended(&self) {
        std::future::pending::<()>().await;
    }

    async fn enter(&self, _: &Request) -> Result<Option<(u64, Place)>> {
        Ok(None)
    }

    async fn look(&self, _: &mut u64) -> Result<Place> {
        Ok(Place::Behind)
    }

    async fn news(&self, _: &mut u64) -> Result<Place> {
        Ok(Place::Gone)
    }

    fn number(&self, entry: &u64) -> NonZeroU64 {
        NonZeroU64::MIN.saturating_add(*entry)
    }

    async fn leave(&self, _: &u64) -> Result<bool> {
        Ok(true)
    }

    async fn withdraw(&self, _: &LockName, _: OwnerId) -> Result<bool> {
        Ok(false)
    }

    async fn adopt(&self, _: &LockName, _: OwnerId) -> Result<Option<u64>> {
        Err(Error::new(ErrorKind::Unavailable, "full"))
    }

    async fn close(&self) {}
}

#[tokio::test]
async fn a_store_of_sessions_answers() {
    let store = Sessions::new(Full(StoreId::random()), Sharing::PerTtl);
    assert!(!store.store().0.to_string().is_empty() && SESSIONS_MAX > 0);
    drop(None::<SessionLease<Full>>);
    let refused = Locker::new(store.clone()).try_acquire("a").await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Contended);
}

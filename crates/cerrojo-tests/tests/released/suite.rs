//! What the public suite is made of. `released_backend.rs` beside this runs it.

use cerrojo::{
    ErrorKind, Locker, Ttl,
    backend::memory::Memory,
    conformance::{
        Call, Capabilities, Capability, ErasedTwin, Fault, Faults, Faulty, FaultyLease, Grant,
        Severed,
    },
};

#[tokio::test]
async fn a_backend_fails_on_command() {
    let (backend, faults): (Faulty<Memory>, Faults) = Faulty::new(Memory::new());
    let locks = Locker::new(backend);
    faults.plan(Call::Acquire, Fault::Fails, 1);
    assert_eq!(locks.try_acquire("a").await.unwrap_err().kind(), ErrorKind::Unavailable);
    faults.keep(Call::Renew, Fault::Hangs);
    faults.heal();
    let guard = locks.acquire("a").await.unwrap();
    let [Grant { owner, token, .. }] = faults.grants()[..] else { unreachable!("one grant") };
    assert_eq!(
        (owner, token, faults.last_token()),
        (guard.owner(), Some(guard.token().get()), token)
    );
    assert_eq!((faults.count(Call::Acquire), faults.calls().len()), (2, faults.calls().len()));
    assert_eq!((faults.acquiring(), faults.acquiring_max()), (0, 1));
    faults.end_sessions();
    guard.lost().await;
    drop(None::<FaultyLease<()>>);
}

#[test]
fn capabilities_are_named() {
    let all = [
        Capability::Fenced,
        Capability::Fifo,
        Capability::Processes,
        Capability::Sever,
        Capability::ProofOfDeath,
        Capability::NamesHolder,
    ];
    let can = all.into_iter().fold(Capabilities::none(), Capabilities::with);
    let can = can.with_ttls(Ttl::MIN, Ttl::MAX).with_descriptors_max(1);
    assert!(all.iter().all(|one| can.has(*one) && one.to_string() == one.as_str()));
    drop(Severed::new(()));
    assert_eq!(ErasedTwin(7).0, 7);
}

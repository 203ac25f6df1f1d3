//! Names, ids, tokens, times and errors.

use std::{num::NonZeroU64, time::Duration};

use cerrojo::{
    Deadline, Drift, Error, ErrorKind, FencedGrant, FencingToken, HolderInfo, Identity, Instant,
    InvalidId, InvalidName, InvalidTtl, LockName, OwnerId, StoreId, Ttl, clock,
};

#[test]
fn names_and_ids_are_read_and_shown() {
    let name: LockName = "invoices/42".parse().unwrap();
    let same = LockName::try_from("invoices/42").unwrap();
    assert_eq!(
        (&name, name.as_str(), name.to_string()),
        (&same, "invoices/42", "invoices/42".to_owned())
    );
    assert_eq!("".parse::<LockName>().unwrap_err(), InvalidName::Empty);
    assert_eq!(LockName::MAX_BYTES, 512);
    let owner = OwnerId::random();
    assert_eq!(OwnerId::from_bytes(*owner.as_bytes()), owner);
    assert_eq!(owner.to_hex().parse::<OwnerId>().unwrap(), owner);
    assert!(owner.to_hex().starts_with(&owner.short()));
    let wrong: InvalidId = "x".parse::<OwnerId>().unwrap_err();
    assert!(!wrong.to_string().is_empty());
    let store = StoreId::random();
    assert_eq!(StoreId::from_bytes(*store.as_bytes()), store);
    assert_eq!(store.to_string().parse::<StoreId>().unwrap(), store);
}

#[test]
fn holders_and_grants_have_their_fields() {
    let owner = OwnerId::random();
    let mut holder = HolderInfo::new("a".parse().unwrap(), &owner);
    holder.token = Some(7);
    holder.identity =
        Identity { host: Some("h".to_owned()), pid: Some(1), label: Some("l".to_owned()) };
    holder.held_for = Some(Duration::from_secs(1));
    holder.ends_in = Some(Duration::from_secs(2));
    assert!(!holder.broken && holder.owner == owner.short() && !holder.to_string().is_empty());
    assert_eq!((holder.name.as_str(), Identity::LABEL_MAX_BYTES), ("a", 256));
    let grant = FencedGrant { number: NonZeroU64::MIN, store: StoreId::random() };
    assert_eq!((grant.number.get(), FencingToken::MAX), (1, i64::MAX.unsigned_abs()));
}

#[test]
fn lengths_and_instants_are_counted() {
    let wrong: InvalidTtl = Ttl::millis(1).unwrap_err();
    assert!(!wrong.to_string().is_empty());
    assert_eq!(Ttl::secs(30).unwrap(), Ttl::default());
    assert_eq!(Ttl::try_from(Duration::from_secs(30)).unwrap().get(), Duration::from_secs(30));
    assert!(Ttl::MIN < Ttl::MAX);
    let drift = Drift { rate_ppm: 1, fixed: Duration::ZERO };
    assert_ne!(drift, Drift::default());
    let now = Instant::now();
    let later = now + Duration::from_secs(60);
    assert_eq!((later.since(now), later - Duration::from_secs(60)), (Duration::from_secs(60), now));
    assert!(later.remaining() > Duration::ZERO);
    assert_eq!(Instant::from_nanos(now.as_nanos()), now);
    let deadline = Deadline::at(later);
    assert!(deadline.instant() == later && !deadline.has_passed());
    assert!(Deadline::after(Duration::ZERO).has_passed());
}

#[tokio::test]
async fn time_limits_are_kept() {
    clock::sleep(Duration::from_millis(1)).await;
    clock::sleep_until(Instant::now()).await;
    assert_eq!(
        clock::within(Duration::ZERO, std::future::pending::<()>()).await,
        Err(clock::Elapsed)
    );
    assert_eq!(clock::until(Instant::now() + clock::RE_READ, async { 7 }).await, Ok(7));
}

#[test]
fn errors_say_what_to_do() {
    let kinds = [
        (ErrorKind::Contended, "contended"),
        (ErrorKind::Lost, "lost"),
        (ErrorKind::Unavailable, "unavailable"),
        (ErrorKind::Indeterminate, "indeterminate"),
        (ErrorKind::Invalid, "invalid"),
        (ErrorKind::Corrupt, "corrupt"),
    ];
    for (kind, name) in kinds {
        let holder = HolderInfo::new("a".parse().unwrap(), &OwnerId::random());
        let source = std::io::Error::other("why");
        let error = Error::new(kind, "what").with_source(source).with_holder(Some(holder));
        assert_eq!((error.kind(), kind.as_str()), (kind, name));
        assert!(error.to_string().starts_with("what") && error.holder().is_some());
        let source = std::error::Error::source(&error).unwrap();
        assert!(source.downcast_ref::<std::io::Error>().is_some());
    }
    let named: Error = "".parse::<LockName>().unwrap_err().into();
    let length: Error = Ttl::millis(1).unwrap_err().into();
    assert_eq!((named.kind(), length.kind()), (ErrorKind::Invalid, ErrorKind::Invalid));
}

//! Grants and readers at the fences, and the fences for objects and for Redis.

use std::{
    collections::{HashMap, HashSet},
    error::Error,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use cerrojo::{
    Claim, Locker, StoreId,
    backend::memory::Memory,
    fence::{
        Fence, FileError, PresentedGrant, PresentedToken, ReadOnly, Stale, Under,
        file::FencedFile,
        log::{FencedLog, Records},
        object::{FencedObject, ObjectError, ObjectState},
        postgres::{FenceTable, TableError, Trigger},
        redis::{FencedScript, KeyError, LUA, RedisFence, fence_key},
        state::{State, StateFile},
    },
};
use object_store::memory::InMemory;
use redis::aio::ConnectionLike;
use tokio_postgres::Transaction;

use crate::samples::{self, STORE, reader, stranger, writer};

tests![
    grants_are_presented,
    files_take_grants,
    an_object_is_fenced,
    the_texts_for_other_languages_are_there,
];

async fn grants_are_presented() {
    let locks = Locker::new(Memory::new());
    let guard = locks.acquire("a").shared().await.unwrap();
    let grant = PresentedGrant::from(&guard);
    let (token, store): (PresentedToken, StoreId) = (grant.token, grant.store);
    assert!(token.is_reader() && token.get() == guard.token().get() && store == guard.store_id());
    let same = [
        PresentedGrant { token, store },
        PresentedGrant::from(&&guard),
        PresentedGrant::from(&Claim::from(&guard)),
        PresentedGrant::from((guard.token(), store)).as_reader(),
    ];
    assert_eq!(HashSet::from(same), HashSet::from([grant]));
    assert_eq!(PresentedToken::from(&guard), token);
    assert!(PresentedGrant::parse("x", STORE).is_err());
    let refusal: ReadOnly = writer(5).token.as_reader().for_write().unwrap_err();
    assert_eq!(refusal.presented, 5_u64);
    let _: (FileError, ObjectError, KeyError, TableError, &dyn Error) =
        (refusal.into(), refusal.into(), refusal.into(), refusal.into(), &refusal);

    let mut fence = Fence::resume(8).with_written(5);
    fence.admit_read(reader(6).token).unwrap();
    let stale: Stale = fence.admit_read(reader(4).token).unwrap_err();
    let _: (ObjectError, KeyError) = (stale.clone().into(), stale.into());
    assert!(fence.admit(writer(7).token.for_write().unwrap()).is_err());
    assert_eq!((fence.highest(), fence.written()), (8, 5));
}

async fn files_take_grants() {
    let folder = samples::folder();
    let file = FencedFile::at(folder.path().join("file"));
    let under: Under<'_, FencedFile> = file.under(writer(5));
    under.update(|_| "paid").await.unwrap();
    assert_eq!(under.read().await.unwrap().unwrap(), b"paid");
    assert!(matches!(file.under(reader(8)).update(|_| "").await, Err(FileError::ReadOnly(_))));
    let log = FencedLog::at(folder.path().join("log"));
    log.under(writer(5)).append("paid").await.unwrap();
    let records: Records = log.under(reader(8)).read().await.unwrap();
    assert_eq!(records.count(), 1);

    let state = StateFile::at(folder.path().join("state"));
    state.under(writer(5)).admit().await.unwrap();
    state.under(reader(7)).admit_read().await.unwrap();
    let now: State = state.admit_read(reader(8).token, reader(8).store).await.unwrap();
    assert_eq!((now.highest(), now.written()), (8, 5));
}

async fn an_object_is_fenced() {
    let folder = samples::folder();
    let url = format!("file://{}/a", folder.path().display());
    let object = FencedObject::at(&url).unwrap().wait(FencedObject::DEFAULT_WAIT);
    assert_eq!(object.peek().await.unwrap(), None);
    object.under(writer(5)).write("paid").await.unwrap();
    let again = FencedObject::at_with(&url, [("NAME", "value")]).unwrap();
    assert_eq!(again.under(reader(8)).read().await.unwrap().unwrap(), b"paid");
    assert!(matches!(again.under(reader(8)).delete().await, Err(ObjectError::ReadOnly(_))));
    let state: ObjectState = object.adopt(stranger().store).await.unwrap();
    assert_eq!(state.clone(), object.state().await.unwrap());
    object.under(stranger()).delete().await.unwrap();
    assert!(!object.state().await.unwrap().has_data);

    let object = FencedObject::from_client(Arc::new(InMemory::new()), "a").unwrap();
    let object = object.clone().with_key("b").unwrap().behind_head();
    object.under(writer(5)).update(|_| "paid").await.unwrap();
    let ObjectState { store, highest, written, data_key, .. } = object.state().await.unwrap();
    assert_eq!((store, highest, written), (Some(writer(5).store), 5_u64, 5_u64));
    assert!(data_key.unwrap().starts_with("b.data/"));
}

async fn the_texts_for_other_languages_are_there() {
    assert_eq!(fence_key(b"account:7"), b"cerrojo-fence:{account:7}");
    assert_eq!(fence_key(b"{user}:7"), b"cerrojo-fence:tagged:{user}:7");
    assert!(LUA.contains("FENCESTALE"));
    let trigger: Trigger = Trigger::on("account").by("id");
    assert_ne!(trigger.clone(), Trigger::on("account").resource("accounts"));
    assert!(FenceTable::default().trigger_sql(&trigger, &["role"]).unwrap().contains("account"));
}

#[allow(dead_code, reason = "it has to compile")]
async fn in_redis(redis: &mut impl ConnectionLike) -> Result<(), KeyError> {
    let (fence, script): (RedisFence, FencedScript) =
        (RedisFence::default(), FencedScript::new("return 1").clone());
    let under: Under<'_, RedisFence> = fence.under(writer(5));
    under.set(redis, "key", 1).await?;
    let _: Option<i64> = under.get(redis, "key").await?;
    let _: bool = under.delete(redis, "key").await?;
    let _: u64 = under.hset(redis, "key", &[("field", 1)]).await?;
    let _: Option<String> = under.hget(redis, "key", "field").await?;
    let _: HashMap<String, String> = under.hget_all(redis, "key").await?;
    let _: u64 = under.hdel(redis, "key", &["field"]).await?;
    let _: i64 = under.command(redis, "INCRBY", "key", 1).await?;
    let _: i64 = under.script(redis, &script, &["a", "b"], 1).await?;
    let _: i64 = under.read_script(redis, &script, "key", (1, "two")).await?;
    fence.adopt(redis, stranger().store, "key").await
}

#[allow(dead_code, reason = "it has to compile")]
async fn in_postgres(table: &FenceTable, transaction: &Transaction<'_>) -> Result<(), TableError> {
    table.admit_read(transaction, reader(8).store, "resource", reader(8).token).await
}

#[allow(dead_code, reason = "it has to compile")]
fn errors(file: FileError, object: ObjectError, key: KeyError, table: TableError) {
    type Source = Box<dyn Error + Send + Sync>;
    let _: [&dyn Error; 2] = [&object, &key];
    match file {
        FileError::Busy { path, waited, .. } => drop::<(PathBuf, Duration)>((path, waited)),
        FileError::NotAFile { path, what, .. } => drop::<(PathBuf, &str)>((path, what)),
        FileError::NotAState { path, .. } | FileError::IsAState { path, .. } => {
            drop::<PathBuf>(path)
        }
        FileError::Damaged { path, why, .. } => drop::<(PathBuf, &str)>((path, why)),
        FileError::Io { what, path, source, .. } => {
            drop::<(&str, PathBuf, std::io::Error)>((what, path, source))
        }
        _ => {}
    }
    match object {
        ObjectError::OtherStore { object, expected, presented, .. } => {
            drop::<(String, StoreId, StoreId)>((object, expected, presented));
        }
        ObjectError::Damaged { object, why, .. } => drop::<(String, &str)>((object, why)),
        ObjectError::Store(error) => drop(ObjectError::from(error as cerrojo::Error)),
        _ => {}
    }
    match key {
        KeyError::ReadOnly(ReadOnly { .. }) => {}
        KeyError::OtherStore { key, expected, presented, .. } => {
            drop::<(String, StoreId, StoreId)>((key, expected, presented));
        }
        KeyError::Damaged { key, .. } => drop::<String>(key),
        KeyError::Failed { advice, source, .. } => drop::<(&str, Source)>((advice, source)),
        KeyError::Indeterminate(source) | KeyError::OtherType(source) => drop::<Source>(source),
        _ => {}
    }
    match table {
        TableError::ReadOnly(ReadOnly { .. }) => {}
        TableError::Busy { resource, source, .. } => drop::<(String, Source)>((resource, source)),
        TableError::Failed { what, source, .. } => drop::<(&str, Source)>((what, source)),
        _ => {}
    }
}

//! The fences that ddb1128 stored still refuse and admit the same tokens. [`samples`] says how they were made.
//!
//! At each fence token 5 has written and token 8 has read. So the reader 4 and the writer 7 are stale, and the reader 6 is not.

use cerrojo::fence::{
    FileError,
    file::FencedFile,
    http::{Entry, FolderTurns, RedisTurns, TableTurns, TurnId, Turns},
    log::FencedLog,
    object::{FencedObject, ObjectError},
    postgres::{FenceTable, TableError, Trigger},
    redis::{KeyError, RedisFence},
};
use tokio_postgres::{Client, NoTls};

use crate::samples::{self, STORE, reader, stranger, writer};

tests![
    tables_and_triggers_go_on needs "postgres",
    tables_and_triggers_go_on_after_an_init needs "postgres",
    keys_and_turns_in_redis_go_on needs "redis-server",
    a_file_and_a_log_know_their_readers,
    objects_go_on,
    turns_in_a_folder_go_on,
];

async fn a_file_and_a_log_know_their_readers() {
    let folder = samples::copy_of("files");
    let file = FencedFile::at(folder.path().join("account"));
    let state = file.state().await.unwrap();
    assert_eq!((state.highest(), state.written()), (8, 5));
    assert!(matches!(file.under(reader(4)).read().await, Err(FileError::Stale(_))));
    assert!(matches!(file.under(writer(7)).update(|_| "late").await, Err(FileError::Stale(_))));
    assert!(matches!(file.under(stranger()).read().await, Err(FileError::OtherStore { .. })));
    assert_eq!(file.under(reader(6)).read().await.unwrap().unwrap(), b"paid\n");
    file.under(writer(9)).update(|_| "new").await.unwrap();
    assert!(matches!(file.under(reader(8)).read().await, Err(FileError::Stale(_))));

    let log = FencedLog::at(folder.path().join("journal"));
    assert!(matches!(log.under(reader(4)).read().await, Err(FileError::Stale(_))));
    assert!(matches!(log.under(writer(7)).append("late").await, Err(FileError::Stale(_))));
    assert_eq!(log.under(reader(6)).read().await.unwrap().count(), 1);
    log.under(writer(9)).append("new").await.unwrap();
    let records = log.records().await.unwrap().map(|record| record.unwrap().bytes);
    assert_eq!(records.collect::<Vec<_>>(), [&b"paid\n"[..], b"new"]);
}

async fn objects_go_on() {
    let folder = samples::copy_of("objects");
    for (key, data) in [("inline", Some("paid\n")), ("head", Some("paid\n")), ("deleted", None)] {
        let object =
            FencedObject::at(&format!("file://{}/{key}", folder.path().display())).unwrap();
        let state = object.state().await.unwrap();
        assert_eq!(state.store, Some(STORE.parse().unwrap()));
        assert_eq!((state.highest, state.written, state.has_data), (8, 5, data.is_some()));
        assert_eq!(state.data_key.is_some(), key == "head");
        assert!(matches!(object.under(reader(4)).read().await, Err(ObjectError::Stale(_))));
        assert!(matches!(object.under(writer(7)).write("late").await, Err(ObjectError::Stale(_))));
        let refusal = object.under(stranger()).read().await;
        assert!(matches!(refusal, Err(ObjectError::OtherStore { .. })));
        assert_eq!(
            object.under(reader(6)).read().await.unwrap().as_deref(),
            data.map(str::as_bytes)
        );
        let add = |old: Option<&[u8]>| [old.unwrap_or_default(), b"new"].concat();
        object.under(writer(9)).update(add).await.unwrap();
        assert_eq!(object.peek().await.unwrap().unwrap(), add(data.map(str::as_bytes)));
        assert!(matches!(object.under(reader(8)).read().await, Err(ObjectError::Stale(_))));
    }
}

async fn turns_in_a_folder_go_on() {
    let folder = samples::copy_of("turns");
    let turns = FolderTurns::open(folder.path()).await.unwrap();
    assert_eq!(turns.taken().await.unwrap(), ["/accounts/9"]);
    turns_go_on(&turns).await;
}

async fn keys_and_turns_in_redis_go_on() {
    let (_server, url) = samples::redis();
    let client = redis::Client::open(url).unwrap();
    let patient = redis::AsyncConnectionConfig::new().set_connection_timeout(None);
    let patient = patient.set_response_timeout(None);
    let redis = &mut client.get_multiplexed_async_connection_with_config(&patient).await.unwrap();
    let fence = RedisFence::default();
    for key in ["account:7", "{user}:7"] {
        let mut get = async |grant| fence.under(grant).get::<String>(redis, key).await;
        assert!(matches!(get(reader(4)).await, Err(KeyError::Stale(_))));
        assert!(matches!(get(writer(7)).await, Err(KeyError::Stale(_))));
        assert!(matches!(get(stranger()).await, Err(KeyError::OtherStore { .. })));
        assert_eq!(get(reader(6)).await.unwrap(), "paid");
        fence.under(writer(9)).set(redis, key, "new").await.unwrap();
        let late = fence.under(reader(8)).get::<String>(redis, key).await;
        assert!(matches!(late, Err(KeyError::Stale(_))));
    }
    turns_go_on(&RedisTurns::new(redis.clone(), "shop")).await;
}

async fn tables_and_triggers_go_on() {
    let (_server, url, mut client) = samples::postgres().await;
    postgres_goes_on(&url, &mut client).await;
}

async fn tables_and_triggers_go_on_after_an_init() {
    let (_server, url, mut client) = samples::postgres().await;
    let table = FenceTable::default();
    table.init(&mut client, &[]).await.unwrap();
    TableTurns::new(table.clone(), url.parse().unwrap(), NoTls).init(&[]).await.unwrap();
    for trigger in [Trigger::on("account"), Trigger::on("item").by("id")] {
        client.batch_execute(&table.trigger_sql(&trigger, &[]).unwrap()).await.unwrap();
    }
    postgres_goes_on(&url, &mut client).await;
}

async fn postgres_goes_on(url: &str, client: &mut Client) {
    let table = FenceTable::default();
    let mut admit = async |grant: cerrojo::fence::PresentedGrant| {
        let transaction = client.transaction().await.unwrap();
        if grant.token.is_reader() {
            table.under(grant).admit_read(&transaction, "invoice/7").await?;
        } else {
            table.under(grant).admit(&transaction, "invoice/7").await?;
        }
        transaction.commit().await.unwrap();
        Ok::<(), TableError>(())
    };
    assert!(matches!(admit(reader(4)).await, Err(TableError::Stale(_))));
    assert!(matches!(admit(writer(7)).await, Err(TableError::Stale(_))));
    assert!(matches!(admit(stranger()).await, Err(TableError::OtherStore { .. })));
    admit(reader(6)).await.unwrap();
    admit(writer(9)).await.unwrap();
    assert!(matches!(admit(reader(8)).await, Err(TableError::Stale(_))));

    for (name, check) in [("account", "'account'"), ("item", "'item', '7'")] {
        let write = format!("UPDATE {name} SET balance = balance + 1 WHERE id = 7");
        let read = format!("SELECT cerrojo.fence_check({check})");
        let steps = [
            (None, &write, Some("CR007")),
            (Some(reader(4)), &read, Some("CR002")),
            (Some(writer(7)), &write, Some("CR002")),
            (Some(stranger()), &write, Some("CR005")),
            (Some(reader(8)), &write, Some("CR008")),
            (Some(reader(6)), &read, None),
            (Some(writer(9)), &write, None),
            (Some(reader(8)), &read, Some("CR002")),
        ];
        for (grant, sql, refusal) in steps {
            let transaction = client.transaction().await.unwrap();
            if let Some(grant) = grant {
                table.under(grant).present(&transaction).await.unwrap();
            }
            let error = transaction.batch_execute(sql).await.err();
            let sqlstate = error.as_ref().map(|error| error.code().unwrap().code());
            assert_eq!(sqlstate, refusal, "{sql} under {grant:?}");
            transaction.commit().await.unwrap();
        }
        let row = client.query_one(&format!("SELECT balance FROM {name}"), &[]).await.unwrap();
        assert_eq!(row.get::<_, i32>(0), 101);
    }
    turns_go_on(&TableTurns::new(table, url.parse().unwrap(), NoTls)).await;
}

async fn turns_go_on(turns: &impl Turns) {
    let ours = TurnId::from("c".repeat(32));
    let enter = async |resource, grant| turns.enter(resource, grant, &ours).await.unwrap();
    let passes = async |resource, grant| {
        assert!(matches!(enter(resource, grant).await, Entry::Admitted(turn) if turn == ours));
        turns.leave(resource, &ours).await.unwrap();
    };
    let (open, closed) = ("/accounts/7", "/accounts/9");
    assert!(matches!(enter(open, reader(4)).await, Entry::Stale(_)));
    assert!(matches!(enter(open, writer(7)).await, Entry::Stale(_)));
    assert!(matches!(enter(open, stranger()).await, Entry::OtherStore(_)));
    passes(open, reader(6)).await;
    passes(open, writer(9)).await;
    assert!(matches!(enter(open, reader(8)).await, Entry::Stale(_)));

    assert!(matches!(enter(closed, writer(5)).await, Entry::Stale(_)));
    assert!(matches!(enter(closed, writer(9)).await, Entry::Admitted(turn) if turn != ours));
    assert!(turns.reopen(closed).await.unwrap());
    passes(closed, writer(9)).await;
}

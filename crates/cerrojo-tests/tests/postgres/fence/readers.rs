//! Readers at a fence, beside each other and beside writers.

use cerrojo::{
    Locker,
    backend::memory::Memory,
    clock,
    fence::postgres::TableError::{Busy, OtherStore, ReadOnly, Stale},
};
use cerrojo_tests::{LONG, Outcome};
use tokio_postgres::{Client, IsolationLevel, Transaction};

use super::site::{LEVELS, RESOURCE, Site, stale, stores, token};

async fn begin(client: &mut Client, level: IsolationLevel) -> Outcome<Transaction<'_>> {
    Ok(client.build_transaction().isolation_level(level).start().await?)
}

/// Three transactions are open at once, and two of them have the same token.
// Proves: fence
pub(crate) async fn readers_neither_refuse_nor_wait_for_each_other(site: Site) -> Outcome {
    let (mut one, mut two) = (site.client().await?, site.client().await?);
    let mut three = site.client().await?;
    for (level, writer) in LEVELS.into_iter().zip([10, 20, 30]) {
        site.pass(&mut one, writer).await?;
        let mut open = Vec::new();
        for (client, number) in [(&mut one, writer + 2), (&mut two, writer + 3)] {
            let transaction = begin(client, level).await?;
            clock::within(LONG, site.admit_read(&transaction, number)).await??;
            site.read(&transaction).await?;
            open.push(transaction);
        }
        let last = begin(&mut three, level).await?;
        site.read(&last).await?;
        clock::within(LONG, site.admit_read(&last, writer + 2)).await??;
        while let Some(transaction) = open.pop() {
            clock::within(LONG, transaction.commit()).await??;
        }
        last.commit().await?;
        drop(open);
        site.pass_read(&mut one, writer + 1).await?;
        let late = site.pass(&mut one, writer).await;
        assert!(matches!(late, Err(Stale(it)) if it == stale(writer, writer + 3)), "{late:?}");
    }
    Ok(())
}

// Proves: fence
pub(crate) async fn a_writer_waits_for_a_reader_and_passes_only_if_it_is_newer(
    site: Site,
) -> Outcome {
    let (mut reader, mut writer) = (site.client().await?, site.client().await?);
    site.pass(&mut writer, 1).await?;
    for (level, base) in LEVELS.into_iter().zip([10, 20, 30]) {
        for (read, is_newer) in [(base + 1, false), (base + 3, true)] {
            let number = if is_newer { read + 1 } else { read - 1 };
            let (reading, writing) =
                (reader.transaction().await?, begin(&mut writer, level).await?);
            site.admit_read(&reading, read).await?;
            let (first, committed) = tokio::join!(site.admit(&writing, number), async {
                site.until_somebody_waits().await?;
                Outcome::Ok(reading.commit().await?)
            });
            committed?;
            writing.rollback().await?;
            match (level, &first) {
                (IsolationLevel::ReadCommitted, Ok(())) if is_newer => {}
                (IsolationLevel::ReadCommitted, Err(Stale(_))) if !is_newer => {}
                (
                    IsolationLevel::RepeatableRead | IsolationLevel::Serializable,
                    Err(Busy { .. }),
                ) => {}
                _ => return Err(format!("{level:?}, {number} after {read}: {first:?}").into()),
            }
            let again = begin(&mut writer, level).await?;
            match site.admit(&again, number).await {
                Ok(()) if is_newer => again.commit().await?,
                Err(Stale(it)) if !is_newer => assert_eq!(it, stale(number, read)),
                other => return Err(format!("{level:?}, {number} after {read}: {other:?}").into()),
            }
        }
    }
    Ok(())
}

// Proves: fence
pub(crate) async fn a_reader_waits_for_a_writer_and_sees_its_write(site: Site) -> Outcome {
    let (mut reader, mut writer) = (site.client().await?, site.client().await?);
    for (level, number) in LEVELS.into_iter().zip([10, 20, 30]) {
        site.pass(&mut writer, number).await?;
        let (reading, writing) =
            (begin(&mut reader, level).await?, begin(&mut writer, level).await?);
        site.admit(&writing, number).await?;
        site.write(&writing, i64::try_from(number)?).await?;
        let (first, committed) = tokio::join!(site.admit_read(&reading, number + 1), async {
            site.until_somebody_waits().await?;
            Outcome::Ok(writing.commit().await?)
        });
        committed?;
        match level {
            IsolationLevel::ReadCommitted => {
                first?;
                assert_eq!(site.read(&reading).await?, i64::try_from(number)?);
            }
            _ => assert!(matches!(first, Err(Busy { .. })), "{level:?}: {first:?}"),
        }
        reading.rollback().await?;
        let late = site.admit_read(&begin(&mut reader, level).await?, number - 1).await;
        assert!(matches!(late, Err(Stale(it)) if it == stale(number - 1, number)), "{late:?}");
    }
    Ok(())
}

/// The reader comes and goes between the writer's snapshot and its look at the fence, and changes no row that the writer can see.
// Proves: fence
pub(crate) async fn a_writer_with_an_old_snapshot_never_misses_a_reader(site: Site) -> Outcome {
    let (mut reader, mut writer) = (site.client().await?, site.client().await?);
    for (level, number) in LEVELS.into_iter().zip([10, 20, 30]).skip(1) {
        site.pass(&mut writer, number).await?;
        let snapshot = begin(&mut writer, level).await?;
        site.read(&snapshot).await?;
        site.pass_read(&mut reader, number + 1).await?;
        let refused = site.admit(&snapshot, number).await;
        assert!(matches!(refused, Err(Busy { .. })), "{level:?}: {refused:?}");
    }
    Ok(())
}

pub(crate) async fn a_readers_guard_reads_and_does_not_write(site: Site) -> Outcome {
    let (locks, mut client) = (Locker::new(Memory::new()), site.client().await?);
    let guard = locks.acquire(RESOURCE).shared().await?;
    let transaction = client.transaction().await?;
    for _ in 0..2 {
        site.fence.under(&guard).admit_read(&transaction, RESOURCE).await?;
    }
    let refused = site.fence.under(&guard).admit(&transaction, RESOURCE).await;
    assert!(matches!(refused, Err(ReadOnly(_))), "{refused:?}");
    Ok(())
}

pub(crate) async fn a_reader_is_refused_for_what_refuses_a_writer(site: Site) -> Outcome {
    let (mut client, [_, other]) = (site.client().await?, stores());
    site.pass_read(&mut client, 34).await?;
    let mut transaction = client.transaction().await?;
    let savepoint = transaction.savepoint("first").await?;
    let refused = site.admit_read(&savepoint, 34).await.unwrap_err();
    assert!(refused.to_string().contains("savepoint"), "{refused}");
    savepoint.rollback().await?;
    let refused = site.fence.admit_read(&transaction, other, RESOURCE, token(35)).await;
    assert!(matches!(refused, Err(OtherStore { .. })), "{refused:?}");
    transaction.rollback().await?;

    // The readers of the old store are forgotten with it.
    site.fence.adopt(&site.client_of("postgres").await?, other, RESOURCE).await?;
    let transaction = client.transaction().await?;
    Ok(site.fence.admit(&transaction, other, RESOURCE, token(1)).await?)
}

/// One reader in 16 removes the older marks: that none of 300 does has a chance of 4 in a billion.
pub(crate) async fn the_marks_of_readers_do_not_pile_up(site: Site) -> Outcome {
    let mut client = site.client().await?;
    let marks =
        || site.server.superuser_sql(&format!("SELECT count(*) FROM {}_read_mark", site.table()));
    client.batch_execute("SET synchronous_commit = off").await?;
    site.pass_read(&mut client, 1_000).await?;
    for number in 1..=300 {
        site.pass_read(&mut client, number).await?;
    }
    assert!(marks()?.parse::<u32>()? <= 300);
    let late = site.pass(&mut client, 999).await;
    assert!(matches!(late, Err(Stale(it)) if it == stale(999, 1_000)), "{late:?}");
    site.pass(&mut client, 1_001).await?;
    assert_eq!(marks()?, "0");
    Ok(())
}

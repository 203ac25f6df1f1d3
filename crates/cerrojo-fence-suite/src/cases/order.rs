//! Holders that come in the wrong order.

use std::time::Duration;

use crate::{harness::Failure, protocol::*, site::Site};

/// How long the newer holder gets to pass the stopped one. Where the fence blocks it, all this time is waited.
const CHANCE: Duration = Duration::from_secs(1);

/// The storage restarts in between, so the read must have raised the fence durably.
// Proves: fence
pub(super) fn a_read_by_34_refuses_the_late_write_of_33(site: &mut Site) -> Result<(), Failure> {
    let mut older = site.writer()?;
    let mut newer = site.holder(TAKE_OVER)?;
    newer.expect(READ, OK)?;
    older.expect(WRITE, REFUSED)?;
    site.storage.restart()?;
    older.expect(WRITE, REFUSED)?;
    newer.expect(READ, OK)?;
    newer.expect(WRITE, OK)?;
    older.expect(READ, REFUSED)?;
    site.read_last()
}

/// The stopped write may come before the newer holder's read, or never.
// Proves: fence
pub(super) fn a_client_stopped_between_check_and_act_harms_nobody(
    site: &mut Site,
) -> Result<(), Failure> {
    // Both have started and connected before the time of the newer one counts.
    let (mut newer, mut older) = (site.writer()?, site.writer()?);
    older.expect(WRITE_FROZEN, CHECKED)?;
    older.await_frozen()?;
    let steps = [TAKE_OVER, READ];
    steps.iter().try_for_each(|step| newer.tell(step))?;
    let answered = steps.iter().map_while(|_| newer.answer_within(CHANCE)).count();
    older.thaw()?;
    older.answer()?;
    (answered..steps.len()).try_for_each(|_| newer.answer().map(drop))?;
    newer.expect(READ, OK)?;
    newer.expect(WRITE, OK)?;
    older.expect(WRITE, REFUSED)?;
    site.read_last()
}

pub(super) fn readers_refuse_older_writers_and_not_each_other(
    site: &mut Site,
) -> Result<(), Failure> {
    let mut writer = site.writer()?;
    let (mut first, mut second) = (site.holder(TAKE_SHARED)?, site.holder(JOIN_READERS)?);
    second.expect(READ, OK)?;
    site.storage.restart()?;
    writer.expect(WRITE, REFUSED)?;
    first.expect(READ, OK)?;
    second.expect(WRITE, REFUSED)?;
    first.expect(READ, OK)?;
    site.writer()?;
    second.expect(READ, REFUSED)?;
    site.read_last()
}

// Proves: store-id
pub(super) fn a_greater_token_of_another_store_is_refused(site: &mut Site) -> Result<(), Failure> {
    let mut known = site.holder(TAKE_ELSEWHERE)?;
    known.expect(WRITE, OK)?;
    site.storage.restart()?;
    let mut stranger = site.holder(TAKE_OVER)?;
    stranger.expect(WRITE, REFUSED)?;
    stranger.expect(READ, REFUSED)?;
    known.expect(READ, OK)
}

/// As text, 10 is smaller than 9. No read comes before the restart, so a write must have raised the fence durably.
pub(super) fn each_of_eleven_writers_refuses_the_one_before(
    site: &mut Site,
) -> Result<(), Failure> {
    let mut client = site.holder(TAKE_ELSEWHERE)?;
    for _ in 0..10 {
        client.expect(TAKE_ELSEWHERE, OK)?;
        client.expect(WRITE, OK)?;
        client.expect(WRITE_LATE, REFUSED)?;
    }
    site.storage.restart()?;
    client.expect(WRITE_LATE, REFUSED)?;
    client.expect(READ, OK)
}

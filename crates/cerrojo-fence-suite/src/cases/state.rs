//! A fence whose state is not what it wrote.

use crate::{harness::Failure, protocol::*, site::Site};

/// No fence can tell a lost state from a new one. It protects again from the next access of the current holder.
pub(super) fn a_lost_state_loses_no_write_and_rises_again(site: &mut Site) -> Result<(), Failure> {
    let (mut older, mut newer) = (site.writer()?, site.writer()?);
    site.storage.lose_state()?;
    newer.expect(READ, OK)?;
    older.expect(WRITE, REFUSED)?;
    site.read_last()
}

/// The first digits of a token are a smaller token. To remove the damaged state is the repair.
// Proves: fence
pub(super) fn a_state_that_is_cut_short_admits_no_stale_token(
    site: &mut Site,
) -> Result<(), Failure> {
    let (mut older, mut newer) = (site.writer()?, site.writer()?);
    site.storage.cut_state_short()?;
    if older.ask(WRITE)? == OK {
        return Err("a stale write was admitted".into());
    }
    site.storage.lose_state()?;
    newer.expect(READ, OK)?;
    older.expect(WRITE, REFUSED)
}

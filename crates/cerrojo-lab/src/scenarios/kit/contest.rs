//! The steps after a fault that may have cost a holder its lease: does a second client get the lock?

use super::{actor::Actor, halt::Play};
use crate::client::Refusal;

/// `holder` has the lock and has read the counter. If `rival` is granted the lock too, both add one to that value.
///
/// Otherwise it returns the refusal, and [`hand_over`] follows.
pub(crate) fn challenge(holder: &mut Actor<'_>, rival: &mut Actor<'_>) -> Play<Option<Refusal>> {
    let refusal = rival.try_acquire()?;
    holder.require_lock()?;
    if refusal.is_none() {
        rival.read()?;
        rival.write()?;
        holder.step("is still sure that it holds the lock")?;
        holder.write()?;
        rival.release()?;
        holder.release()?;
    }
    Ok(refusal)
}

/// The holder finishes its work, and then the rival has its turn.
pub(crate) fn hand_over(holder: &mut Actor<'_>, rival: &mut Actor<'_>) -> Play {
    holder.write()?;
    holder.step("releases the lock")?;
    holder.release()?;
    rival.acquire()?;
    rival.add_one()
}

/// Both of these. Returns whether the rival was refused.
pub(crate) fn contest(holder: &mut Actor<'_>, rival: &mut Actor<'_>) -> Play<bool> {
    match challenge(holder, rival)? {
        Some(_) => hand_over(holder, rival).map(|()| true),
        None => Ok(false),
    }
}

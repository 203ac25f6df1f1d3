//! Places that a request keeps for the next request of its owner.

use super::{Acquired, PLACE_KEPT, Refusal};
use crate::clock;

/// The answer to a request that [keeps its place](crate::spi::Request::keeps_place). `place` leaves the queue when it is dropped.
pub(crate) fn keep_place<L>(place: impl Send + 'static) -> Acquired<L> {
    drop(tokio::spawn(async move {
        clock::sleep(PLACE_KEPT).await;
        drop(place);
    }));
    Acquired::Refused(Refusal::default())
}

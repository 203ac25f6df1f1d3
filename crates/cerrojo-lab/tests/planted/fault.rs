//! The faults that can be switched on.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    ReleaseWithoutOwnerCheck,
    RenewalWithoutOwnerCheck,
    RenewalRecreates,
    RenewalShortens,
    /// A release does not name the state of the lease that it has seen.
    LateReleaseUndoesRenewal,
    /// The store's clock runs 5 % fast. The drift allows for 1 %.
    LeaseEndsEarly,
    QuorumOffByOne,
    /// The token counter is not on disk when the grant is answered.
    TokenNotSaved,
    /// The token is drawn when the request leaves, and not where grants are ordered.
    TokenDrawnEarly,
    ValidityFromReply,
    /// The reply to an attempt that was given up is taken for the reply to the next one.
    LateGrantKept,
    FenceRaisedOnlyByWrites,
}

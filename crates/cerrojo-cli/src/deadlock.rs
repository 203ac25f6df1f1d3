//! Detects a deadlock: this process would wait for a lock that an enclosing `cerrojo run` holds.

use cerrojo::{
    AnyLocker, Error, ErrorKind, HolderInfo, Instant, LockName, Result, Share,
    spi::{Admission, Load},
};

use crate::{args::LockArgs, enclosing::Enclosing, names::Names, store};

/// The holds of enclosing runs on the names of one request.
#[derive(Debug, Default)]
pub(crate) struct OuterHolds {
    /// The request would wait for these. Only a choice of names goes on without them.
    blocking: Vec<HolderInfo>,
    /// The request fits beside these. It must not queue up for their names: whoever keeps it out may be waiting for them.
    beside: Vec<HolderInfo>,
}

impl OuterHolds {
    /// Refuses a request that would wait for an enclosing run. Without the store's answer the request is not made, so an outage is
    /// waited for as long as one at the start.
    pub(crate) async fn read(
        store: &AnyLocker,
        names: &Names,
        asked: Share,
        lock_args: &LockArgs,
    ) -> Result<Self> {
        let (enclosing, mut outer_holds) = (Enclosing::read(), Self::default());
        let (end, names_asked) = (Instant::now() + lock_args.connect_timeout(), names.distinct());
        for name in names_asked.iter().filter(|name| enclosing.may_hold(name)) {
            let mut outer = match store::retry_until(end, async || store.holders(*name).await).await
            {
                Err(error) if store::is_outage(&error) => return Err(error),
                // A client of a lock server may lack the right to look.
                holders => holders.unwrap_or_default(),
            };
            outer.retain(|holder| enclosing.has_owner(&holder.owner));
            let load: Load = outer.iter().map(|holder| holder.share).collect();
            match load.admits(asked) {
                Admission::Enter => outer_holds.beside.extend(outer.pop()),
                Admission::OtherTotal(_) if lock_args.wait.is_none() => {}
                Admission::Wait | Admission::OtherTotal(_) => {
                    outer_holds.blocking.extend(outer.pop())
                }
            }
        }
        let has_other_choice = names.is_choice() && outer_holds.blocking.len() < names_asked.len();
        match outer_holds.blocking.first() {
            Some(outer) if !has_other_choice => Err(waits_for(outer.clone(), asked)),
            _ => Ok(outer_holds),
        }
    }

    pub(crate) fn blocks(&self, name: &LockName) -> bool {
        self.blocking.iter().any(|outer| outer.name == *name)
    }

    /// The names that the request may only try.
    pub(crate) fn shared_names(&self) -> impl Iterator<Item = &LockName> {
        self.beside.iter().map(|outer| &outer.name)
    }

    /// Says why a request has not waited, if it was refused such a name.
    pub(crate) fn explain(&self, error: Error) -> Error {
        match self.beside.iter().find(|outer| error.name() == Some(&outer.name)) {
            Some(outer) => behind(outer.clone()).with_waiter(error.waiter().cloned()),
            None => error,
        }
    }
}

fn waits_for(outer: HolderInfo, asked: Share) -> Error {
    let advice = match (outer.share, asked) {
        (Share::Exclusive, Share::Exclusive) => "",
        (Share::Exclusive, _) => " (that run holds all of it, so the command needs no second lock)",
        (Share::Shared, Share::Exclusive) => " (a reader cannot upgrade)",
        (Share::Permits(_), Share::Permits(_)) => " (ask for all permits in one request)",
        _ => " (holds of different kinds exclude each other)",
    };
    let message = format!(
        "`{}` is held by the `cerrojo run` that started this command, so waiting for it would be \
         a deadlock{advice}",
        outer.name
    );
    Error::new(ErrorKind::Contended, message).with_holder(Some(outer))
}

/// The error for a request that fits beside an enclosing run, but is refused.
fn behind(outer: HolderInfo) -> Error {
    let name = &outer.name;
    let message = match outer.share {
        Share::Shared => format!(
            "someone waits for `{name}` until the `cerrojo run` that started this command has \
             ended, so waiting behind them would be a deadlock"
        ),
        _ => format!(
            "the `cerrojo run` that started this command has permits of `{name}`, and no more are \
             free; if the others wait for that run, waiting behind them would be a deadlock \
             (ask for all permits in one request)"
        ),
    };
    Error::new(ErrorKind::Contended, message).with_holder(Some(outer))
}

//! Nested runs: the locks that enclosing `cerrojo run` commands hold, and the deadlock of waiting for one of them.
//!
//! Each run passes its holds to its command in the environment ([`Enclosing`]). A nested request lists the holders of its
//! names, picks out the enclosing runs by their owner ids, and applies the rule for shares to them alone ([`OuterHolds`]).

use std::env;

use cerrojo::{
    AnyGuard, AnyLocker, Error, ErrorKind, HolderInfo, Instant, LockName, Result, Share,
    spi::{Admission, Load},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{args::LockArgs, names::Names, store};

/// The first digits of the owner ids of all enclosing runs, the innermost last. Earlier releases set only this
/// variable.
const OWNERS: &str = "CERROJO_LOCK_HOLDERS";
/// A JSON array of [`Hold`]s, the innermost last.
const HOLDS: &str = "CERROJO_LOCK_HOLDS";
/// The room for [`HOLDS`] in the message to the launcher, beside the longest names. It is a JSON string there.
const HOLDS_MAX_BYTES: usize = 12 * 1024;

#[derive(Debug, Deserialize, Serialize)]
struct Hold {
    name: String,
    share: String,
    token: Option<String>,
    store_id: Option<String>,
    /// The first digits of the owner id.
    owner: String,
}

#[derive(Debug)]
pub(crate) struct Enclosing {
    owners: Vec<String>,
    /// The holds that fitted into [`HOLDS`]. Some of `owners` may have no entry here.
    holds: Vec<Hold>,
}

impl Enclosing {
    pub(crate) fn read() -> Self {
        let owners = env::var(OWNERS).unwrap_or_default();
        let holds = env::var(HOLDS).ok().and_then(|text| serde_json::from_str(&text).ok());
        Self {
            owners: owners.split_whitespace().map(str::to_owned).collect(),
            holds: holds.unwrap_or_default(),
        }
    }

    /// The variables for a command that runs under the enclosing holds and these guards.
    pub(crate) fn with<'a>(
        mut self,
        guards: impl Iterator<Item = &'a AnyGuard>,
    ) -> [(&'static str, Option<String>); 2] {
        for guard in guards {
            self.owners.push(guard.owner().short());
            self.holds.push(Hold {
                name: guard.name().to_string(),
                share: guard.share().to_string(),
                token: guard.token().map(|token| token.to_string()),
                store_id: guard.store_id().map(|id| id.to_string()),
                owner: guard.owner().short(),
            });
        }
        let mut room = HOLDS_MAX_BYTES;
        let texts = self.holds.iter().filter_map(|hold| serde_json::to_string(hold).ok());
        let size = |text: &str| Value::from(text).to_string().len();
        let fits = |text: &String| room.checked_sub(size(text)).map(|left| room = left).is_some();
        let holds = format!("[{}]", texts.filter(fits).collect::<Vec<_>>().join(","));
        [(OWNERS, Some(self.owners.join(" "))), (HOLDS, Some(holds))]
    }

    /// Whether an enclosing run may hold this name. That hold may be in another store or have ended, so the store must
    /// be asked.
    fn may_hold(&self, name: &LockName) -> bool {
        let name_of = |owner: &String| {
            self.holds.iter().find(|hold| hold.owner == *owner).map(|hold| &hold.name)
        };
        self.owners.iter().any(|owner| name_of(owner).is_none_or(|held| held == name.as_str()))
    }

    fn has_owner(&self, owner: &str) -> bool {
        self.owners.iter().any(|known| known == owner)
    }

    /// The names of the holds with this token, the innermost last.
    pub(crate) fn names_of(self, token: u64) -> Vec<String> {
        let token = Some(token.to_string());
        self.holds.into_iter().filter(|hold| hold.token == token).map(|hold| hold.name).collect()
    }

    /// The share of the innermost hold with this token.
    pub(crate) fn share_of(&self, token: u64) -> Option<Share> {
        let token = Some(token.to_string());
        self.holds.iter().rfind(|hold| hold.token == token)?.share.parse().ok()
    }
}

/// The holds of enclosing runs on the names of one request.
#[derive(Debug, Default)]
pub(crate) struct OuterHolds {
    /// The holds that the request would wait for. With `--any` it skips their names; otherwise it fails.
    blocking: Vec<HolderInfo>,
    /// The holds that the request fits beside. It must not queue for their names, because an earlier waiter may be
    /// waiting for the enclosing run.
    beside: Vec<HolderInfo>,
}

impl OuterHolds {
    /// Refuses a request that would wait for an enclosing run. This check is never skipped: an outage is retried for as
    /// long as a connection at the start would be.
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
                    outer_holds.blocking.extend(outer.pop());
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

    /// Explains why the request did not wait, if it was refused a name that it could only try.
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

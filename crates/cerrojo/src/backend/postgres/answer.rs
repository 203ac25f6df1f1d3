//! The answers of the store's functions, as values.

use std::{num::NonZeroU64, time::Duration};

use serde::{Deserialize, Deserializer};
use tokio_postgres::Row;

use super::error::{CallError, PgError};
use crate::{HolderInfo, LockName, Share, spi::note};

/// A lease as the store has granted or renewed it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Granted {
    pub(crate) number: NonZeroU64,
    /// The end of the lease by the server's clock. Each renewal raises it, so it identifies the lease's state. `None`:
    /// not reported, as by a store of the first release.
    pub(crate) ends_us: Option<i64>,
    pub(crate) share: Share,
}

/// The answer to one request of a batch.
#[derive(Clone, Debug)]
pub(crate) enum Answer {
    Granted(Granted),
    Held(Held),
    /// The lease has another end than the request named. Nothing was done.
    Renewed(Held),
    Released,
    /// The name has this number of permits, and the request has named another.
    OtherTotal(u32),
    Gone(CurrentHolder),
    /// Another transaction holds the row: retry.
    Busy,
    /// It reached the store after its time limit, or its clock has jumped: nothing was done, ask again.
    Late,
}

/// The current holder of a lock that the request's owner does not hold.
#[derive(Clone, Debug)]
pub(crate) enum CurrentHolder {
    Holder(Held),
    Nobody,
    /// Stores that an earlier version has made do not say it.
    Unknown,
}

/// The holder, as the store reports it.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Held {
    pub(crate) owner: String,
    pub(crate) token: i64,
    identity: String,
    held_ms: i64,
    ends_ms: i64,
    /// As in [`Granted`].
    pub(crate) ends_us: Option<i64>,
    broken: bool,
    again_ms: i64,
    #[serde(default, deserialize_with = "share_of_json")]
    pub(crate) share: Share,
    /// Whether it is a share of the owner that has asked.
    #[serde(default)]
    pub(crate) is_own: bool,
    /// Whether an operator has removed the waiter that has asked.
    #[serde(default)]
    pub(crate) is_removed: bool,
}

fn share_of_json<'de, D: Deserializer<'de>>(json: D) -> Result<Share, D::Error> {
    String::deserialize(json)?.parse().map_err(serde::de::Error::custom)
}

/// Answers that tell no share are about an exclusive one.
fn share(text: Option<&str>) -> Result<Share, PgError> {
    text.map_or(Ok(Share::Exclusive), |text| text.parse().map_err(|_| wrong("a share")))
}

/// A text, and the share that may follow it.
pub(crate) fn with_share(text: &str, separator: char) -> Result<(&str, Share), PgError> {
    let (first, second) = text.split_once(separator).unzip();
    Ok((first.unwrap_or(text), share(second)?))
}

impl Held {
    /// From a row of `lock_listing` or `lock_leases`, or of their forerunners, which tell neither share nor end.
    pub(crate) fn of_row(row: &Row) -> Result<(LockName, Self), PgError> {
        let name: &str = row.try_get("name").map_err(PgError::Call)?;
        let name = name.parse().map_err(|_| wrong("a name"))?;
        let held = Self {
            owner: row.try_get("owner").map_err(PgError::Call)?,
            token: row.try_get("token").map_err(PgError::Call)?,
            identity: row.try_get("identity").map_err(PgError::Call)?,
            held_ms: row.try_get("held_ms").map_err(PgError::Call)?,
            ends_ms: row.try_get("ends_ms").map_err(PgError::Call)?,
            ends_us: row.try_get("ends_us").ok(),
            broken: row.try_get("broken").map_err(PgError::Call)?,
            again_ms: 0,
            share: share(row.try_get("share").ok())?,
            is_own: false,
            is_removed: false,
        };
        Ok((name, held))
    }

    pub(crate) fn of_json(text: &str) -> Result<Self, PgError> {
        serde_json::from_str(text).map_err(|_| wrong("the holder cannot be read"))
    }

    pub(crate) fn info(&self, name: LockName) -> HolderInfo {
        let (identity, activity) = note::from_array(&self.identity);
        HolderInfo {
            share: self.share,
            name,
            owner: self.owner.clone(),
            token: u64::try_from(self.token).ok(),
            identity,
            activity,
            held_for: Some(millis(self.held_ms)),
            ends_in: Some(millis(self.ends_ms)),
            broken: self.broken,
        }
    }

    pub(crate) fn ask_again_in(&self) -> Duration {
        millis(self.again_ms)
    }
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

fn wrong(what: &str) -> PgError {
    CallError::Answer(what.to_owned()).into()
}

/// Reads one row of arrays. Each answer comes with the index of its request.
pub(crate) fn of_batch(row: &Row) -> Result<Vec<(usize, Answer)>, PgError> {
    let requests: Vec<i64> = row.try_get("requests").map_err(PgError::Call)?;
    let outcomes: Vec<String> = row.try_get("outcomes").map_err(PgError::Call)?;
    let tokens: Vec<Option<i64>> = row.try_get("tokens").map_err(PgError::Call)?;
    let held: Vec<Option<String>> = row.try_get("held").map_err(PgError::Call)?;
    let columns = requests.into_iter().zip(outcomes).zip(tokens.into_iter().zip(held));
    columns
        .map(|((request, outcome), (token, held))| {
            let index = usize::try_from(request - 1).map_err(|_| wrong("a request"))?;
            Ok((index, answer(&outcome, token, held.as_deref())?))
        })
        .collect()
}

pub(crate) fn answer(
    outcome: &str,
    token: Option<i64>,
    held: Option<&str>,
) -> Result<Answer, PgError> {
    Ok(match (outcome, held) {
        ("granted", ends) => {
            let (ends, share) = with_share(ends.unwrap_or_default(), ' ')?;
            Answer::Granted(Granted { number: number(token)?, ends_us: ends.parse().ok(), share })
        }
        ("total", _) => {
            let total = token.and_then(|total| u32::try_from(total).ok());
            Answer::OtherTotal(total.ok_or_else(|| wrong("a number of permits"))?)
        }
        ("held", Some(held)) => Answer::Held(Held::of_json(held)?),
        ("renewed", Some(held)) => Answer::Renewed(Held::of_json(held)?),
        ("released", _) => Answer::Released,
        ("gone", None) => Answer::Gone(CurrentHolder::Unknown),
        ("gone", Some("null")) => Answer::Gone(CurrentHolder::Nobody),
        ("gone", Some(held)) => Answer::Gone(CurrentHolder::Holder(Held::of_json(held)?)),
        ("busy", _) => Answer::Busy,
        ("late", _) => Answer::Late,
        _ => return Err(wrong(outcome)),
    })
}

fn number(token: Option<i64>) -> Result<NonZeroU64, PgError> {
    let number = token.and_then(|token| u64::try_from(token).ok()).and_then(NonZeroU64::new);
    number.ok_or_else(|| wrong("a token"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Identity;

    #[test]
    fn identities_go_both_ways_and_garbage_is_nobody() {
        let identity =
            Identity { host: Some("h\"".to_owned()), pid: Some(7), label: Some("é".to_owned()) };
        assert_eq!(note::from_array(&note::to_array(&identity)).0, identity);
        assert_eq!(note::from_array("x").0, Identity::default());
    }

    #[test]
    fn a_refusal_tells_who_has_it_and_when_to_ask_again() {
        let held = r#"{"owner":"0123abcd","token":9,"identity":"[\"h\",1,null]","held_ms":5,"ends_ms":-3,"broken":false,"again_ms":1500}"#;
        let Answer::Held(held) = answer("held", None, Some(held)).unwrap() else { panic!() };
        assert_eq!(held.ask_again_in(), Duration::from_millis(1_500));
        let info = held.info("n".parse().unwrap());
        assert_eq!((info.token, info.ends_in), (Some(9), Some(Duration::ZERO)));
        assert_eq!(info.identity.host.as_deref(), Some("h"));
    }

    #[test]
    fn an_unexpected_answer_is_an_error() {
        for (outcome, token, held) in [
            ("granted", None, None),
            ("granted", Some(0), None),
            ("granted", Some(1), Some("7 5/4")),
            ("total", None, None),
            ("held", None, None),
            ("?", None, None),
        ] {
            assert!(answer(outcome, token, held).is_err(), "{outcome}");
        }
    }
}

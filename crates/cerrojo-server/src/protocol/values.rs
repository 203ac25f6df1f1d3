//! Turns the fields of a request into the library's values. An error names its field.

use std::{collections::HashSet, fmt::Display, str::FromStr, time::Duration};

use cerrojo::{Activity, Identity, LockName, Occasion, OwnerId, Share, Ttl, UtcTime};
use serde::Deserialize;
use serde_json::Number;

use super::{Kind, Problem};

/// The most holders that one break names.
pub(crate) const BROKEN_MAX: usize = 1_000;

/// The largest integer that every JSON parser reads exactly.
const EXACT_MAX: u64 = (1 << 53) - 1;

/// No short request and no open answer is silent for longer. Proxies end what is idle for some seconds.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(3);

/// `"500ms"`, `"30s"`, `"5m"`, `"2h"`, `"7d"`, or a whole number of seconds.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Duration))]
#[serde(untagged, expecting = "expected a duration such as \"30s\", or a whole number of seconds")]
pub(crate) enum Length {
    Text(String),
    #[cfg_attr(test, schema(value_type = u32))]
    Seconds(Number),
}

pub(crate) fn wrong(field: &str, why: impl Display) -> Problem {
    Problem::new(Kind::Invalid, format!("`{field}`: {why}"))
}

pub(crate) fn name(field: &str, text: &str) -> Result<LockName, Problem> {
    text.parse().map_err(|why| wrong(field, why))
}

/// A prefix is empty, or the beginning of a name.
pub(crate) fn prefix(text: Option<String>) -> Result<String, Problem> {
    let text = text.unwrap_or_default();
    if text.is_empty() { Ok(text) } else { name("prefix", &text).map(|_| text) }
}

pub(crate) fn owner(text: &str) -> Result<OwnerId, Problem> {
    text.parse().map_err(|why| wrong("owner", why))
}

pub(crate) fn version(text: &str) -> Result<u64, Problem> {
    let number = text.parse().ok().filter(|_| !text.starts_with('+'));
    number.ok_or_else(|| wrong("version", "give the `version` of a grant, or leave it out"))
}

pub(crate) fn share(text: Option<&str>) -> Result<Share, Problem> {
    text.map_or(Ok(Share::Exclusive), str::parse).map_err(|why| wrong("share", why))
}

/// The holders that a break names, each once. `None`: it means all.
pub(crate) fn holders(
    one: Option<String>,
    several: Option<Vec<String>>,
) -> Result<Option<Vec<String>>, Problem> {
    let Some(several) = several else {
        return one.map(|one| Ok(vec![holder("holder", one)?])).transpose();
    };
    if one.is_some() {
        return Err(Problem::new(Kind::Invalid, "give `holder` or `holders`, not both"));
    }
    if !(1..=BROKEN_MAX).contains(&several.len()) {
        let why = format!("it names 1 to {BROKEN_MAX} holders; leave it out to break all");
        return Err(wrong("holders", why));
    }
    let several = several.into_iter().map(|one| holder("holders", one));
    let (mut several, mut seen) = (several.collect::<Result<Vec<_>, _>>()?, HashSet::new());
    several.retain(|owner| seen.insert(owner.clone()));
    Ok(Some(several))
}

/// A holder as the store shows it.
fn holder(field: &str, text: String) -> Result<String, Problem> {
    if text.is_empty() {
        return Err(wrong(
            field,
            "it is empty: give a holder's `owner`, or leave it out to break all",
        ));
    }
    Ok(text.parse::<OwnerId>().map_or(text, |owner| owner.short()))
}

/// JSON does not tell 30 from 30.0.
fn whole<N: FromStr>(number: &Number) -> Option<N> {
    // Adding zero turns -0 into 0.
    (number.as_f64()? + 0.0).to_string().parse().ok()
}

pub(crate) fn count(field: &str, number: Option<&Number>) -> Result<Option<u32>, Problem> {
    let why = "it must be a whole number from 0 to 4294967295";
    number.map(|number| whole(number).ok_or_else(|| wrong(field, why))).transpose()
}

pub(crate) fn exit_code(number: &Number) -> Result<i32, Problem> {
    whole(number)
        .ok_or_else(|| wrong("exit_code", "it must be a signed 32-bit integer; 0 is a success"))
}

/// An optional value that is given as a text, such as a time.
pub(crate) fn parsed<T: FromStr<Err: Display>>(
    field: &str,
    text: Option<&str>,
) -> Result<Option<T>, Problem> {
    text.map(|text| text.parse().map_err(|why| wrong(field, why))).transpose()
}

pub(crate) fn activity(
    kept_until_ms: Option<&Number>,
    awaits: Option<&str>,
) -> Result<Option<Activity>, Problem> {
    if kept_until_ms.is_some() && awaits.is_some() {
        return Err(Problem::new(Kind::Invalid, "give `kept_until_ms` or `awaits`, not both"));
    }
    let time = |ms| {
        let exact = whole(ms).filter(|ms| *ms <= EXACT_MAX);
        let why = "it must be whole milliseconds since 1970, below 2^53";
        exact.ok_or_else(|| wrong("kept_until_ms", why))
    };
    Ok(Activity::of(
        kept_until_ms.map(time).transpose()?,
        awaits.map(|text| name("awaits", text)).transpose()?,
    ))
}

pub(crate) fn duration(field: &str, length: &Length) -> Result<Duration, Problem> {
    match length {
        Length::Seconds(seconds) => {
            let why = "a number is whole seconds, from 0 to 4294967295; for a part of a second write \"1500ms\"";
            Ok(Duration::from_secs(whole::<u32>(seconds).ok_or_else(|| wrong(field, why))?.into()))
        }
        Length::Text(text) => cerrojo::parse_duration(text).map_err(|why| wrong(field, why)),
    }
}

/// A period far ahead would stop the schedule, and not every store has a clock to refuse it.
pub(crate) fn check_not_ahead(field: &str, occasion: &Occasion) -> Result<(), Problem> {
    let now = UtcTime::now();
    if occasion.period() <= Some(now + Occasion::AHEAD_MAX) {
        return Ok(());
    }
    let why = format!(
        "the period is {occasion}, but the lock server's clock shows only {now}: set the wrong clock"
    );
    Err(wrong(field, why))
}

pub(crate) fn answer_within(length: &Length) -> Result<Duration, Problem> {
    Ok(duration("answer_within", length)?.min(SILENCE_MAX))
}

pub(crate) fn ttl(length: Option<&Length>) -> Result<Ttl, Problem> {
    let Some(length) = length else { return Ok(Ttl::default()) };
    duration("ttl", length)?.try_into().map_err(|why| wrong("ttl", why))
}

/// A host or a label, which the store keeps.
pub(crate) fn shown(field: &str, text: Option<String>) -> Result<Option<String>, Problem> {
    let (max, bytes) = (Identity::LABEL_MAX_BYTES, text.as_ref().map_or(0, String::len));
    match bytes <= max {
        true => Ok(text),
        false => Err(wrong(field, format!("it has at most {max} bytes, this one has {bytes}"))),
    }
}

pub(crate) fn limit(limit: Option<u16>) -> Result<usize, Problem> {
    match limit.unwrap_or(100) {
        limit @ 1..=1_000 => Ok(limit.into()),
        _ => Err(wrong("limit", "it must be from 1 to 1000")),
    }
}

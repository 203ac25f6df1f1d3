//! A crontab's expression in a time zone.

use std::fmt;

use croner::{
    errors::CronError,
    parser::{CronParser, FixedTimeRule, Year},
};
use jiff::{Timestamp, ZonedDateTime, tz::TimeZone};

use crate::{UtcTime, values::shown::Shown};

/// The fields and their values. The first one is optional.
const FIELDS: [(&str, &str); 6] = [
    ("second", "0 to 59"),
    ("minute", "0 to 59"),
    ("hour", "0 to 23"),
    ("day of the month", "1 to 31"),
    ("month", "1 to 12, or JAN to DEC"),
    ("day of the week", "0 to 7, or SUN to SAT"),
];

pub(super) struct Cron {
    expression: String,
    times: croner::Cron,
    zone: TimeZone,
}

impl Cron {
    /// Without a `zone`, it takes the machine's.
    pub(super) fn new(expression: &str, zone: Option<&str>) -> Result<Self, String> {
        let fields: Vec<_> = expression.split_whitespace().collect();
        let times = parse(&fields).map_err(|error| explain(&fields, &error))?;
        let zone = zone.map_or_else(machines_zone, named_zone)?;
        if times
            .find_next_occurrence(&Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC), true)
            .is_err()
        {
            return Err("no date has this day of the month and this month".to_owned());
        }
        Ok(Self { expression: fields.join(" "), times, zone })
    }

    /// The latest scheduled time that is not after `time`, and the one that follows it.
    pub(super) fn around(&self, time: UtcTime) -> Option<(UtcTime, UtcTime)> {
        let second = Timestamp::from_second(i64::try_from(time.as_millis() / 1_000).ok()?).ok()?;
        let time = second.to_zoned_datetime(self.zone.clone());
        let utc = |found: Result<ZonedDateTime, CronError>| {
            u64::try_from(found.ok()?.timestamp().as_millisecond()).ok().map(UtcTime::from_millis)
        };
        utc(self.times.find_previous_occurrence(&time, true))
            .zip(utc(self.times.find_next_occurrence(&time, false)))
    }
}

/// A machine without any setting is in UTC, as many containers are.
#[expect(clippy::disallowed_methods, reason = "`Once::at` says that it reads TZ")]
fn machines_zone() -> Result<TimeZone, String> {
    TimeZone::try_system().or_else(|_| match std::env::var("TZ") {
        Ok(name) if !name.ends_with("/etc/localtime") => {
            named_zone(&name).map_err(|why| format!("in the variable TZ, {why}"))
        }
        _ => Ok(TimeZone::UTC),
    })
}

fn named_zone(name: &str) -> Result<TimeZone, String> {
    TimeZone::get(name.trim()).map_err(|_| {
        format!(
            "the time zone `{}` is unknown: give a name such as Europe/Madrid or UTC",
            Shown(name)
        )
    })
}

/// As in cron, a job has fixed times unless its minute or hour begins with `*`. Only fixed times move with summer time.
/// Either day field may match, unless one of them begins with `*`.
fn parse(fields: &[&str]) -> Result<croner::Cron, CronError> {
    let has_star =
        |from_end| fields.iter().nth_back(from_end).is_some_and(|field| field.starts_with('*'));
    let [any_minute, any_hour, any_day, any_weekday] = [4, 3, 2, 0].map(has_star);
    let is_fixed = fields.len() > 1 && !any_minute && !any_hour;
    let rule = if is_fixed { FixedTimeRule::All } else { FixedTimeRule::NoWildcard };
    let parser = CronParser::builder().year(Year::Disallowed).sloppy_ranges(true);
    parser
        .fixed_time_rule(rule)
        .dom_and_dow(any_day || any_weekday)
        .build()
        .parse(&fields.join(" "))
}

/// The parser's errors have no position. The wrong field is the first that fails among wildcards.
fn explain(fields: &[&str], error: &CronError) -> String {
    let count = fields.len();
    if !(5..=6).contains(&count) {
        return format!(
            "a cron expression has 5 fields, and this one has {count}: give the minute, hour, day of the month, month and day of the \
             week in quotes, as in '30 2 * * *', or one of @hourly, @daily, @weekly, @monthly and @yearly"
        );
    }
    let meanings = FIELDS.into_iter().skip(FIELDS.len() - count);
    let wrong = fields.iter().zip(meanings).enumerate().find(|(position, (field, _))| {
        let alone = (0..count).map(|other| if other == *position { **field } else { "*" });
        parse(&alone.collect::<Vec<_>>()).is_err()
    });
    wrong.map_or_else(
        || error.to_string(),
        |(position, (field, (meaning, values)))| {
            format!(
                "field {} of {count}, `{}`, is no {meaning}: give {values}, a list (1,2), a rising range (1-5), a step (*/2) or *",
                position + 1,
                Shown(field)
            )
        },
    )
}

impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.expression, self.zone.iana_name().unwrap_or("local time"))
    }
}

impl fmt::Debug for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::{Once, UtcTime, values::once::tests::period};

    /// The periods of starts in Madrid at every 20 s of some hours, as `DAY T HOUR:MINUTE` in UTC.
    fn periods(expression: &str, from: &str, hours: u64) -> Vec<String> {
        let once = Once::at_in(expression, "Europe/Madrid").unwrap();
        let from: UtcTime = from.parse().unwrap();
        let starts = (0..=hours * 180).map(|step| from + Duration::from_secs(step * 20));
        let mut found: Vec<_> = starts.map(|start| once.occasion_at(start).unwrap()).collect();
        found.dedup();
        for pair in found.windows(2) {
            assert_eq!(once.period_after(&pair[0]).unwrap(), pair[1].period());
        }
        found.iter().map(|period| period.to_string()[8..16].to_owned()).collect()
    }

    /// At 01:00 in UTC the clocks go from 02:00 to 03:00.
    #[test]
    fn a_fixed_time_in_the_skipped_hour_runs_at_its_end() {
        let from = "2027-03-28T00:00:00Z";
        assert_eq!(periods("30 2 * * *", from, 26), ["27T01:30", "28T01:00", "29T00:30"]);
        assert_eq!(periods("30 0-22/2 * * *", from, 3), ["27T23:30", "28T01:00", "28T02:30"]);
        assert_eq!(periods("30 * * * *", from, 2), ["27T23:30", "28T00:30", "28T01:30"]);
    }

    /// At 01:00 in UTC the clocks go from 03:00 back to 02:00.
    #[test]
    fn a_fixed_time_in_the_repeated_hour_runs_once() {
        let from = "2027-10-31T00:00:00Z";
        assert_eq!(periods("30 2 * * *", from, 26), ["30T00:30", "31T00:30", "01T01:30"]);
        assert_eq!(periods("*/30 30 2 * * *", from, 3), ["30T00:30", "31T00:30", "31T00:30"]);
        assert_eq!(periods("30 2,14 * * *", from, 3), ["30T12:30", "31T00:30"]);
        assert_eq!(periods("30 * * * *", from, 2), ["30T23:30", "31T00:30", "31T01:30"]);
        assert_eq!(periods("@hourly", from, 2), ["31T00:00", "31T01:00", "31T02:00"]);
    }

    #[test]
    fn expressions_mean_what_they_do_in_a_crontab() {
        for (expression, start, expected) in [
            ("30 2 * * *", "2027-01-02T02:29:59Z", "2027-01-02T02:30:00Z"),
            (" 30\t2  *\u{a0}* *\r\n", "2027-01-02T02:28:59.999Z", "2027-01-01T02:30:00Z"),
            ("0,1 * * * *", "2027-01-02T02:00:01Z", "2027-01-02T02:00:00Z"),
            ("@yearly", "2027-12-30T00:00:00Z", "2027-01-01T00:00:00Z"),
            ("0 0 29 feb *", "2027-01-02T00:00:00Z", "2024-02-29T00:00:00Z"),
            ("0 0 * * 7", "2027-01-05T00:00:00Z", "2027-01-03T00:00:00Z"),
            // Either day matches, unless one of the two fields begins with `*`.
            ("0 0 1 * mon", "2027-01-06T00:00:00Z", "2027-01-04T00:00:00Z"),
            ("0 0 */2 * mon", "2027-01-20T00:00:00Z", "2027-01-11T00:00:00Z"),
            ("0 0 1-7 * */7", "2027-01-20T00:00:00Z", "2027-01-03T00:00:00Z"),
            // Spring's form.
            ("10 0/15 * * * ?", "2027-01-02T02:20:00Z", "2027-01-02T02:15:10Z"),
        ] {
            assert_eq!(
                period(&Once::at_in(expression, "UTC").unwrap(), start),
                expected,
                "{expression}"
            );
        }
    }

    #[test]
    fn a_wrong_expression_says_where() {
        for (expression, said) in [
            ("30 25 * * *", "field 2 of 5, `25`, is no hour: give 0 to 23"),
            ("*/0 * * * *", "field 1 of 5, `*/0`, is no minute"),
            ("0 0 * * monday", "field 5 of 5, `monday`, is no day of the week"),
            ("30 2 * * * /usr/bin/report", "field 6 of 6, `/usr/bin/report`"),
            ("30 2 * *", "has 5 fields, and this one has 4"),
            ("@reboot", "@daily"),
            ("0 0 30 2 *", "no date"),
            ("", "cannot be empty"),
        ] {
            let error = Once::at(expression).unwrap_err().to_string();
            assert!(error.contains(said), "{expression}: {error}");
        }
        let error = Once::at_in("@daily", "Madrid").unwrap_err().to_string();
        assert!(error.contains("`Madrid` is unknown"), "{error}");
    }
}

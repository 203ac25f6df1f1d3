//! The log on stderr, filtered by CERROJO_LOG.
//!
//! It also remembers why the last renewal of each lock failed, for the runner's warning. The library reports that only in
//! events, which the filter usually hides.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    sync::{Mutex, PoisonError},
};

use cerrojo::{Instant, LockName};
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{
    EnvFilter, Layer, Registry,
    filter::{Directive, LevelFilter, Targets},
    fmt::{
        self,
        format::{DefaultFields, Format},
    },
    layer::{Context, SubscriberExt},
    registry,
    registry::LookupSpan,
    util::SubscriberInitExt,
};

use crate::{escape, exit::Failure, stderr};

const VARIABLE: &str = "CERROJO_LOG";
/// The only driver that logs by itself. It warns about each server that it skips, even when all is well, and its
/// `debug` lines contain owner ids.
const DRIVER: &str = "zookeeper_client";

/// Logs go to stderr, so that stdout is the child's or the answer's alone.
///
/// The library's event for a break is hidden by default, because `cerrojo break` prints its own message.
pub(crate) fn start() -> Result<(), Failure> {
    let log = lines().without_time().with_filter(wanted("warn,cerrojo::locks::locker=error")?);
    registry().with(log).with(failures_layer()).init();
    Ok(())
}

/// Starts a server's log. Its lines have the time, and there is one for each request that may change something. The
/// library's event for a break is hidden, because the server's own line says more.
#[cfg(feature = "serve")]
pub(crate) fn start_for_server(is_json: bool) -> Result<(), Failure> {
    let filter = wanted("warn,cerrojo_server=info,cerrojo::locks::locker=error")?;
    if is_json {
        stderr::IS_JSON.store(true, std::sync::atomic::Ordering::Relaxed);
        let lines = lines().json().flatten_event(true).with_current_span(false);
        let lines = lines.with_span_list(false).with_writer(|| stderr::Log(escape::json));
        registry().with(lines).with(filter).init();
    } else {
        registry().with(lines()).with(filter).init();
    }
    Ok(())
}

/// `default` applies if the variable is not set, or empty.
fn wanted(default: &str) -> Result<EnvFilter, Failure> {
    let wanted = std::env::var_os(VARIABLE).unwrap_or_default();
    let wanted = wanted.to_string_lossy();
    filter(if wanted.trim().is_empty() { default } else { &wanted }).map_err(|why| {
        Failure::usage(format!(
            "{VARIABLE}: {why}: use error, warn, info, debug, trace or off, or a filter such as cerrojo=debug"
        ))
    })
}

fn lines() -> fmt::Layer<Registry, DefaultFields, Format, fn() -> stderr::Log> {
    let writer: fn() -> stderr::Log = || stderr::Log(escape::line);
    fmt::layer()
        .with_writer(writer)
        .with_ansi(false)
        // Failed log writes are ignored: a panic here would end the task that renews.
        .log_internal_errors(false)
        .with_target(false)
}

/// An empty variable counts as unset.
fn filter(text: &str) -> Result<EnvFilter, String> {
    let text = match text.trim() {
        "" => "warn",
        text if text.eq_ignore_ascii_case("warning") => "warn",
        text => text,
    };
    if let Some(word) = text.split(',').map(str::trim).find(|word| is_mistyped(word)) {
        return Err(format!("`{word}` is not a log level"));
    }
    let filter = EnvFilter::builder().parse(text).map_err(|error| error.to_string())?;
    Ok(filter.add_directive(driver(text)))
}

/// The filter reads a single word as a module name, so the typo `wran` would hide all warnings. Only our own modules
/// may be named without a level.
fn is_mistyped(word: &str) -> bool {
    let is_module = word.contains(['=', '[', ':']) || word.starts_with("cerrojo");
    !is_module && word.parse::<LevelFilter>().is_err()
}

/// The driver logs only at a global level of `info` or more, or when the filter names it.
fn driver(text: &str) -> Directive {
    let by_name = |part: &str| part.trim().strip_prefix(DRIVER)?.strip_prefix('=')?.parse().ok();
    let for_all = || text.parse().ok().filter(|level| *level >= LevelFilter::INFO);
    let wanted = text.split(',').find_map(by_name).or_else(for_all);
    let level = wanted.unwrap_or(LevelFilter::OFF).min(LevelFilter::INFO);
    format!("{DRIVER}={level}").parse().unwrap_or_else(|_| level.into())
}

/// The time and the error for each lock name. One command has at most [`NAMES_MAX`](crate::names::NAMES_MAX) names.
static LAST: Mutex<BTreeMap<String, (Instant, String)>> = Mutex::new(BTreeMap::new());

/// The last error for this lock, unless it is older than `since`.
pub(crate) fn last_failure(name: &LockName, since: Instant) -> Option<String> {
    let last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    last.get(name.as_str()).filter(|(at, _)| *at >= since).map(|(_, error)| error.clone())
}

/// Sees the keeper's events, whatever the log's filter says.
fn failures_layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    Failures.with_filter(Targets::new().with_target("cerrojo::keeper", Level::INFO))
}

struct Failures;

impl<S: Subscriber> Layer<S> for Failures {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        if let Some((lock, error)) = fields.lock.zip(fields.error) {
            let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
            last.insert(lock, (Instant::now(), error));
        }
    }
}

#[derive(Default)]
struct Fields {
    lock: Option<String>,
    error: Option<String>,
}

impl Visit for Fields {
    /// Without the quotes that `Debug` adds.
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "lock" => self.lock = Some(format!("{value:?}")),
            "error" => self.error = Some(format!("{value:?}")),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_a_filter_or_nothing() {
        let cases = [
            ("", "warn"),
            (" ", "warn"),
            ("warning", "warn"),
            ("WARN", "warn"),
            ("debug", "debug"),
            ("cerrojo=debug", "cerrojo=debug"),
            ("cerrojo", "cerrojo=trace"),
            ("warn,h2=info", "h2=info,warn"),
        ];
        for (text, wanted) in cases {
            let shown = filter(text).unwrap().to_string();
            let mut parts: Vec<_> =
                shown.split(',').filter(|part| !part.contains(DRIVER)).collect();
            parts.sort_unstable();
            assert_eq!(parts.join(","), wanted, "{text}");
        }
        for text in ["wran", "debugg", "info,wran", "2x", "cerrojo=loud", "a b"] {
            assert!(filter(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_driver_logs_only_on_request_and_at_most_at_info() {
        for (text, wanted) in [
            ("", "off"),
            ("error", "off"),
            ("cerrojo=trace", "off"),
            ("trace", "info"),
            ("zookeeper_client=trace", "info"),
            ("warn,zookeeper_client=off", "off"),
            ("debug,zookeeper_client=warn", "warn"),
        ] {
            let shown = filter(text).unwrap().to_string();
            assert!(shown.contains(&format!("{DRIVER}={wanted}")), "{text}: {shown}");
            assert_eq!(shown.matches(DRIVER).count(), 1, "{shown}");
        }
    }
}

//! Refuses options that a store cannot honour, as far as its URL tells.

use cerrojo::{Error, ErrorKind, Result, Ttl};

use crate::args::LockArgs;

/// `--hold-at-least` needs a store that outlives this process, and in which the next run sees the end of the hold.
pub(crate) fn check_minimum_hold(
    url: &str,
    hold: Ttl,
    ttl: Ttl,
    lock_args: &LockArgs,
) -> Result<()> {
    if url == "memory:" {
        return refuse(
            "--hold-at-least cannot work in `memory:`, whose locks end with this process: use `local:` or a server",
        );
    }
    // Only a hold of less than one TTL is released. A longer one expires, which such a bucket shows only to a long waiter.
    let waits_for_expiry =
        !lock_args.nonblock && lock_args.wait.is_none_or(|wait| wait > hold.get());
    if option(url, "clock_margin_ms") == Some("off") && hold > ttl && !waits_for_expiry {
        return refuse(
            "with `clock_margin_ms=off`, --hold-at-least would keep the lock for ever from runs that wait less than that: \
             remove `clock_margin_ms=off` from the store's URL, or give a longer --wait",
        );
    }
    Ok(())
}

/// On Redis and Redlock, the value of another library's lock has no room for a label.
pub(crate) fn check_label(url: &str, label: Option<&str>) -> Result<()> {
    let is_redis = url.starts_with("redis") || url.starts_with("redlock");
    match option(url, "format") {
        Some(format) if label.is_some() && is_redis && format != "cerrojo" => refuse(
            "--label cannot be stored in another library's `format`, so nobody would see it: leave out --label",
        ),
        _ => Ok(()),
    }
}

fn option<'a>(url: &'a str, name: &str) -> Option<&'a str> {
    let (_, options) = url.rsplit_once('?')?;
    options.split('&').find_map(|option| option.strip_prefix(name)?.strip_prefix('='))
}

fn refuse(message: &str) -> Result<()> {
    Err(Error::new(ErrorKind::Invalid, message))
}

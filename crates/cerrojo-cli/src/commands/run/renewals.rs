//! Tells the user that renewals fail, and why, before that has consequences.

use std::{convert::Infallible, time::Duration};

use cerrojo::{AnyGuard, Error, ErrorKind, Instant, clock};

use crate::{log, output::Output, request::Held};

/// Warns whenever the validity has shrunk to `left`. An outage that is over by then is not worth a mail from cron.
pub(super) async fn warn_of_failures(held: &Held, left: Duration, output: Output) -> Infallible {
    let signal = held.signal();
    while let Some(valid_until) = signal.valid_until() {
        let (renewed, due) = (Instant::now(), valid_until - left);
        let changed = || signal.valid_until_changes(Some(valid_until));
        let _ = clock::until(due, changed()).await;
        // A loss before that time is the store's decision, which the library logs.
        if Instant::now() >= due {
            let ending = held.iter().filter(|guard| guard.remaining() <= left);
            ending.for_each(|guard| output.warning(&failure(guard, renewed)));
            changed().await;
        }
    }
    std::future::pending().await
}

fn failure(guard: &AnyGuard, renewed: Instant) -> Error {
    let why = log::last_failure(guard.name(), renewed).unwrap_or_else(|| {
        let silence = Instant::now().since(renewed).as_secs_f64();
        format!(
            "none has succeeded for {silence:.1} s; the store does not answer, or this process was stopped"
        )
    });
    let message = format!("renewals of `{}` fail{}: {why}", guard.name(), tokens([guard]));
    Error::new(ErrorKind::Unavailable, message)
}

/// The end of a message about these leases, as in ` (token 7)`. It is empty on an approximate store.
pub(crate) fn tokens<'a>(guards: impl IntoIterator<Item = &'a AnyGuard>) -> String {
    let tokens = guards.into_iter().filter_map(AnyGuard::token).map(|token| token.to_string());
    match tokens.collect::<Vec<_>>().as_slice() {
        [] => String::new(),
        [token] => format!(" (token {token})"),
        several => format!(" (tokens {})", several.join(", ")),
    }
}

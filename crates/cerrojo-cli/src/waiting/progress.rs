//! Tells on stderr why a wait lasts: on one line of a terminal that is redrawn, or with a line for each change.

use std::{convert::Infallible, io, time::Duration};

use cerrojo::{Error, Instant, clock, spi::CALL_LIMIT};
use rustix::termios;

use super::awaited::Awaited;
use crate::{
    escape,
    output::{self, Output},
    process_tree,
    standing::WaitStatus,
    stderr,
};

/// A shorter wait is not reported.
pub(super) const REPORT_DELAY: Duration = Duration::from_millis(200);
/// Between two looks at the store for a terminal, and at least for a log.
const REFRESH: Duration = Duration::from_secs(1);
/// The longest time between two looks for a log.
const LOG_PAUSE_MAX: Duration = Duration::from_secs(60);
/// How long a lock with waiters may be free during a normal hand-over.
const HANDOVER: Duration = Duration::from_secs(3);
/// This many consecutive looks must fail before an outage is reported: a server may just be restarting.
const FAILURES: u32 = 3;
/// Back to the margin, and erase to the end of the line.
const ERASE: &str = "\r\x1b[K";

pub(super) async fn display(awaited: Awaited<'_>, output: Output) -> Infallible {
    let poller = Poller::new(awaited);
    clock::sleep(REPORT_DELAY).await;
    // A status line needs the controlling terminal, to check for the foreground. A background holder has none.
    let is_ours = termios::tcgetpgrp(io::stderr()).is_ok();
    match is_ours && !output.is_json() {
        true => show(poller).await,
        false => log(poller, output).await,
    }
}

struct Poller<'a> {
    awaited: Awaited<'a>,
    since: Instant,
    /// Consecutive failures.
    failures: u32,
    /// Since when every answered look has shown that the request may be granted.
    granted_since: Option<Instant>,
}

impl<'a> Poller<'a> {
    fn new(awaited: Awaited<'a>) -> Self {
        Self { awaited, since: Instant::now(), failures: 0, granted_since: None }
    }

    /// `None`: nothing to report yet. The lock may be granted, or the store back, in a moment.
    async fn next(&mut self) -> Option<Result<WaitStatus, Error>> {
        let standing = self.awaited.standing().await;
        self.failures = if standing.is_ok() { 0 } else { self.failures + 1 };
        let standing = standing.transpose()?;
        let is_news = match &standing {
            Ok(standing) => self.is_real_wait(standing),
            Err(_) => self.failures >= FAILURES,
        };
        is_news.then_some(standing)
    }

    fn is_real_wait(&mut self, standing: &WaitStatus) -> bool {
        let now = Instant::now();
        self.granted_since = standing.may_be_granted.then(|| self.granted_since.unwrap_or(now));
        match self.granted_since {
            // By then, the answer to a grant would have come.
            Some(since) => now.since(since) > CALL_LIMIT,
            None => standing.has_reason() || self.waited() > HANDOVER,
        }
    }

    fn waited(&self) -> Duration {
        Instant::now().since(self.since)
    }
}

/// The longer the wait, the less often it looks.
async fn log(mut poller: Poller<'_>, output: Output) -> Infallible {
    let mut told: Option<Option<WaitStatus>> = None;
    loop {
        match poller.next().await {
            Some(Ok(now)) if !matches!(&told, Some(Some(before)) if before.is_like(&now)) => {
                output.waiting(&now);
                told = Some(Some(now));
            }
            Some(Err(error)) if !matches!(told, Some(None)) => {
                output.waiting_for_store(Some(poller.awaited.names.first()), &error);
                told = Some(None);
            }
            _ => {}
        }
        clock::sleep((poller.waited() / 4).clamp(REFRESH, LOG_PAUSE_MAX)).await;
    }
}

/// The time and the place come first, since a narrow terminal cuts the line.
async fn show(mut poller: Poller<'_>) -> Infallible {
    let mut line = StatusLine { shown: false };
    loop {
        let (standing, waited) = (poller.next().await, length(poller.waited()));
        match standing {
            Some(Ok(standing)) => {
                let place = standing.place().map(|place| format!(", {place}")).unwrap_or_default();
                let (name, reason) = (standing.awaited(), standing.reason());
                line.show(&escape::line(&format!(
                    "cerrojo: waiting for {name} ({waited}{place}), {reason}"
                )));
            }
            Some(Err(error)) => line.show(&output::waiting_for_store(&error).replacen(
                ", retrying",
                &format!(" ({waited})"),
                1,
            )),
            None => {}
        }
        clock::sleep(REFRESH).await;
    }
}

fn length(waited: Duration) -> String {
    match waited.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..3_600 => format!("{} min {} s", seconds / 60, seconds % 60),
        seconds => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
    }
}

/// One line of the terminal, rewritten in place and gone at the end.
struct StatusLine {
    shown: bool,
}

impl StatusLine {
    /// Shows nothing while we are in the background.
    fn show(&mut self, text: &str) {
        let foreground = termios::tcgetpgrp(io::stderr());
        if foreground.is_ok_and(|group| Some(group) == process_tree::our_group()) {
            let width = termios::tcgetwinsize(io::stderr()).map_or(0, |size| size.ws_col.into());
            // Some terminals report no width.
            let width = if width == 0 { 80 } else { width };
            // A line that wraps could not be rewritten.
            let text = cut(text, usize::max(width, 2) - 1);
            stderr::show(&format!("{ERASE}{text}"));
            self.shown = true;
        }
    }
}

/// The start of the text that surely fits. No character before U+1100 takes two columns.
fn cut(text: &str, mut columns: usize) -> String {
    let fits = |character: &char| {
        let width = if *character < '\u{1100}' { 1 } else { 2 };
        columns.checked_sub(width).map(|left| columns = left).is_some()
    };
    text.chars().take_while(fits).collect()
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        if self.shown {
            stderr::put(ERASE);
        }
    }
}

#[cfg(test)]
mod tests {
    use cerrojo::{AnyLocker, Result, Share};

    use super::*;
    use crate::{names::Names, store};

    async fn first_look(store: &AnyLocker, name: &str) -> Result<Option<WaitStatus>> {
        let names = Names::of([name.parse()?].into_iter()).unwrap();
        let awaited = Awaited { store, names: &names, share: Share::Exclusive };
        Poller::new(awaited).next().await.transpose()
    }

    #[tokio::test]
    async fn a_grant_to_this_process_is_no_reason_to_wait() -> Result<()> {
        let store = AnyLocker::connect("memory:").await?;
        let _granted = store.acquire("granted").await?;
        assert!(first_look(&store, "granted").await?.is_none());
        Ok(())
    }

    #[tokio::test]
    async fn a_place_behind_the_same_identity_is_reported_at_once() -> Result<()> {
        let store = AnyLocker::connect("memory:").await?;
        store.acquire("queued").await?.detach().await?;
        let look = async {
            while store::waiters(&store, &"queued".parse()?).await?.unwrap().is_empty() {
                tokio::task::yield_now().await;
            }
            first_look(&store, "queued").await
        };
        tokio::select! {
            answer = store.acquire("queued").into_future() => panic!("{answer:?}"),
            standing = look => assert_eq!(standing?.and_then(|standing| standing.place), Some(1)),
        }
        Ok(())
    }

    #[test]
    fn wide_characters_take_two_columns() {
        assert_eq!([cut("déploiement", 4), cut("(デプロイ)", 4)], ["dépl", "(デ"]);
    }
}

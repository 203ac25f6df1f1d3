//! Batches concurrent calls: one script for many names.
//!
//! A single call is sent at once. While several are in flight, new calls go on a list, which is sent once the ready
//! tasks have run. The sending task belongs to the connection, so a cancelled caller does not affect the others.

use std::{
    future::poll_fn,
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::Poll,
    time::Duration,
    vec,
};

use redis::{Arg, Cmd, ErrorKind, RedisResult, ServerErrorKind, ToRedisArgs, Value};
use tokio::{runtime::Handle, sync::oneshot};

use super::{
    error::was_refused,
    script::Script,
    server::One,
    timing::{PROVISIONAL, millis},
};
use crate::{
    clock,
    kit::{
        mutex::Mutex,
        unread::{Receipt, Unread},
    },
};

/// How many names one script serves at most. The server does nothing else meanwhile, for about 3 µs each.
const NAMES_MAX: usize = 128;
/// Up to so many concurrent calls are not batched: it would be no faster. A single task has as many in flight on the
/// slowest Redlock node.
const ALONE_MAX: usize = 3;
/// How many names are worth a script of their own while more are still coming.
const EARLY_MIN: usize = 8;
/// How long a batch of renewals waits at most for the previous one, so that other calls get in between.
const PACE: Duration = Duration::from_millis(1);

/// The operation on one name, in the script's order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum What {
    Take,
    GiveBack,
    Renew,
}

/// One name's part of a batch. `lua/together.lua` explains the arguments.
#[derive(Debug)]
pub(crate) struct Errand {
    what: What,
    /// LOCK LINE OWNER MARK MORE.
    words: Cmd,
}

/// The calls that are under way on one connection, and those that are to be sent.
#[derive(Debug)]
pub(super) struct Together {
    /// The runtime of the connection.
    home: Handle,
    limit: Duration,
    /// Whether the server is a node of a cluster that has all slots: no script may name keys of two.
    has_slots: AtomicBool,
    under_way: AtomicUsize,
    unread: Unread,
    due: Mutex<Vec<Due>>,
}

#[derive(Debug)]
struct Due {
    errand: Errand,
    tell: oneshot::Sender<(RedisResult<u64>, Receipt)>,
}

/// Counts a call as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct UnderWay(Arc<Together>);

/// The duty to send the list. If it is dropped, as when the runtime ends, all calls on the list fail.
struct ToSend(Option<Arc<Together>>);

impl Errand {
    pub(crate) fn new(what: What, [lock, line]: [&str; 2], head: &[u8]) -> Self {
        let mut words = Cmd::with_capacity(5, lock.len() + line.len() + head.len() + 128);
        words.arg(lock).arg(line).arg(head);
        Self { what, words }
    }

    pub(crate) fn with(mut self, mark: impl ToRedisArgs, more: impl ToRedisArgs) -> Self {
        self.words.arg(mark).arg(more);
        self
    }

    fn words(&self) -> impl Iterator<Item = &[u8]> {
        self.words.args_iter().filter_map(|word| match word {
            Arg::Simple(word) => Some(word),
            _ => None,
        })
    }
}

impl Together {
    pub(super) fn new(limit: Duration) -> Arc<Self> {
        let (under_way, due) = (AtomicUsize::new(0), Mutex::default());
        let (home, has_slots) = (Handle::current(), AtomicBool::new(false));
        // The callers have shorter limits of their own.
        Arc::new(Self {
            home,
            limit: limit * 2,
            has_slots,
            under_way,
            unread: Unread::default(),
            due,
        })
    }

    pub(super) fn set_out(self: &Arc<Self>) -> UnderWay {
        self.under_way.fetch_add(1, Ordering::Relaxed);
        UnderWay(Arc::clone(self))
    }

    /// The script's answer for this call. With 0 the caller must ask alone.
    pub(super) fn ask(
        self: &Arc<Self>,
        one: &One,
        script: &'static Script,
        errand: Errand,
    ) -> impl Future<Output = RedisResult<u64>> + use<> {
        let (tell, told) = oneshot::channel();
        self.add(one, script, Due { errand, tell });
        let ended = |_| std::io::Error::from(std::io::ErrorKind::BrokenPipe);
        async move { told.await.map_err(ended)?.0 }
    }

    /// Half of all calls go ahead, so that the server works on these while the others are made ready. Renewals are in no hurry.
    fn add(self: &Arc<Self>, one: &One, script: &'static Script, call: Due) {
        let half = (self.under_way.load(Ordering::Relaxed) / 2).clamp(EARLY_MIN, NAMES_MAX);
        let is_urgent = call.errand.what != What::Renew;
        let mut due = self.due.lock();
        due.push(call);
        if due.len() == 1 {
            drop(due);
            self.home.spawn(ToSend(Some(Arc::clone(self))).send(one.clone(), script));
        } else if is_urgent && (half..=NAMES_MAX).contains(&due.len()) {
            let mut early = mem::replace(&mut *due, Vec::with_capacity(half));
            drop(due);
            early.sort_by_key(|due| due.errand.what);
            self.home.spawn(send(Arc::clone(self), one.clone(), script, early));
        }
    }
}

impl UnderWay {
    pub(crate) fn has_company(&self) -> bool {
        self.0.under_way.load(Ordering::Relaxed) > ALONE_MAX
            && !self.0.has_slots.load(Ordering::Relaxed)
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.under_way.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ToSend {
    async fn send(mut self, one: One, script: &'static Script) {
        after_those_who_can_run().await;
        if let Some(together) = &self.0 {
            together.unread.wait().await;
        }
        let Some(together) = self.0.take() else { return };
        let mut due = mem::take(&mut *together.due.lock());
        due.sort_by_key(|due| due.errand.what);
        while due.len() > NAMES_MAX {
            let rest = due.split_off(NAMES_MAX);
            let is_patient = due.first().is_some_and(|due| due.errand.what == What::Renew);
            let sent = together.home.spawn(send(Arc::clone(&together), one.clone(), script, due));
            if is_patient {
                drop(clock::within(PACE, sent).await);
            }
            due = rest;
        }
        send(together, one, script, due).await;
    }
}

/// Unlike Tokio's own way to yield, any worker may go on with the task: the one that runs here may be busy for long.
async fn after_those_who_can_run() {
    let mut is_first = true;
    poll_fn(|context| {
        if !mem::take(&mut is_first) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl Drop for ToSend {
    fn drop(&mut self) {
        if let Some(together) = &self.0 {
            together.due.lock().clear();
        }
    }
}

/// Sends one script for the calls that are still wanted.
async fn send(together: Arc<Together>, one: One, script: &'static Script, mut due: Vec<Due>) {
    let asked = clock::within(together.limit, ask(&one, script, &mut due)).await;
    let Ok(Some(mut answers)) = asked else { return };
    if let Err(error) = &answers
        && error.code() == Some("CROSSSLOT")
    {
        together.has_slots.store(true, Ordering::Relaxed);
    }
    let receipt = together.unread.receipt(due.len());
    for Due { errand, tell } in due {
        let answer = match &mut answers {
            Ok(answers) => number(answers.next().as_ref()),
            // Each call retries alone, to find the one at fault. But a release that may have been done would find
            // nothing then.
            Err(error) if errand.what != What::GiveBack && error.code().is_some() => Ok(0),
            Err(error) if was_refused(error) => Ok(0),
            Err(error) => Err(error.clone()),
        };
        // The caller may have gone.
        drop(tell.send((answer, receipt.clone())));
    }
}

/// One answer for each call. `None`: all callers have gone. A server that does not know the script gets its text.
async fn ask(
    one: &One,
    script: &Script,
    due: &mut Vec<Due>,
) -> Option<RedisResult<vec::IntoIter<Value>>> {
    let mut by_hash = true;
    loop {
        due.retain(|due| !due.tell.is_closed());
        if due.is_empty() {
            return None;
        }
        let call = call(script, due);
        let answer = match by_hash {
            true => one.ask(&call).await,
            false => one.ask(&script.with_text(&call)).await,
        };
        return Some(match answer {
            Ok(Value::Array(answers)) if answers.len() == due.len() => Ok(answers.into_iter()),
            Ok(_) => Err((ErrorKind::UnexpectedReturnType, "not an answer for each").into()),
            Err(error) if by_hash && error.kind() == ServerErrorKind::NoScript.into() => {
                by_hash = false;
                continue;
            }
            Err(error) => Err(error),
        });
    }
}

fn number(answer: Option<&Value>) -> RedisResult<u64> {
    match answer {
        Some(Value::Int(number @ 0..)) => Ok(number.unsigned_abs()),
        _ => Err((ErrorKind::UnexpectedReturnType, "the script has failed for this lock").into()),
    }
}

/// As `lua/many.lua` reads it.
fn call(script: &Script, due: &[Due]) -> Cmd {
    let bytes: usize = due.iter().flat_map(|due| due.errand.words()).map(<[u8]>::len).sum();
    let mut call = script.call_for(2 * due.len(), (5 * due.len() + 6, bytes + 64));
    for at in 0..2 {
        for word in due.iter().filter_map(|due| due.errand.words().nth(at)) {
            call.arg(word);
        }
    }
    for what in [What::Take, What::GiveBack] {
        call.arg(due.iter().filter(|due| due.errand.what == what).count());
    }
    call.arg(millis(PROVISIONAL));
    for word in due.iter().flat_map(|due| due.errand.words().skip(2)) {
        call.arg(word);
    }
    call
}

//! The client in a child process. It reads one command per line from `child.rs`, runs it, and answers with a line.

use std::{
    future::Future,
    io::{BufRead, Write},
    path::Path,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
};

use tokio::{runtime::Builder, sync::mpsc};

use super::{
    cases::{count_in_sets, count_up, use_permits},
    checks::{Failure, PATIENCE, Verdict},
    child::BETWEEN_POLLS,
    faulty::{Faults, Faulty},
    harness::Harness,
    site::{FaultyLocker, GuardOf, job},
};
use crate::{BoundTo, Instant, LeaseState, Locker, Ttl, clock};

/// Opens the store, and runs commands until standard input ends.
pub(super) fn serve<H: Harness>(harness: &H, url: &str) -> Verdict {
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let verdict = runtime.block_on(async {
        let (backend, faults) = Faulty::new(harness.open(url).await?);
        let (locker, polled_at) = (Locker::new(backend), Arc::default());
        let mut client = Client::<H> { locker, faults, guard: None, polled_at };
        client.run_commands(lines()).await
    });
    // Held locks are left to the TTL, as after a crash.
    runtime.shutdown_background();
    verdict
}

/// The lines of standard input, which blocks a thread of its own.
fn lines() -> mpsc::UnboundedReceiver<String> {
    let (sender, lines) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        let lines = std::io::stdin().lock().lines().map_while(Result::ok);
        lines.for_each(|line| drop(sender.send(line)));
    });
    lines
}

struct Client<H: Harness> {
    locker: FaultyLocker<H>,
    faults: Faults,
    guard: Option<Arc<GuardOf<H>>>,
    /// When the work was last polled, in nanoseconds of the clock.
    polled_at: Arc<AtomicU64>,
}

impl<H: Harness> Client<H> {
    async fn run_commands(&mut self, mut lines: mpsc::UnboundedReceiver<String>) -> Verdict {
        say("open")?;
        while let Some(line) = lines.recv().await {
            let answer = self.act(&line).await?;
            say(&answer)?;
        }
        Ok(())
    }

    async fn act(&mut self, line: &str) -> Result<String, Failure> {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        match word {
            "acquire" => self.acquire(rest).await,
            "resume" => self.resume(rest).await,
            "report" => Ok(self.report()),
            "work" => self.work(),
            "release" => self.release().await,
            "count" => self.count(rest).await,
            "share" => self.share(rest).await,
            "permits" => self.permits(rest),
            "sets" => self.sets(rest).await,
            _ => Err(Failure::new(format!("unknown: {line:?}"))),
        }
    }

    async fn acquire(&mut self, rest: &str) -> Result<String, Failure> {
        let (ttl, bound) = two(rest)?;
        let bound = if bound == "nothing" { BoundTo::Nothing } else { BoundTo::ThisProcess };
        let ttl = Ttl::millis(ttl.parse()?)?;
        let acquire = self.locker.acquire(job()?).ttl(ttl).wait(PATIENCE).bound_to(bound);
        self.guard = Some(Arc::new(acquire.await?));
        Ok("acquired".to_owned())
    }

    async fn share(&mut self, rest: &str) -> Result<String, Failure> {
        let (ttl, share) = two(rest)?;
        let acquire = self.locker.acquire(job()?).ttl(Ttl::millis(ttl.parse()?)?).wait(PATIENCE);
        self.guard = Some(Arc::new(acquire.share(share.parse()?).await?));
        Ok("acquired".to_owned())
    }

    /// Uses the permits in a task, so that the process still ends with its standard input.
    fn permits(&self, rest: &str) -> Result<String, Failure> {
        let (ttl, log) = two(rest)?;
        let (locker, ttl, log) = (self.locker.clone(), Ttl::millis(ttl.parse()?)?, log.to_owned());
        tokio::spawn(async move { use_permits(&locker, ttl, Path::new(&log)).await });
        Ok("started".to_owned())
    }

    async fn sets(&self, rest: &str) -> Result<String, Failure> {
        let (process, folder) = two(rest)?;
        count_in_sets(&self.locker, process.parse()?, Path::new(folder)).await?;
        Ok("counted".to_owned())
    }

    async fn resume(&mut self, rest: &str) -> Result<String, Failure> {
        let (ttl, owner) = two(rest)?;
        let (ttl, owner) = (Ttl::millis(ttl.parse()?)?, owner.parse()?);
        self.guard = Some(Arc::new(self.locker.resume(&job()?, owner, ttl).await?));
        Ok("resumed".to_owned())
    }

    fn report(&self) -> String {
        let state = self.guard.as_ref().map_or(LeaseState::Released, |guard| guard.state());
        let until = self.guard.as_ref().and_then(|guard| guard.valid_until());
        let until = until.map_or(0, Instant::as_nanos);
        let token = self.faults.last_token().unwrap_or(0);
        let polled_at = self.polled_at.load(Ordering::SeqCst);
        format!("report {} {until} {token} {polled_at}", word_for(state))
    }

    fn work(&self) -> Result<String, Failure> {
        let guard = self.guard.clone().ok_or_else(|| Failure::new("nothing is held"))?;
        let work = EndlessWork { polled_at: Arc::clone(&self.polled_at), nap: nap() };
        tokio::spawn(async move { guard.run(work).await.map(drop) });
        Ok("working".to_owned())
    }

    async fn release(&mut self) -> Result<String, Failure> {
        let guard = self.guard.take().and_then(Arc::into_inner);
        let guard =
            guard.ok_or_else(|| Failure::new("nothing is held, or it is being worked under"))?;
        Ok(match guard.release().await {
            Ok(()) => "release released".to_owned(),
            Err(error) => format!("release {}", error.kind().as_str()),
        })
    }

    async fn count(&self, rest: &str) -> Result<String, Failure> {
        let (rounds, file) = two(rest)?;
        count_up(&self.locker, Path::new(file), rounds.parse()?).await?;
        Ok("counted".to_owned())
    }
}

fn say(line: &str) -> Verdict {
    #[expect(clippy::disallowed_methods, reason = "a child process of the suite answers on stdout")]
    let mut output = std::io::stdout().lock();
    writeln!(output, "{line}")?;
    output.flush()?;
    Ok(())
}

fn two(text: &str) -> Result<(&str, &str), Failure> {
    text.split_once(' ').ok_or_else(|| Failure::new(format!("two words were expected: {text:?}")))
}

fn word_for(state: LeaseState) -> &'static str {
    match state {
        LeaseState::Held => "held",
        LeaseState::AtRisk => "at_risk",
        LeaseState::Lost => "lost",
        LeaseState::Released => "released",
    }
}

/// Work that never ends and notes when it is polled.
struct EndlessWork {
    polled_at: Arc<AtomicU64>,
    nap: Pin<Box<dyn Future<Output = ()> + Send>>,
}

fn nap() -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(clock::sleep(BETWEEN_POLLS))
}

impl Future for EndlessWork {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.polled_at.store(Instant::now().as_nanos(), Ordering::SeqCst);
        if self.nap.as_mut().poll(context).is_ready() {
            self.nap = nap();
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

//! A user that is a script. It does one act after another with the program `cerrojo`.

use std::{
    fs::{self, File},
    io,
    os::{fd::OwnedFd, unix::process::ExitStatusExt},
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    time::Duration,
};

use cerrojo::{Instant, Share};
use cerrojo_testbed::Process;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal},
};
use serde::Deserialize;

use super::{
    acts::{Act, Fate, Lease, Order, Request, Setup, Tool, Work},
    world::World,
};
use crate::{
    history::{Died, Event, Sure, Told},
    interrupt,
    stage::{Child, PATIENCE},
    torture::notes::{LetGo, Notes, Wish},
};

/// The work of `run` and `lead`: it answers each line with the process id of its guardian, and exits with its argument.
const WORK: &str = "while read _; do echo $PPID; done; exit $0";
const FAILED: i32 = 3;
const TERM: i32 = Signal::TERM.as_raw();

/// How often the work is asked whether it still runs.
const ASK_EVERY: Duration = Duration::from_millis(100);

/// An older fault is no reason for a runner to still wait for the store.
const RECOVERS_WITHIN: Duration = Duration::from_secs(10);

pub(super) struct Script<'a> {
    world: &'a World<'a>,
    program: &'a Path,
    setup: Setup,
    notes: Notes,
    kept: Option<Kept>,
    /// The guardians of the script's runs. With `--hold-at-least`, a guardian may stay for hours.
    guardians: Vec<OwnedFd>,
}

/// The processes of `acquire --pid`.
struct Kept {
    /// Stands for the script's own process.
    watched: Process,
    /// The background holder's pidfd and process id. `None` once it is killed.
    holder: Option<(OwnedFd, i32)>,
    owner: String,
    wish: Wish,
    /// How long the history was before the acquire.
    offset: u64,
}

/// What `acquire`, `renew` and `show` print. `keeper_pid` is the process id of the background holder.
#[derive(Deserialize)]
struct Printed {
    owner: Option<String>,
    valid_for_ms: Option<u64>,
    ends_in_ms: Option<u64>,
    keeper_pid: Option<i32>,
}

/// A command that has been started.
struct Started {
    child: Child,
    wish: Wish,
    /// How long the history was when the command started.
    offset: u64,
}

impl Tool for Script<'_> {
    fn act(&mut self, order: &Order) -> io::Result<Option<Lease>> {
        match &order.act {
            Act::Keep(request, _) => return self.keep(order, request),
            Act::Take(request) => {
                return Ok(self.acquire(order, request, &[])?.map(|(lease, _)| lease));
            }
            Act::Renew(ttl) | Act::Resume(ttl) => {
                let started = self.start(order, "renew", &["--ttl".into(), millis(*ttl)])?;
                let since = started.wish.since;
                return Ok(self
                    .finish(order, started)?
                    .first()
                    .and_then(|it| it.lease(since.as_nanos())));
            }
            Act::Run(request, work) => self.run(order, request, work)?,
            Act::Lead(request, work) => self.lead(order, request, work)?,
            Act::Release => self.simply(order, "release", &[])?,
            Act::Downgrade => self.simply(order, "downgrade", &[])?,
            Act::Break { is_now: true } => self.simply(order, "break", &["--yes", "--now"])?,
            Act::Break { is_now: false } => self.simply(order, "break", &["--yes"])?,
            Act::Show => self.show(order)?,
            Act::LetGo | Act::Drop | Act::End => self.end_watched()?,
            Act::Stop(length) => self.stop_holder(*length)?,
            // A script detaches its lease only by the death of the background holder.
            Act::Kill | Act::Detach => self.kill_holder()?,
            Act::Fork => {}
        }
        Ok(None)
    }
}

impl<'a> Script<'a> {
    pub(super) fn new(world: &'a World<'a>, program: &'a Path, setup: Setup) -> Self {
        let notes = Notes { history: world.stage.history().clone(), client: setup.client.clone() };
        Self { world, program, setup, notes, kept: None, guardians: Vec::new() }
    }

    fn keep(&mut self, order: &Order, request: &Request) -> io::Result<Option<Lease>> {
        self.end_watched()?;
        let watched = Process::spawn(&mut Command::new("cat"))?;
        let wish = Wish::new(order.locks(), request.share());
        let offset = self.notes.offset()?;
        let got = self.acquire(order, request, &["--pid".into(), watched.id().to_string()])?;
        let Some((lease, Some(pid))) = got else { return Ok(None) };
        // A background holder that has lost its lease may be gone already.
        let (holder, owner) = (open(pid).map(|pidfd| (pidfd, pid)), lease.owner.clone());
        self.kept = Some(Kept { watched, holder, owner, wish, offset });
        Ok(Some(lease))
    }

    /// The lease, and the process id of its background holder.
    fn acquire(
        &self,
        order: &Order,
        request: &Request,
        more: &[String],
    ) -> io::Result<Option<(Lease, Option<i32>)>> {
        let started = self.start(order, "acquire", &[&options(request), more].concat())?;
        let (offset, since_ns) = (started.offset, started.wish.since.as_nanos());
        let printed = self.finish(order, started)?;
        // The validity was printed after the grant, and the wait may have been long.
        let granted_ns = self.beliefs(offset)?.first().map_or(since_ns, |sure| sure.at_ns);
        Ok(printed.first().and_then(|it| Some((it.lease(granted_ns)?, it.keeper_pid))))
    }

    fn show(&self, order: &Order) -> io::Result<()> {
        let started = self.start(order, "show", &[])?;
        let wish = started.wish.clone();
        let holders = self.finish(order, started)?.into_iter();
        let mut ends = holders.filter_map(|holder| holder.owner.zip(holder.ends_in_ms));
        ends.try_for_each(|(owner, ms)| self.notes.seen(&wish, &owner, Duration::from_millis(ms)))
    }

    fn simply(&self, order: &Order, command: &str, options: &[&str]) -> io::Result<()> {
        let options = Vec::from_iter(options.iter().map(ToString::to_string));
        self.finish(order, self.start(order, command, &options)?).map(drop)
    }

    fn run(&mut self, order: &Order, request: &Request, work: &Work) -> io::Result<()> {
        let and = order.locks().iter().skip(1).flat_map(|name| ["--and".to_owned(), name.clone()]);
        let hold = work.hold_at_least.iter().flat_map(|it| ["--hold-at-least".into(), millis(*it)]);
        let options = options(request).into_iter().chain(and).chain(hold).chain(shell(work));
        let mut started = self.start(order, "run", &Vec::from_iter(options))?;
        let latest_start = Instant::now() + request.wait + PATIENCE;
        let leases = self.watch(&mut started, latest_start.remaining(), work)?;
        if work.fate == Fate::RunnerKilled && !leases.is_empty() && kill(&mut started.child)? {
            return self.await_helpers(&started.child);
        }
        let (at, asked) = (Instant::now(), (started.wish.since, started.offset));
        // Work that started later would run unwatched. Once it has run, the runner's earlier waits are over.
        let (limit, old_lines) = match leases.is_empty() {
            true => (latest_start.remaining(), 0),
            false => (PATIENCE, self.said()?.lines().count()),
        };
        started.child.hang_up();
        let status = match started.child.end(limit) {
            Err(hang) if hang.kind() == io::ErrorKind::TimedOut => {
                let said = self.said()?;
                let notice = said.lines().skip(old_lines).find(|it| is_wait_for_hold(it));
                return self.give_up(order, started, notice.ok_or(hang)?);
            }
            ended => ended?,
        };
        self.report(order, &started.wish, status)?;
        if status.success() && leases.is_empty() {
            return Err(self.wrong(order, "succeeded, but its command did not run under a lock"));
        }
        self.await_helpers(&started.child)?;
        let Some(length) = work.hold_at_least.filter(|_| status.success()) else {
            let ended = leases.into_iter().filter(|_| matches!(status.code(), Some(0 | FAILED)));
            let mut all = ended.map(|Sure { name, owner, .. }| LetGo { name, owner, asked, at });
            return all.try_for_each(|lease| lease.check(&self.notes));
        };
        match warning_of_hold(&self.said()?) {
            Some((told, warning)) => self.notes.setback(&started.wish, told, warning),
            None => self.rely_on_hold(leases, length),
        }
    }

    /// With `--hold-at-least`, a runner waits for the store while its lease is valid, and a distant ZooKeeper may never answer in
    /// time. The script then ends the runner, and does not rely on the hold.
    fn give_up(&self, order: &Order, mut started: Started, notice: &str) -> io::Result<()> {
        let lately = Wish { since: Instant::now() - RECOVERS_WITHIN, ..started.wish.clone() };
        self.notes.setback(&lately, Told::Failed, notice)?;
        self.terminate(order, &mut started)
    }

    /// Sends SIGTERM to a command that still runs, and waits for its end.
    fn terminate(&self, order: &Order, started: &mut Started) -> io::Result<()> {
        if started.child.end_within(Duration::ZERO)?.is_none() {
            started.child.terminate()?;
        }
        let status = started.child.end(PATIENCE)?;
        if status.signal() != Some(TERM) && status.code() != Some(128 + TERM) {
            self.report(order, &started.wish, status)?;
        }
        self.await_helpers(&started.child)
    }

    /// After a success with `--hold-at-least`, nobody else gets the lock for so long after the grant.
    fn rely_on_hold(&self, leases: Vec<Sure>, length: Duration) -> io::Result<()> {
        let percent =
            u32::try_from(self.world.site.bounds().validity_percent - 2).unwrap_or_default();
        let length_ns = u64::try_from((length * percent / 100).as_nanos()).unwrap_or_default();
        let at_ns = Instant::now().as_nanos();
        let sure = |lease: Sure| {
            let until_ns = Some(lease.at_ns + length_ns);
            Event::Sure(Sure { at_ns, client: self.setup.client.clone(), until_ns, ..lease })
        };
        self.notes.history.add(&Vec::from_iter(leases.into_iter().map(sure)))
    }

    /// Runs `lead`. A candidate waits without a limit, so it is ended with SIGTERM.
    fn lead(&mut self, order: &Order, request: &Request, work: &Work) -> io::Result<()> {
        let options = ["--ttl".to_owned(), millis(request.ttl)].into_iter().chain(shell(work));
        let mut started = self.start(order, "lead", &Vec::from_iter(options))?;
        self.watch(&mut started, request.wait + Duration::from_secs(1), work)?;
        self.terminate(order, &mut started)
    }

    /// Waits for the work to start, and lets it run. While the work answers, it counts as sure of its locks. Returns the
    /// runner's first belief in each lock.
    fn watch(
        &mut self,
        started: &mut Started,
        limit: Duration,
        work: &Work,
    ) -> io::Result<Vec<Sure>> {
        let child = &mut started.child;
        let Some(pid) = ask(child, limit)? else { return Ok(Vec::new()) };
        self.guardians.extend(open(pid));
        let (since, mut asked) = (Instant::now(), Instant::now());
        let mut leases = self.beliefs(started.offset)?;
        // A runner may have given an earlier grant back.
        let last =
            |name: &String| leases.iter().rfind(|it| it.name == *name).map(|it| it.owner.clone());
        let owners = Vec::from_iter(started.wish.names.iter().filter_map(last));
        leases = Vec::from_iter(
            owners.iter().filter_map(|it| leases.iter().find(|sure| sure.owner == *it).cloned()),
        );
        let stop = if let Fate::RunnerStopped(length) = work.fate { Some(length) } else { None };
        let open = stop.map(|_| self.world.stopped(&self.setup.client));
        let is_stopped = stop.is_some() && child.freeze().is_ok();
        let (mut alive, end) = (since, since + stop.unwrap_or(work.length));
        while ask(child, ASK_EVERY * 10)? == Some(pid) {
            alive = asked;
            if Instant::now() >= end {
                break;
            }
            interrupt::sleep(ASK_EVERY.min(end.remaining()))?;
            asked = Instant::now();
        }
        if is_stopped {
            child.thaw()?;
        }
        open.map_or(Ok(()), |open| open.end())?;
        let (at_ns, until_ns) = (since.as_nanos(), Some(alive.as_nanos()));
        let sure = |lease: &Sure| Sure {
            at_ns,
            until_ns,
            client: self.setup.client.clone(),
            ..lease.clone()
        };
        self.notes.history.add(&Vec::from_iter(leases.iter().map(sure).map(Event::Sure)))?;
        Ok(leases)
    }

    /// Waits for the guardian, which may still release and needs the links for that. It keeps the output open until it ends.
    fn await_helpers(&self, child: &Child) -> io::Result<()> {
        let end = Instant::now() + Duration::from_secs(10);
        while Instant::now() < end && child.hear_within::<u32>(interrupt::LOOK_EVERY).is_ok() {
            interrupt::check()?;
        }
        Ok(())
    }

    /// The script ends, and its background holder releases.
    fn end_watched(&mut self) -> io::Result<()> {
        self.report_holders_loss()?;
        let Some(Kept { watched, holder, owner, wish, .. }) = self.kept.take() else {
            return Ok(());
        };
        let (since, script) = (Instant::now(), format!("{}/{}", self.setup.client, watched.id()));
        drop(watched);
        let Some((holder, _)) = holder else {
            return self.world.after_death(&script, since, &wish.names.concat(), &[owner]);
        };
        let has_ended = || Ok(has_ended(&holder)?.then_some(()));
        interrupt::await_that(
            &format!("the end of the background holder of {}", self.setup.client),
            PATIENCE,
            has_ended,
        )
    }

    /// Records a loss by the background holder. The script is not told of it, but the loss needs a reason all the same.
    fn report_holders_loss(&self) -> io::Result<()> {
        let Some((kept, holder)) = self.kept.as_ref().zip(self.holder()) else { return Ok(()) };
        let loss = |event| match event {
            Event::Done(done) if done.client == holder => Some(Instant::from_nanos(done.at_ns)),
            _ => None,
        };
        let Some(lost_at) = self.events(kept.offset)?.into_iter().find_map(loss) else {
            return Ok(());
        };
        self.notes.setback_at(lost_at, &kept.wish, Told::Lost, "its background holder has given up")
    }

    /// The background holder's name in the history.
    fn holder(&self) -> Option<String> {
        let (_, pid) = self.kept.as_ref()?.holder.as_ref()?;
        Some(format!("{}/{pid}", self.setup.client))
    }

    fn stop_holder(&self, length: Duration) -> io::Result<()> {
        let Some((holder, _)) = self.kept.as_ref().and_then(|kept| kept.holder.as_ref()) else {
            return Ok(());
        };
        let open = self.world.stopped(&self.setup.client);
        // These signals fail only if the process has ended.
        let _ = pidfd_send_signal(holder, Signal::STOP);
        let slept = interrupt::sleep(length);
        let _ = pidfd_send_signal(holder, Signal::CONT);
        slept.and(open.end())
    }

    fn kill_holder(&mut self) -> io::Result<()> {
        self.report_holders_loss()?;
        let Some((holder, pid)) = self.kept.as_mut().and_then(|kept| kept.holder.take()) else {
            return Ok(());
        };
        let at_ns = Instant::now().as_nanos();
        // The signal fails only if the process has ended.
        let _ = pidfd_send_signal(&holder, Signal::KILL);
        interrupt::await_that("a background holder's death", PATIENCE, || {
            Ok(has_ended(&holder)?.then_some(()))
        })?;
        let (until_ns, client) =
            (Some(Instant::now().as_nanos()), format!("{}/{pid}", self.setup.client));
        self.notes.history.add(&[Event::Died(Died { at_ns, until_ns, client })])
    }

    fn start(&self, order: &Order, what: &str, options: &[String]) -> io::Result<Started> {
        let Setup { client, url, history, .. } = &self.setup;
        let mut command = Command::new(self.program);
        command
            .args(["--json", what, order.name()])
            .args(options)
            .envs(self.world.site.variables());
        command.env("CERROJO_STORE", url).env_remove("CERROJO_OWNER").env_remove("CERROJO_LOG");
        command.env("CERROJO_HISTORY", history).env("CERROJO_HISTORY_CLIENT", client);
        command.envs((!order.owner.is_empty()).then_some(("CERROJO_OWNER", &order.owner)));
        let share = match &order.act {
            Act::Keep(request, _) | Act::Take(request) | Act::Run(request, _) => request.share(),
            _ => Share::Exclusive,
        };
        let (wish, offset) = (Wish::new(order.locks(), share), self.notes.offset()?);
        command.stderr(File::create(self.errors())?);
        let child = Child::spawn(client, &mut command, self.notes.history.clone())?.numbered();
        Ok(Started { child, wish, offset })
    }

    /// Waits for the end of a command, and returns what it has printed.
    fn finish(&self, order: &Order, mut started: Started) -> io::Result<Vec<Printed>> {
        let status = started.child.end(PATIENCE * 2)?;
        self.report(order, &started.wish, status)?;
        let lines = std::iter::from_fn(|| started.child.hear_within(PATIENCE).ok().flatten());
        let count = if order.act == Act::Show { usize::MAX } else { 1 };
        let printed = Vec::<Printed>::from_iter(lines.take(count));
        let grants =
            matches!(order.act, Act::Keep(..) | Act::Take(_) | Act::Renew(_) | Act::Resume(_));
        if grants && status.success() && printed.first().and_then(|it| it.lease(0)).is_none() {
            return Err(self.wrong(order, "succeeded, but printed no lease"));
        }
        Ok(printed)
    }

    fn report(&self, order: &Order, wish: &Wish, status: ExitStatus) -> io::Result<()> {
        let why = self.complaint()?.unwrap_or_default();
        let told = match (status.code(), &order.act) {
            (Some(0), _)
            | (Some(1), Act::Show | Act::Break { .. })
            | (Some(FAILED), Act::Run(..) | Act::Lead(..)) => return Ok(()),
            // Permits cannot be downgraded.
            (Some(69), Act::Downgrade) if why.contains(r#""kind":"invalid""#) => return Ok(()),
            (Some(69), _) => Told::Failed,
            (Some(75), _) => Told::Refused,
            (Some(79), _) => Told::Lost,
            _ => return Err(self.wrong(order, &format!("ended with {status}: {why}"))),
        };
        self.notes.setback(wish, told, &why)
    }

    fn wrong(&self, order: &Order, what: &str) -> io::Error {
        io::Error::other(format!("{}: {:?} {what}", self.setup.client, order.act))
    }

    /// The last line of the last command's standard error.
    fn complaint(&self) -> io::Result<Option<String>> {
        Ok(self.said()?.lines().next_back().map(str::to_owned))
    }

    /// The last command's standard error.
    fn said(&self) -> io::Result<String> {
        fs::read_to_string(self.errors())
    }

    fn errors(&self) -> PathBuf {
        self.world.stage.folder().join(format!("{}.log", self.setup.client))
    }

    /// What the last command has been sure of. It does not tell the owner id of a run in any other way.
    fn beliefs(&self, offset: u64) -> io::Result<Vec<Sure>> {
        let holder = self.holder();
        let belief = |event| match event {
            Event::Sure(sure) if Some(&sure.client) != holder.as_ref() => Some(sure),
            _ => None,
        };
        Ok(self.events(offset)?.into_iter().filter_map(belief).collect())
    }

    /// The events that the script's processes have written after `offset`.
    fn events(&self, offset: u64) -> io::Result<Vec<Event>> {
        self.notes.read::<Event>(offset, &format!("\"{}/", self.setup.client))
    }
}

/// Kills the script's guardians, and removes its file for errors.
impl Drop for Script<'_> {
    fn drop(&mut self) {
        for guardian in &self.guardians {
            // The signal fails only if the guardian has ended.
            let _ = pidfd_send_signal(guardian, Signal::KILL);
        }
        drop(fs::remove_file(self.errors()));
    }
}

impl Printed {
    /// The lease that the command printed. `printed_ns` is not later than the moment of printing.
    fn lease(&self, printed_ns: u64) -> Option<Lease> {
        let until_ns = Some(printed_ns + self.valid_for_ms? * 1_000_000);
        Some(Lease { owner: self.owner.clone()?, until_ns })
    }
}

fn options(request: &Request) -> Vec<String> {
    let wait = match request.wait {
        Duration::ZERO => vec!["--nonblock".to_owned()],
        wait => vec!["--wait".to_owned(), millis(wait)],
    };
    let share = match request.share() {
        Share::Exclusive => vec![],
        Share::Shared => vec!["--shared".to_owned()],
        permits => vec!["--permits".to_owned(), permits.to_string()],
    };
    [vec!["--ttl".to_owned(), millis(request.ttl)], wait, share].concat()
}

fn shell(work: &Work) -> [String; 5] {
    let code = if work.fate == Fate::Fails { FAILED } else { 0 };
    ["--", "sh", "-c", WORK, &code.to_string()].map(str::to_owned)
}

fn millis(length: Duration) -> String {
    format!("{}ms", length.as_millis())
}

/// The process id of the guardian, if the work answers within `limit`.
fn ask(child: &mut Child, limit: Duration) -> io::Result<Option<i32>> {
    let end = Instant::now() + limit;
    let mut is_open = child.tell(&0).is_ok();
    while is_open && Instant::now() < end {
        interrupt::check()?;
        match child.hear_within(interrupt::LOOK_EVERY) {
            Ok(None) => is_open = child.end_within(Duration::ZERO)?.is_none(),
            answer => return Ok(answer.ok().flatten()),
        }
    }
    Ok(None)
}

/// Whether the runner says in this line that it waits for the store because of `--hold-at-least`.
fn is_wait_for_hold(line: &str) -> bool {
    line.contains(r#"{"waiting""#) && line.contains("` has to ")
}

/// The runner's warning that a lock may be free early. It counts as a loss, unless another warning follows: then the store has
/// not answered up to the end, and the lease may be whole.
fn warning_of_hold(said: &str) -> Option<(Told, &str)> {
    let warnings = said.lines().rev().filter(|line| line.contains(r#"{"warning""#));
    let (later, warning) = warnings.enumerate().find(|(_, it)| it.contains("--hold-at-least"))?;
    Some((if later == 0 { Told::Lost } else { Told::Failed }, warning))
}

/// Kills the child. Returns false if it had ended by itself.
fn kill(child: &mut Child) -> io::Result<bool> {
    Ok(child.end_within(Duration::ZERO)?.is_none() && child.kill().is_ok())
}

/// `None`: the process has ended.
fn open(pid: i32) -> Option<OwnedFd> {
    pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok()
}

fn has_ended(pidfd: &OwnedFd) -> io::Result<bool> {
    Ok(poll(&mut [PollFd::new(pidfd, PollFlags::IN)], Some(&Timespec::default()))? > 0)
}

#[cfg(test)]
mod tests;

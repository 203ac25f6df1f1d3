//! One machine: its clock, its links to the store, and the programs that its scheduler has started.

use std::{
    fs::{self, File},
    io::{self, Write},
    iter,
    path::PathBuf,
    process::{Command, ExitStatus},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use cerrojo::{Deadline, UtcTime};
use cerrojo_testbed::{ClockSkew, Process};
use rand::{RngExt, rngs::Xoshiro256PlusPlus};
use tempfile::NamedTempFile;

use super::{
    ledger::Exit,
    timetable::{FAILURE, JOBS, Job},
};
use crate::{
    interrupt::{self, sleep},
    stage::{PATIENCE, Stage},
    torture::{
        links::{Ending, Links, ROUND_TRIPS_MS},
        schedule::{self, ClientFault, Drawn, FaultKind},
        site::Site,
    },
};

/// How far the clocks are ahead of the store's, in ms. Most agree, so that the machines race.
const AHEAD_MS: i64 = 30_000;
/// The settings of a clock that is moved. They are up to a minute apart.
const MOVED_MS: [i64; 8] = [32_000, 30_400, AHEAD_MS, AHEAD_MS, AHEAD_MS, 28_500, 12_000, -28_000];
const TTL: Duration = Duration::from_secs(3);
const TICK: Duration = Duration::from_millis(5);
/// A program's limits for the store, the lock and the result add up to less than this.
const HUNG_AFTER: Duration = Duration::from_secs(180);

/// The job. It prints its period, and notes its start and its exit code, each in one write.
const SCRIPT: &str = r#"run="$1 $CERROJO_PERIOD$CERROJO_KEY $CERROJO_ATTEMPT"; echo "$run" >> "$0"
echo "{\"ran\": \"$CERROJO_PERIOD$CERROJO_KEY\"}" >&2; sleep "$2"; echo "$run $3" >> "$0"; exit "$3""#;

/// What all machines share.
pub(super) struct Setting<'a> {
    pub(super) stage: &'a Stage,
    pub(super) site: &'a Site,
    pub(super) program: PathBuf,
}

impl Setting<'_> {
    /// The file with a line for each start and each end of a job.
    pub(super) fn starts(&self) -> PathBuf {
        self.stage.folder().join("starts.log")
    }
}

pub(super) struct Machine<'a> {
    setting: &'a Setting<'a>,
    number: u64,
    clock: ClockSkew,
    links: Links,
    state: Mutex<State>,
}

struct State {
    ahead_ms: i64,
    programs: Vec<Program>,
}

/// One `cerrojo run`.
struct Program {
    job: &'static Job,
    process: Process,
    said: NamedTempFile,
    /// The least and the greatest time that the machine's clock has shown since the start.
    times_ms: (u64, u64),
    hung_at: Deadline,
    is_killed: bool,
}

impl State {
    /// Reads the machine's clock, as any of its programs may just have done.
    fn now_ms(&mut self) -> u64 {
        let now_ms = UtcTime::now().as_millis().saturating_add_signed(self.ahead_ms);
        for Program { times_ms: (least, greatest), .. } in &mut self.programs {
            (*least, *greatest) = (now_ms.min(*least), now_ms.max(*greatest));
        }
        now_ms
    }
}

impl<'a> Machine<'a> {
    pub(super) fn new(setting: &'a Setting<'a>, number: u64) -> io::Result<Self> {
        let links = Links::new(&setting.site.ports(), iter::repeat(Duration::ZERO))?;
        let state = Mutex::new(State { ahead_ms: 0, programs: Vec::new() });
        let machine = Self { setting, number, clock: ClockSkew::new()?, links, state };
        machine.set_clock(AHEAD_MS).map(|()| machine)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_clock(&self, ahead_ms: i64) -> io::Result<()> {
        let mut state = self.state();
        state.now_ms();
        state.ahead_ms = ahead_ms;
        state.now_ms();
        self.clock.set_nanos(ahead_ms * 1_000_000)
    }

    /// Starts each job whenever the machine's clock is in another interval, also after it was set back. Then waits for all programs.
    pub(super) fn follow_timetable(
        &self,
        seed: u64,
        goes_on: impl Fn() -> bool,
        report: impl Fn(Exit),
    ) -> io::Result<()> {
        let (mut rng, mut intervals) = (schedule::generator(seed, self.number), [0; JOBS.len()]);
        while goes_on() || !self.state().programs.is_empty() {
            sleep(TICK)?;
            let state = &mut *self.state();
            let now_ms = state.now_ms();
            // The jobs start 100 ms apart, so that the machines of one job have the processor together.
            for ((job, last), late_ms) in JOBS.iter().zip(&mut intervals).zip((0..).step_by(100)) {
                let interval = (now_ms - late_ms) / job.interval_ms;
                // As a systemd timer does. Otherwise an outage piles up programs, until the host cannot catch up.
                let is_idle = state.programs.iter().all(|program| program.job.name != job.name);
                if goes_on() && is_idle && std::mem::replace(last, interval) != interval {
                    state.programs.push(self.start(job, now_ms, &mut rng)?);
                }
            }
            for mut program in std::mem::take(&mut state.programs) {
                match program.process.wait(Duration::ZERO).ok() {
                    None if !program.hung_at.has_passed() => state.programs.push(program),
                    status => report(self.exit_of(&program, status, state.now_ms())?),
                }
            }
        }
        Ok(())
    }

    fn start(
        &self,
        job: &'static Job,
        now_ms: u64,
        rng: &mut Xoshiro256PlusPlus,
    ) -> io::Result<Program> {
        let Setting { stage, site, program } = self.setting;
        let (mut command, said) = (Command::new(program), NamedTempFile::new_in(stage.folder())?);
        let ttl = format!("--ttl={}ms", TTL.min(site.ttl_max).as_millis());
        let length_secs = match rng.random_range(0..50) {
            0 => "2.5",
            1..20 => "0.2",
            _ => "0",
        };
        let code = if rng.random_ratio(1, 4) { FAILURE } else { 0 };
        command.args(["--json", "run", &site.lock_name(job.name), &ttl]).args(job.options(now_ms));
        command.args(["--", "sh", "-c", SCRIPT]).arg(self.setting.starts());
        command.args([job.name, length_secs, &code.to_string()]).stderr(said.reopen()?);
        let ports = self.links.ports();
        let url = site.url_by_gateway(&ports).filter(|_| self.number == 0);
        let url = url.unwrap_or_else(|| site.url(&ports, false));
        command.envs(site.variables()).env("CERROJO_STORE", url);
        let (process, hung_at) =
            (Process::spawn(self.clock.apply(&mut command))?, Deadline::after(HUNG_AFTER));
        Ok(Program { job, process, said, times_ms: (now_ms, now_ms), hung_at, is_killed: false })
    }

    /// Without a status, the program has hung.
    fn exit_of(
        &self,
        program: &Program,
        status: Option<ExitStatus>,
        now_ms: u64,
    ) -> io::Result<Exit> {
        let Program { job, times_ms: (least, greatest), is_killed, .. } = *program;
        let (said, code) =
            (fs::read_to_string(program.said.path())?, status.and_then(|it| it.code()));
        let exit = Exit {
            job,
            code,
            is_killed,
            periods: job.period(least)..=job.period(greatest.max(now_ms)),
            said,
        };
        let log = self.setting.stage.folder().join("clients.log");
        let mut log = File::options().create(true).append(true).open(log)?;
        log.write_all(format!("machine {}: {exit}\n", self.number).as_bytes()).map(|()| exit)
    }

    pub(super) fn force(&self, fault: &Drawn<ClientFault>) -> io::Result<()> {
        self.setting.stage.step(format!(
            "{}: machine {}",
            FaultKind::Client(fault.kind),
            self.number
        ))?;
        // A program takes its steps within some tens of milliseconds.
        interrupt::await_that("a job", PATIENCE, || Ok(self.state().programs.first().map(|_| ())))?;
        sleep(fault.delay * 20)?;
        let (links, length, go) = (&self.links, fault.length, || Ok(()));
        match fault.kind {
            // Without its links, the guardian cannot release the lock either.
            ClientFault::Kill if fault.form(2) == 0 => {
                links.each(|proxy| proxy.refuse().and(proxy.reset()))?;
                self.kill().and_then(|()| links.cut(Ending::Reset, TTL))
            }
            ClientFault::Kill => self.kill(),
            ClientFault::Stop => self.stop(length * 2),
            ClientFault::Cut => links.cut(Ending::Reset, length),
            ClientFault::HoldPacket => {
                links.strand(0, || sleep(length * 2)).and_then(|()| links.heal())
            }
            ClientFault::LoseReply => links.lose_reply((fault.form(2) == 0).then_some(length), go),
            ClientFault::Stall => links.stall(length, go),
            ClientFault::Distance => {
                let round_trip = ROUND_TRIPS_MS.into_iter().nth(fault.form(ROUND_TRIPS_MS.len()));
                links.delay(round_trip.map(Duration::from_millis).into_iter().cycle())?;
                sleep(length).and_then(|()| links.heal())
            }
            ClientFault::Clock => self.set_clock(
                MOVED_MS.into_iter().nth(fault.form(MOVED_MS.len())).unwrap_or(AHEAD_MS),
            ),
        }
    }

    fn kill(&self) -> io::Result<()> {
        self.state().programs.iter_mut().try_for_each(|program| {
            program.is_killed = true;
            program.process.kill().map(drop)
        })
    }

    /// The scheduler stands still too. A signal fails only for a program that has just ended.
    fn stop(&self, length: Duration) -> io::Result<()> {
        let state = self.state();
        state.programs.iter().for_each(|program| drop(program.process.freeze()));
        let slept = sleep(length);
        state.programs.iter().for_each(|program| drop(program.process.thaw()));
        slept
    }
}

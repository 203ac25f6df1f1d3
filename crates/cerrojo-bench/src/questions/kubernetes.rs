//! `cerrojo lead` beside client-go's leader election, which kube-scheduler runs with its defaults. All have a TTL of 15 s.
//!
//! Three candidates stand for one Lease. The API server counts the requests.

use std::{
    cell::OnceCell,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    rc::Rc,
    time::Duration,
};

use cerrojo::Instant;
use cerrojo_testbed::{KubeCluster, KubeScheduler, KubeUser, Process};

use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question, length, pause},
};

const CLIENT_GO: &str = "client-go";
const OURS: &str = "cerrojo lead";
const SHARED: &str = "cerrojo lead, format=client-go";
const AFTER_EXIT: &str = "clean exit to next leader";
const AFTER_DEATH: &str = "death to next leader";
const REQUESTS: &str = "requests of an idle hour";
const LIMIT: Duration = Duration::from_secs(60);

pub(super) fn take_over(args: &Args) -> Result<Question> {
    let asks = "from the signal to the leader, TERM or KILL, until the next one starts its work";
    let question = Question::new(args, "kubernetes-take-over", asks)?.compared_with(CLIENT_GO, 5);
    with_contestants(args, question, |mut election, round| {
        let mut measurement = Measurement::default();
        for (figure, end) in
            [(AFTER_EXIT, Candidate::stop as fn(_) -> _), (AFTER_DEATH, Candidate::kill)]
        {
            // Each round meets the renewals, which come every 5 s, at another moment.
            pause(Duration::from_millis(1_500 + round % 5 * 1_000));
            let (leader, start) = (election.take_leader()?, Instant::now());
            let _ending = end(leader)?;
            election.await_leader()?;
            measurement = measurement.figure(
                figure,
                "ms",
                vec![Instant::now().since(start).as_secs_f64() * 1e3],
            );
            election.add_candidate()?;
        }
        Ok(measurement)
    })
}

pub(super) fn idle(args: &Args) -> Result<Question> {
    let asks = "one leader and two waiting candidates, counted for two minutes";
    let question = Question::new(args, "kubernetes-idle", asks)?.compared_with(CLIENT_GO, 1);
    let (settle, counted) = (length(args, 20_000), length(args, 120_000));
    with_contestants(args, question, move |election, _| {
        pause(settle);
        let before = election.requests()?;
        pause(counted);
        let after = election.requests()?;
        let hourly = |count: u64| vec![count as f64 * 3_600.0 / counted.as_secs_f64()];
        let all = Measurement::default().figure(REQUESTS, "", hourly(after.0 - before.0));
        Ok(all.figure("writes among them", "", hourly(after.1 - before.1)))
    })
}

/// `measure` gets an election that has a leader, and the number of the round.
fn with_contestants(
    args: &Args,
    mut question: Question,
    measure: impl Fn(Election, u64) -> Result<Measurement> + Copy + 'static,
) -> Result<Question> {
    let (cerrojo, cluster) = (args.cerrojo()?, Rc::new(OnceCell::new()));
    for contestant in [CLIENT_GO, OURS, SHARED] {
        let (cerrojo, cluster, mut round) = (cerrojo.clone(), Rc::clone(&cluster), 0);
        question.add(contestant, move || {
            let running = match cluster.get() {
                Some(running) => running,
                None => {
                    let started = Rc::new(KubeCluster::builder().audit().start()?);
                    cluster.get_or_init(|| started)
                }
            };
            round += 1;
            measure(Election::start(Rc::clone(running), contestant, &cerrojo)?, round)
        });
    }
    Ok(question)
}

struct Election {
    candidates: Vec<Candidate>,
    cluster: Rc<KubeCluster>,
    contestant: &'static str,
    cerrojo: PathBuf,
    namespace: String,
    kubeconfig: PathBuf,
}

impl Election {
    fn start(cluster: Rc<KubeCluster>, contestant: &'static str, cerrojo: &Path) -> Result<Self> {
        let (namespace, cerrojo) = (cluster.namespace()?, cerrojo.to_owned());
        let kubeconfig = cluster.kubeconfig(KubeUser::Admin, cluster.port(), &namespace)?;
        let mut election =
            Self { candidates: Vec::new(), cluster, contestant, cerrojo, namespace, kubeconfig };
        (0..3).try_for_each(|_| election.add_candidate())?;
        election.await_leader()?;
        Ok(election)
    }

    fn add_candidate(&mut self) -> Result<()> {
        let candidate = if self.contestant == CLIENT_GO {
            Candidate::Go(
                KubeScheduler::builder(&self.kubeconfig, &self.namespace, "leader").start()?,
            )
        } else {
            let url = if self.contestant == SHARED {
                "kubernetes://?format=client-go"
            } else {
                "kubernetes://"
            };
            let mut command = Command::new(&self.cerrojo);
            command.env("KUBECONFIG", &self.kubeconfig).stderr(Stdio::null());
            command.args(["--store", url, "lead", "leader", "--ttl", "15s", "--"]);
            command.args(["sh", "-c", "echo $PPID $$; exec sleep 3600"]);
            Candidate::Ours(Process::spawn(&mut command)?, None)
        };
        self.candidates.push(candidate);
        Ok(())
    }

    /// Returns the leader's index.
    fn await_leader(&mut self) -> Result<usize> {
        let end = Instant::now() + LIMIT;
        while Instant::now() < end {
            if let Some(index) = self.candidates.iter_mut().position(Candidate::leads) {
                return Ok(index);
            }
            pause(Duration::from_millis(1));
        }
        Err(format!("no leader within {LIMIT:?}").into())
    }

    fn take_leader(&mut self) -> Result<Candidate> {
        let index = self.await_leader()?;
        Ok(self.candidates.remove(index))
    }

    /// All requests for Leases so far, and the writes among them.
    fn requests(&self) -> Result<(u64, u64)> {
        let counts = self.cluster.lease_requests(&self.namespace)?;
        let writes = counts
            .iter()
            .filter(|((_, verb), _)| !["get", "list", "watch"].contains(&verb.as_str()));
        Ok((counts.values().sum(), writes.map(|(_, count)| count).sum()))
    }
}

enum Candidate {
    Go(KubeScheduler),
    /// With the process ids of its guardian and its command, once it leads.
    Ours(Process, Option<String>),
}

impl Candidate {
    fn leads(&mut self) -> bool {
        match self {
            Self::Go(scheduler) => scheduler.has_led().unwrap_or(false),
            Self::Ours(process, pids) => {
                *pids = pids.take().or_else(|| process.line(Duration::ZERO).ok());
                pids.is_some()
            }
        }
    }

    /// Returns the candidate, which may still be ending.
    fn stop(self) -> Result<Self> {
        match &self {
            Self::Go(scheduler) => scheduler.stop()?,
            Self::Ours(process, _) => process.terminate()?,
        }
        Ok(self)
    }

    /// As when its node fails. If the runner or its guardian lived on, it would release the lock.
    fn kill(mut self) -> Result<Self> {
        match &mut self {
            Self::Go(scheduler) => scheduler.kill()?,
            Self::Ours(process, pids) => {
                process.freeze()?;
                let pids = pids.as_deref().unwrap_or_default();
                Command::new("sh").args(["-c", &format!("kill -KILL {pids}")]).status()?;
                process.kill()?;
            }
        }
        Ok(self)
    }
}

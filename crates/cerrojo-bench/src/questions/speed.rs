//! The one benchmark of locks: each lock beside its peers, under each load, all measured by the same worker.

mod figures;

use std::{
    cell::RefCell,
    collections::{BTreeMap, btree_map::Entry},
    path::PathBuf,
    rc::Rc,
    time::Duration,
};

use cerrojo::{Instant, OwnerId};
use cerrojo_bench::{
    fleet::{Fleet, Job, Servers},
    peer::Peer,
    process::Cpu,
};
use cerrojo_testbed::{Direction, Proxy};

use self::figures::Round;
use crate::{
    Result,
    args::{Args, Build},
    harness::{Measurement, Question, length, pause},
    server::Server,
    store::{Running, Store},
    table::{LOCKS, Load, Lock, Setting, groups},
};

const ASKS: &str = "acquire and release at once, again and again. The CPU is that of one grant. A client that takes the lock again is a repeat: \
    it counts as a turn, but not as a hand-off";
/// An even number, so that each order of the contestants comes equally often.
const ROUNDS: u32 = 4;

/// Java is slow until its JIT compiler has worked.
const JAVA_WARM_UP: Duration = Duration::from_secs(3);

/// One lock of the table, in one build and one setting.
struct Entrant {
    lock: &'static Lock,
    setting: Setting,
    /// The program with the worker.
    worker: PathBuf,
    /// The program `cerrojo`, if the clients ask its server.
    server: Option<PathBuf>,
    /// The time that counts, after the warm-up.
    length: Duration,
}

/// The stores of one question. Each starts when it is first needed, and serves all rounds.
struct Site {
    folder: PathBuf,
    stores: BTreeMap<Store, Running>,
}

/// One question for each group of the table that `--lock` selects.
pub(super) fn questions(args: &Args) -> Result<Vec<Question>> {
    groups().into_iter().filter(|group| args.has_lock(group)).map(|it| question(args, it)).collect()
}

fn question(args: &Args, group: &'static str) -> Result<Question> {
    let mut question = Question::new(args, group, ASKS)?.compared_with("", ROUNDS);
    let site = Site { folder: question.folder.path().to_owned(), stores: BTreeMap::new() };
    let site = Rc::new(RefCell::new(site));
    let mut locks = Vec::new();
    for lock in LOCKS.iter().filter(|it| it.group == group && (it.is_default || args.all_peers)) {
        match lock.peer.missing() {
            Some(why) => question.left_out.push(why),
            None => locks.push(lock),
        }
    }
    for setting in settings(args) {
        let mut entrants = Vec::new();
        for lock in locks.iter().filter(|lock| lock.can_run(setting)) {
            entrants.extend(Entrant::in_each_build(args, &mut question, lock, setting)?);
        }
        for (at, (name, entrant)) in entrants.iter().enumerate() {
            // The table has Cerrojo's locks first. Today's build of each is divided by all that follow it.
            let is_subject = entrant.lock.is_ours() && *name == entrant.lock.name;
            let later = entrants.iter().skip(at + 1).filter(|_| is_subject);
            let (site, entrant) = (Rc::clone(&site), Rc::clone(entrant));
            let measure = move || entrant.measure(&mut site.borrow_mut());
            question.add_in(setting, name, later.map(|(name, _)| name.clone()).collect(), measure);
        }
    }
    Ok(question)
}

/// The command line's choices, and the defaults for what it leaves open.
fn settings(args: &Args) -> Vec<Setting> {
    fn or<T: Clone>(chosen: &[T], default: &[T]) -> Vec<T> {
        if chosen.is_empty() { default } else { chosen }.to_vec()
    }
    let mut settings = Vec::new();
    for load in or(&args.load, &[Load::Cycles, Load::HandOffs, Load::Turns, Load::Readers]) {
        let (clients, round_trips): (&[u32], &[Duration]) = match load {
            Load::Cycles => (&[1, 16, 64], &[Duration::ZERO, Duration::from_micros(500)]),
            Load::Frozen => (&[1], &[Duration::ZERO]),
            _ => (&[16], &[Duration::ZERO]),
        };
        for round_trip in or(&args.round_trip, round_trips) {
            let clients = or(&args.tasks, clients).into_iter();
            settings.extend(clients.map(|clients| Setting { load, clients, round_trip }));
        }
    }
    settings
}

impl Entrant {
    /// The lock of the working tree, and that of each other commit, with their names.
    fn in_each_build(
        args: &Args,
        question: &mut Question,
        lock: &'static Lock,
        setting: Setting,
    ) -> Result<Vec<(String, Rc<Self>)>> {
        let own = std::env::current_exe()?;
        let builds = match lock.peer {
            Peer::Ours => args.libraries()?,
            Peer::Serve => args.programs()?,
            _ => vec![Build::own()?],
        };
        let length = args.length.unwrap_or_else(|| length(args, length_ms(lock, setting.load)));
        let entrants = question.builds_with(lock.store, builds).into_iter().map(|build| {
            let name = build.name(lock.name);
            let (worker, server) = match lock.peer {
                Peer::Serve => (own.clone(), Some(build.path)),
                _ => (build.path, None),
            };
            (name, Rc::new(Self { lock, setting, worker, server, length }))
        });
        Ok(entrants.collect())
    }

    fn measure(&self, site: &mut Site) -> Result<Measurement> {
        let name = OwnerId::random().to_hex();
        let (file, log) = (site.folder.join("flocked"), site.folder.join("server.log"));
        let store = site.renewed(self.lock.store)?;
        let server = self.server.as_ref().map(|program| Server::start(program, &store.url(), &log));
        let server = server.transpose()?;
        let ports = server.as_ref().map_or_else(|| store.ports(), |it| vec![it.address.port()]);
        let (ports, _proxies) = delayed(ports, self.setting.round_trip)?;
        let servers = match (self.lock.peer, store, ports.as_slice()) {
            (Peer::Serve, _, [port]) => Servers::Url(format!("http://127.0.0.1:{port}")),
            (Peer::Flock, ..) => Servers::Url(file.display().to_string()),
            (_, Running::Redis(_), _) => Servers::Redis(ports),
            _ => Servers::Url(store.url_at(&ports)),
        };
        let Setting { load, clients, .. } = self.setting;
        let (processes, tasks) = if load == Load::HandOffs { (clients, 1) } else { (1, clients) };
        let (own_names, shared) =
            (matches!(load, Load::Cycles | Load::Frozen), load == Load::Readers);
        let job = Job { tasks, own_names, shared, ..Job::new(servers, &name) };
        let fleet = Fleet::start(&self.worker, &vec![self.lock.peer; processes as usize], &job)?;
        let frozen = match store {
            Running::Redis(nodes) if load == Load::Frozen => nodes.last(),
            _ => None,
        };
        frozen.map(|node| node.freeze()).transpose()?;
        let round = self
            .run(fleet, &[store.pids(), Vec::from_iter(server.as_ref().map(Server::pid))].concat());
        frozen.map(|node| node.thaw()).transpose()?;
        round?.figures(self.setting)
    }

    fn run(&self, mut fleet: Fleet, servers: &[u32]) -> Result<Round> {
        let warm_up = match (self.lock.peer, self.setting.load) {
            (Peer::Curator, _) => JAVA_WARM_UP,
            // A client needs 1.5 s to stop asking a frozen node.
            (_, Load::Frozen) => Duration::from_secs(2),
            // Each process opens further connections for its first wait.
            (_, Load::HandOffs) => self.length / 2,
            _ => self.length / 4,
        };
        let (clients, start) = (fleet.pids(), Instant::now());
        let look = || (Instant::now().since(start), Cpu::of(servers), Cpu::of(&clients));
        fleet.go()?;
        pause(warm_up);
        let before = look();
        pause(self.length);
        let after = look();
        Ok(Round {
            cycles: fleet.finish()?,
            window: before.0..after.0,
            servers_s: (!servers.is_empty()).then(|| after.1.seconds_since(&before.1)),
            clients_s: after.2.seconds_since(&before.2),
        })
    }
}

fn length_ms(lock: &Lock, load: Load) -> u64 {
    match (lock.store, load) {
        (_, Load::Frozen) => 3_000,
        // Each cycle is recorded, and these locks have up to millions a second.
        (Store::Memory, _) => 120,
        _ if lock.peer == Peer::Flock => 120,
        // A 99th percentile needs some hundred waits.
        (_, Load::HandOffs) => 1_000,
        // etcd's reads slow down with the deleted entries of a name, which a short round would hide.
        (Store::Etcd, Load::Cycles) => 700,
        _ => 400,
    }
}

/// The ports at which clients have this round trip to the servers, and the proxies that add it.
fn delayed(ports: Vec<u16>, round_trip: Duration) -> Result<(Vec<u16>, Vec<Proxy>)> {
    if round_trip.is_zero() {
        return Ok((ports, Vec::new()));
    }
    let proxies = ports.into_iter().map(Proxy::start).collect::<Result<Vec<_>, _>>()?;
    for proxy in &proxies {
        proxy.delay(Direction::ToServer, round_trip / 2)?;
        proxy.delay(Direction::ToClient, round_trip / 2)?;
    }
    Ok((proxies.iter().map(Proxy::port).collect(), proxies))
}

impl Site {
    fn renewed(&mut self, store: Store) -> Result<&Running> {
        match self.stores.entry(store) {
            Entry::Occupied(running) => {
                running.get().renew()?;
                Ok(running.into_mut())
            }
            Entry::Vacant(place) => {
                let running = place.insert(store.start(&self.folder)?);
                if store == Store::ZooKeeper {
                    warm_up(running)?;
                }
                Ok(running)
            }
        }
    }
}

/// Lets ZooKeeper compile the code for both clients, so that neither pays for that.
fn warm_up(zookeeper: &Running) -> Result<()> {
    for (peer, own_names) in [(Peer::Ours, true), (Peer::Recipe, true), (Peer::Ours, false)] {
        let job = Job::new(Servers::Url(zookeeper.url()), &OwnerId::random().to_hex());
        let job = Job { tasks: 16, own_names, ..job };
        let mut fleet = Fleet::start(&std::env::current_exe()?, &[peer; 2], &job)?;
        fleet.go()?;
        pause(JAVA_WARM_UP);
        fleet.finish()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn settings_of(line: &str) -> Vec<String> {
        settings(&Args::parse_from(line.split(' '))).iter().map(Setting::to_string).collect()
    }

    #[test]
    fn an_option_replaces_its_own_default_and_no_other() {
        assert_eq!(
            settings_of("bench --load cycles,hand-offs --tasks 1"),
            ["cycles, 1 task", "cycles, 1 task, 0.5 ms", "hand-offs, 1 process"]
        );
        assert_eq!(settings_of("bench --load turns --round-trip 2"), ["turns, 16 tasks, 2 ms"]);
    }
}

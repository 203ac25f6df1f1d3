//! Histories made by hand, with the timing of real runs.

use cerrojo::Share;
use cerrojo_lab::{
    history::{
        Answer, Ask, Died, Done, Event, Fault, History, Kept, Nanos, Op, Outcome, Start, Step,
        Sure, Value,
    },
    judge::{LIMIT, Progress, judge},
    report::Run,
};

/// Tokens of PostgreSQL are this long.
pub(crate) const TOKEN: u64 = 1_798_236_169_000_033;

/// Markup, quotes, what XML forbids, and a change of the text's direction.
pub(crate) const NASTY: &str =
    "</svg></style><i id=\"x\" a='b'>&amp;]]><!--\0\u{1b}\u{ffff}\u{202e}";

const MS: Nanos = 1_000_000;
const TTL_MS: u64 = 1000;

/// Each call takes half a millisecond.
struct Story {
    events: Vec<Event>,
    now_ns: Nanos,
    lock: String,
    resource: String,
    /// The share of the next acquires.
    share: Option<Share>,
}

impl Story {
    fn new(title: &str, servers: &[&str]) -> Self {
        let start = Start {
            at_ns: 5000 * MS,
            title: title.to_owned(),
            about: vec![format!("A story about {title}."), "The TTL is 1 s.".to_owned()],
            command: Some(format!("cerrojo-lab run {title}")),
            servers: servers.iter().map(ToString::to_string).collect(),
        };
        let (lock, resource) = ("invoices".to_owned(), "counter".to_owned());
        Self { now_ns: start.at_ns, events: vec![Event::Start(start)], lock, resource, share: None }
    }

    fn step(&mut self, text: &str) {
        self.events.push(Event::Step(Step { at_ns: self.now_ns, text: text.to_owned() }));
        self.now_ns += MS / 10;
    }

    fn wait(&mut self, ms: u64) {
        self.now_ns += ms * MS;
    }

    fn fault(&mut self, what: &str, on: &[&str], ms: u64) {
        let (at_ns, on) = (self.now_ns, on.iter().map(ToString::to_string).collect());
        let (until_ns, what) = (at_ns + ms * MS, what.to_owned());
        self.events.push(Event::Fault(Fault { at_ns, until_ns, what, on, loses_leases: false }));
    }

    fn kept(&mut self, server: &str, client: &str, ms: u64) {
        let (at_ns, server, client) = (self.now_ns, server.to_owned(), client.to_owned());
        self.events.push(Event::Kept(Kept { at_ns, until_ns: at_ns + ms * MS, server, client }));
    }

    fn dies(&mut self, client: &str) {
        self.events.push(Event::Died(Died {
            at_ns: self.now_ns,
            until_ns: None,
            client: client.to_owned(),
        }));
    }

    fn call(&mut self, client: &str, ask: Ask, answer: Answer) {
        let (at_ns, client) = (self.now_ns, client.to_owned());
        let name = if ask.op.is_access() { &self.resource } else { &self.lock }.clone();
        self.events.push(Event::Ask(Ask { at_ns, client: client.clone(), name, ..ask }));
        self.events.push(Event::Answer(Answer { at_ns: at_ns + MS / 2, client, ..answer }));
        self.now_ns += MS;
    }

    fn lock_call(&mut self, cycle: &Cycle, op: Op, outcome: Outcome) {
        let (owner, ttl_ms) = (Some(cycle.owner()), (op != Op::Release).then_some(TTL_MS));
        let token = cycle.token.filter(|_| op == Op::Acquire && outcome == Outcome::Ok);
        let share = self.share.filter(|_| op == Op::Acquire);
        let (asked_ns, ask) = (self.now_ns, Ask { op, owner, share, ttl_ms, ..Ask::default() });
        self.call(cycle.client, ask, Answer { outcome, token, ..Answer::default() });
        if op != Op::Release && outcome == Outcome::Ok {
            let (client, name) = (cycle.client.to_owned(), self.lock.clone());
            let (at_ns, until_ns) = (self.now_ns - MS / 4, Some(asked_ns + (TTL_MS - 10) * MS));
            let sure = Sure { at_ns, client, name, owner: cycle.owner(), until_ns };
            self.events.push(Event::Sure(sure));
        }
    }

    fn release(&mut self, cycle: &Cycle, outcome: Outcome) {
        let (at_ns, client, name) = (self.now_ns, cycle.client.to_owned(), self.lock.clone());
        self.events.push(Event::Done(Done { at_ns, client, name, owner: cycle.owner() }));
        self.lock_call(cycle, Op::Release, outcome);
    }

    fn acquire_and_read(&mut self, cycle: &Cycle, value: &str) {
        self.lock_call(cycle, Op::Acquire, Outcome::Ok);
        let (outcome, value) = (Outcome::Ok, Some(Value(value.to_owned())));
        let ask = Ask { op: Op::Read, token: cycle.token, ..Ask::default() };
        self.call(cycle.client, ask, Answer { outcome, value, ..Answer::default() });
    }

    fn write(&mut self, cycle: &Cycle, ask: Ask, outcome: Outcome) {
        let ask = Ask { op: Op::Write, token: cycle.token, ..ask };
        self.call(cycle.client, ask, Answer { outcome, ..Answer::default() });
    }

    fn whole_cycle(&mut self, cycle: &Cycle, value: u64) {
        self.acquire_and_read(cycle, &value.to_string());
        self.write(cycle, increment(value), Outcome::Ok);
        self.release(cycle, Outcome::Ok);
    }

    fn run(self, conclusion: Option<&str>) -> Run {
        Run { conclusion: conclusion.map(str::to_owned), ..judged(self.events) }
    }
}

struct Cycle<'a> {
    client: &'a str,
    token: Option<u64>,
}

impl Cycle<'_> {
    fn owner(&self) -> String {
        format!("{} {:?}", self.client, self.token)
    }
}

const FIRST: Cycle = Cycle { client: "client 1", token: Some(TOKEN) };
const SECOND: Cycle = Cycle { client: "client 2", token: Some(TOKEN + 1) };

fn increment(value: u64) -> Ask {
    let [replaces, value] = [value, value + 1].map(|value| Some(Value(value.to_string())));
    Ask { value, replaces, ..Ask::default() }
}

pub(crate) fn judged(events: Vec<Event>) -> Run {
    let history = History::from_events(events).unwrap();
    Run {
        judgement: judge(&history, LIMIT),
        progress: Progress::default(),
        history,
        conclusion: None,
    }
}

/// `late` is what becomes of the write after the pause.
pub(crate) fn pause(late: Outcome) -> Run {
    let mut story = Story::new("pause", &["postgres"]);
    story.step("Client 1 gets the lock and reads the counter.");
    story.acquire_and_read(&FIRST, "0");
    story.step("Client 1 is stopped between its last check and its write.");
    story.fault("SIGSTOP", &[FIRST.client], 1206);
    story.wait(1200);
    story.step("Its lease has ended. Client 2 gets the lock and writes.");
    story.whole_cycle(&SECOND, 0);
    story.wait(2);
    story.step("Client 1 wakes and writes.");
    story.write(&FIRST, increment(0), late);
    story.release(&FIRST, Outcome::Refused);
    story.run((late == Outcome::Refused).then_some("As expected: the fence refused the write."))
}

pub(crate) fn late_write() -> Run {
    let mut story = Story::new("late-write", &["etcd 1", "etcd 2", "etcd 3"]);
    story.acquire_and_read(&FIRST, "0");
    let sent_ns = Some(story.now_ns);
    story.step("The network holds the write of client 1 back.");
    story.fault("write held back", &[FIRST.client], 1900);
    for _ in 0..2 {
        story.wait(330);
        story.lock_call(&FIRST, Op::Renew, Outcome::Ok);
    }
    story.lock_call(&FIRST, Op::Release, Outcome::Unknown);
    for _ in 0..5 {
        story.lock_call(&SECOND, Op::Acquire, Outcome::Refused);
        story.wait(240);
    }
    story.whole_cycle(&SECOND, 0);
    story.wait(30);
    story.step("The write arrives.");
    story.write(&FIRST, Ask { sent_ns, ..increment(0) }, Outcome::Refused);
    story.dies(FIRST.client);
    story.run(None)
}

pub(crate) fn clock_jump() -> Run {
    let [first, second] = [FIRST, SECOND].map(|cycle| Cycle { token: None, ..cycle });
    let mut story = Story::new("clock-jump", &["A", "B", "C", "D", "E"]);
    story.step("Client 1 cannot reach D and E. It gets A, B and C.");
    story.fault("cut off from client 1", &["D", "E"], 100);
    for (node, ms) in [("A", 1000), ("B", 1000), ("C", 101)] {
        story.kept(node, first.client, ms);
    }
    story.acquire_and_read(&first, "0");
    story.wait(99);
    story.step("The clock of C jumps ahead, and its lease ends.");
    story.fault("clock jumps 60 s ahead", &["C"], 0);
    story.wait(100);
    story.step("Client 2 gets C, D and E.");
    for node in ["C", "D", "E"] {
        story.kept(node, second.client, 304);
    }
    story.acquire_and_read(&second, "0");
    story.write(&second, increment(0), Outcome::Ok);
    story.write(&first, increment(0), Outcome::Ok);
    story.wait(300);
    story.release(&second, Outcome::Ok);
    story.run(Some("As expected: two clients held the lock."))
}

/// A writer downgrades and two readers join it. Then three clients get one of two permits each.
pub(crate) fn shares() -> Run {
    let mut story = Story::new("shares", &["postgres"]);
    let clients = ["client 1", "client 2", "client 3"];
    let cycles =
        |first: u64| (first..).zip(clients).map(|(n, client)| Cycle { client, token: Some(n) });
    for cycle in cycles(1) {
        story.lock_call(&cycle, Op::Acquire, Outcome::Ok);
        if story.share.replace(Share::Shared).is_none() {
            let ask = Ask { op: Op::Downgrade, owner: Some(cycle.owner()), ..Ask::default() };
            story.call(cycle.client, ask, Answer { outcome: Outcome::Ok, ..Answer::default() });
        }
    }
    cycles(1).for_each(|cycle| story.release(&cycle, Outcome::Ok));
    story.share = Share::permits(1, 2).ok();
    cycles(4).for_each(|cycle| story.lock_call(&cycle, Op::Acquire, Outcome::Ok));
    story.run(None)
}

/// A writer gets in beside a hundred readers.
pub(crate) fn crowd() -> Run {
    let mut story = Story::new("crowd", &["redis"]);
    story.share = Some(Share::Shared);
    for number in 1..=100 {
        let cycle = Cycle { client: &format!("reader {number}"), token: None };
        story.lock_call(&cycle, Op::Acquire, Outcome::Ok);
    }
    story.share = None;
    story.whole_cycle(&Cycle { client: "writer", token: None }, 0);
    story.run(None)
}

/// Six clients use two locks, one after the other. The cycle `faulty` loses an update.
pub(crate) fn long(cycles: u64, faulty: Option<u64>) -> Run {
    let mut story = Story::new("torture", &["redis"]);
    for number in 0..cycles {
        let client = format!("client {}", number * number % 11 % 7 + 1);
        let cycle = Cycle { client: &client, token: Some(TOKEN + number) };
        story.lock = format!("lock-{}", number % 2);
        story.resource = format!("counter-{}", number % 2);
        story.whole_cycle(&cycle, number / 2);
        if faulty == Some(number) {
            story.write(&Cycle { client: "client 9", ..cycle }, increment(number / 2), Outcome::Ok);
        }
        if number % 3 == 0 {
            story.step("The server is frozen.");
            story.fault("frozen", &["redis"], 20);
            story.wait(21);
        }
    }
    story.run(None)
}

/// In a long history, the cycle `waiter` asks for its lock at the very beginning.
pub(crate) fn early_waiter(waiter: usize) -> Run {
    let mut run = long(50, None);
    let calls = &mut run.history.calls;
    calls[4 * waiter].ask.at_ns = calls[0].ask.at_ns;
    calls.sort_by_key(|call| call.ask.at_ns);
    run.history.faults.drain(..10);
    run
}

/// Every text of the history is `text`.
pub(crate) fn all_texts(text: &str) -> Run {
    let names = ["a", "b", "c"].map(|first| format!("{first}{text}"));
    let [first, second] = [&names[0], &names[1]].map(|client| Cycle { client, token: Some(1) });
    let mut story = Story::new(text, &[&names[2]]);
    (story.lock, story.resource) = (text.to_owned(), text.to_owned());
    story.step(text);
    story.fault(text, &[text, first.client, &names[2]], 1);
    story.kept(&names[2], first.client, 5);
    story.acquire_and_read(&first, text);
    story.acquire_and_read(&second, text);
    let ask = Ask { op: Op::Append, value: Some(Value(text.to_owned())), ..Ask::default() };
    story.call(first.client, ask, Answer { why: Some(text.to_owned()), ..Answer::default() });
    story.dies(second.client);
    let mut run = story.run(Some(text));
    run.judgement.resource.undecided.push(text.to_owned());
    run
}

/// All kinds of events, which begin at `at_ns` and end at `until_ns`.
pub(crate) fn all_at(at_ns: Nanos, until_ns: Nanos) -> Run {
    let mut run = clock_jump();
    let history = &mut run.history;
    for call in &mut history.calls {
        (call.ask.at_ns, call.ask.sent_ns) = (at_ns, Some(until_ns));
        call.answer.as_mut().unwrap().at_ns = until_ns;
    }
    history.start.as_mut().unwrap().at_ns = at_ns;
    history.sure.iter_mut().for_each(|it| (it.at_ns, it.until_ns) = (at_ns, Some(until_ns)));
    history.faults.iter_mut().for_each(|it| (it.at_ns, it.until_ns) = (at_ns, until_ns));
    history.kept.iter_mut().for_each(|it| (it.at_ns, it.until_ns) = (at_ns, until_ns));
    history.done.iter_mut().for_each(|it| it.at_ns = until_ns);
    history.steps.iter_mut().for_each(|it| it.at_ns = until_ns);
    run
}

/// What real runs look like.
pub(crate) fn usual() -> Vec<Run> {
    vec![pause(Outcome::Refused), pause(Outcome::Ok), late_write(), clock_jump()]
}

pub(crate) fn unusual() -> Vec<Run> {
    let texts = [NASTY, &"W".repeat(5000), &"﷽漢字 שלום".repeat(9), ""].map(all_texts);
    let times = [(0, 0), (0, Nanos::MAX), (Nanos::MAX, Nanos::MAX), (7, 9)];
    let times = times.map(|(at_ns, until_ns)| all_at(at_ns, until_ns));
    let sizes = [judged(Vec::new()), long(7, None), long(60, None), long(60, Some(40))];
    [&texts[..], &times, &sizes, &[early_waiter(32), shares(), crowd()]].concat()
}

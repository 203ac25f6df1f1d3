//! Redlock, with clocks that jump and clients that pause.
//!
//! A client asks all nodes. Each request arrives at any time or is lost. With a majority and some validity left, the client
//! holds the lock. It checks the validity once more, writes, and releases. Times count from now, so a run may be of any length.

use stateright::Property;

use super::exploration::{Question, Rules};

const NODES: usize = 3;
const CLIENTS: usize = 2;
const TTL_TICKS: u8 = 2;

/// What may go wrong, beside slow and lost requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Redlock {
    Undisturbed,
    ClockJumps,
    PauseBeforeWrite,
    PauseBeforeReplies,
    /// A wrong client: its validity starts when it reads the replies.
    ValidityFromReplies,
}

#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(super) struct State {
    nodes: [Option<Lease>; NODES],
    clients: [Client; CLIENTS],
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
struct Lease {
    client: usize,
    ticks_left: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct Client {
    phase: Phase,
    /// The ticks since the client asked, up to the TTL.
    age: u8,
    is_paused: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
enum Phase {
    #[default]
    Idle,
    Asking {
        has_arrived: [bool; NODES],
        grants: usize,
    },
    Holding,
    /// The client has checked the validity, and will write whatever happens.
    Checked,
    /// The client had a majority, but no validity left.
    TooLate,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    Client(usize, Act),
    Arrive { client: usize, node: usize },
    Jump { node: usize },
    Tick,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Act {
    Ask,
    Count,
    Check,
    Write,
    GiveUp,
    Pause,
    Wake,
}

impl Client {
    fn is_valid(self) -> bool {
        self.age < TTL_TICKS
    }

    fn is_holder(self) -> bool {
        self.phase == Phase::Checked || (self.phase == Phase::Holding && self.is_valid())
    }

    /// Without a pause, replies are read within the TTL, and a write follows its check at once.
    fn lets_time_pass(self) -> bool {
        match self.phase {
            _ if self.is_paused => true,
            Phase::Asking { .. } => self.age + 1 < TTL_TICKS,
            Phase::Checked => false,
            _ => true,
        }
    }

    fn acts(self) -> &'static [Act] {
        match self.phase {
            _ if self.is_paused => &[Act::Wake],
            Phase::Idle => &[Act::Ask],
            Phase::Asking { grants, .. } if grants > NODES / 2 => &[Act::Count],
            Phase::Holding if self.is_valid() => &[Act::Check],
            Phase::Checked => &[Act::Write],
            Phase::Asking { .. } | Phase::Holding | Phase::TooLate => &[Act::GiveUp],
        }
    }

    fn awaited_nodes(self) -> impl Iterator<Item = usize> {
        let has_arrived = match self.phase {
            Phase::Asking { has_arrived, .. } => has_arrived,
            _ => [true; NODES],
        };
        (0..).zip(has_arrived).filter(|(_, has_arrived)| !has_arrived).map(|(node, _)| node)
    }
}

impl State {
    fn client(&self, client: usize) -> Client {
        self.clients.get(client).copied().unwrap_or_default()
    }

    fn is_free(&self, node: usize) -> bool {
        self.nodes.get(node) == Some(&None)
    }

    fn arrive(&mut self, client: usize, node: usize) -> Option<()> {
        let Phase::Asking { has_arrived, grants } = &mut self.clients.get_mut(client)?.phase else {
            return None;
        };
        *has_arrived.get_mut(node)? = true;
        *self.nodes.get_mut(node).filter(|lease| lease.is_none())? =
            Some(Lease { client, ticks_left: TTL_TICKS });
        *grants += 1;
        Some(())
    }

    fn act(&mut self, client: usize, next: Client) -> Option<()> {
        *self.clients.get_mut(client)? = next;
        if next.phase == Phase::Idle {
            self.nodes = self.nodes.map(|lease| lease.filter(|lease| lease.client != client));
        }
        Some(())
    }

    fn tick(&mut self) {
        let older = |lease: Lease| Lease { ticks_left: lease.ticks_left - 1, ..lease };
        self.nodes = self.nodes.map(|lease| lease.map(older).filter(|lease| lease.ticks_left > 0));
        for client in self.clients.iter_mut().filter(|client| client.phase != Phase::Idle) {
            client.age = TTL_TICKS.min(client.age + 1);
        }
    }
}

impl Redlock {
    fn may_pause(self, client: Client) -> bool {
        match self {
            _ if client.is_paused => false,
            Self::Undisturbed | Self::ClockJumps | Self::ValidityFromReplies => false,
            Self::PauseBeforeWrite => client.phase == Phase::Checked,
            Self::PauseBeforeReplies => matches!(client.phase, Phase::Asking { .. }),
        }
    }

    fn client_after(self, client: Client, act: Act) -> Client {
        let with = |phase| Client { phase, ..client };
        match act {
            Act::Ask => with(Phase::Asking { has_arrived: [false; NODES], grants: 0 }),
            Act::Count if self == Self::ValidityFromReplies => {
                Client { age: 0, ..with(Phase::Holding) }
            }
            Act::Count if client.is_valid() => with(Phase::Holding),
            Act::Count => with(Phase::TooLate),
            Act::Check => with(Phase::Checked),
            Act::Write | Act::GiveUp => Client::default(),
            Act::Pause => Client { is_paused: true, ..client },
            Act::Wake => Client { is_paused: false, ..client },
        }
    }

    fn tell_act(self, client: Client, act: Act) -> &'static str {
        match (act, self.client_after(client, act).phase) {
            (Act::Ask, _) => "asks all nodes for the lock",
            (Act::Count, Phase::Holding) => "reads a majority of grants, and holds the lock",
            (Act::Count, _) => "reads a majority of grants, but the validity has ended",
            (Act::Check, _) => "checks that the lock is still valid, and is about to write",
            (Act::Write, _) => "writes, and releases the lock",
            (Act::GiveUp, _) => "gives up, and releases what it has",
            (Act::Pause, _) => "pauses",
            (Act::Wake, _) => "wakes up",
        }
    }
}

impl Rules for Redlock {
    type State = State;
    type Step = Step;

    fn bounds(&self) -> String {
        format!(
            "{CLIENTS} clients, {NODES} nodes, a TTL of {TTL_TICKS} ticks, any number of attempts; \
             requests may be slow or lost"
        )
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let mut steps = Vec::new();
        for (client, now) in (0..).zip(state.clients) {
            steps.extend(now.awaited_nodes().map(|node| Step::Arrive { client, node }));
            steps.extend(now.acts().iter().map(|act| Step::Client(client, *act)));
            steps.extend(self.may_pause(now).then_some(Step::Client(client, Act::Pause)));
        }
        if *self == Self::ClockJumps {
            let taken = (0..NODES).filter(|node| !state.is_free(*node));
            steps.extend(taken.map(|node| Step::Jump { node }));
        }
        steps.extend(state.clients.into_iter().all(Client::lets_time_pass).then_some(Step::Tick));
        steps
    }

    fn after(&self, state: &State, step: &Step) -> State {
        let mut next = state.clone();
        match *step {
            Step::Client(client, act) => {
                next.act(client, self.client_after(state.client(client), act));
            }
            Step::Arrive { client, node } => {
                next.arrive(client, node);
            }
            Step::Jump { node } => {
                next.nodes.get_mut(node).and_then(Option::take);
            }
            Step::Tick => next.tick(),
        }
        next
    }

    fn tell(&self, before: &State, step: &Step) -> String {
        match *step {
            Step::Client(client, act) => {
                format!("Client {} {}.", client + 1, self.tell_act(before.client(client), act))
            }
            Step::Arrive { client, node } => {
                let answers = if before.is_free(node) { "grants" } else { "refuses" };
                format!("Node {} {answers} the lock to client {}.", letter(node), client + 1)
            }
            Step::Jump { node } => {
                format!("The clock of node {} jumps ahead, and its lease ends.", letter(node))
            }
            Step::Tick => tell_tick(before),
        }
    }

    fn violation(state: &State) -> Option<String> {
        let holders = state.clients.iter().filter(|client| client.is_holder()).count();
        (holders > 1).then(|| "Both clients now act as the holder.".to_owned())
    }

    fn cases(&self) -> Vec<Property<Question<Self>>> {
        let mut cases = vec![
            Property::sometimes("a client writes while the other asks", |_, state| {
                matches!(phases(state), [Phase::Checked, Phase::Asking { grants: 1, .. }])
            }),
            Property::sometimes("the lock passes on by expiry", |_, state| {
                phases(state) == [Phase::Holding, Phase::Checked]
            }),
        ];
        if *self == Self::PauseBeforeReplies {
            cases.push(Property::sometimes(
                "the validity check stops a second holder",
                |_, state| phases(state) == [Phase::TooLate, Phase::Checked],
            ));
        }
        cases
    }
}

fn phases(state: &State) -> [Phase; CLIENTS] {
    state.clients.map(|client| client.phase)
}

fn letter(node: usize) -> char {
    ('A'..='Z').nth(node).unwrap_or('?')
}

fn tell_tick(before: &State) -> String {
    let ends = |(_, lease): &(usize, Option<Lease>)| lease.is_some_and(|it| it.ticks_left == 1);
    let nodes = (0..).zip(before.nodes).filter(ends).map(|(node, _)| letter(node).to_string());
    match nodes.collect::<Vec<_>>().join(" and ").as_str() {
        "" => "A tick passes.".to_owned(),
        nodes => format!("A tick passes, and the lease ends on {nodes}."),
    }
}

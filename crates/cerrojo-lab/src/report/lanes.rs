//! The lanes: which there are, and where they lie.

use std::collections::BTreeSet;

use super::{
    excerpt::Excerpt,
    layout::{Extent, Rows},
    svg::{self, Canvas, LINE},
    text::{bold_width, clip, width},
};
use crate::history::{Call, History};

pub(super) const BAR_HEIGHT: i32 = 20;
pub(super) const BAR_PITCH: i32 = BAR_HEIGHT + 2;
pub(super) const TAG_HEIGHT: i32 = 18;
const TAG_PITCH: i32 = TAG_HEIGHT + 2;
/// Between a row of labels and a lane: room for the head of an arrow.
const CLEARANCE: i32 = 20;
/// The most lanes of each kind.
const LANES_MAX: usize = 32;
const NAME_CHARS_MAX: usize = 18;
/// The classes of the clients' colours.
const COLOURS: [&str; 4] = ["c1", "c2", "c3", "c4"];

/// The kinds of lane, from top to bottom.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Server,
    Service,
    Client,
    Resource,
}

pub(super) struct Lane<'a> {
    pub(super) kind: Kind,
    pub(super) name: &'a str,
    pub(super) bars: Rows,
    /// The labels of bands. They lie above the bars; for a resource below, away from its arrows.
    pub(super) tags: Rows,
    /// The labels of calls, on the side of the clients.
    pub(super) labels: Rows,
    pub(super) label_height: i32,
    /// Where arrows pass the bars.
    pub(super) crossed: Vec<Extent>,
    /// Where arrows pass the tags.
    pub(super) tags_crossed: Vec<Extent>,
    /// The upper edge of the bars.
    pub(super) top: i32,
}

impl<'a> Lane<'a> {
    fn new(kind: Kind, name: &'a str) -> Self {
        Self {
            kind,
            name,
            bars: Rows::default(),
            tags: Rows::default(),
            labels: Rows::default(),
            label_height: 0,
            crossed: Vec::new(),
            tags_crossed: Vec::new(),
            top: 0,
        }
    }

    /// The lower edge of the bars.
    pub(super) fn bottom(&self) -> i32 {
        self.top + self.bars.count().max(1) * BAR_PITCH - 2
    }

    pub(super) fn middle(&self) -> i32 {
        self.top.midpoint(self.bottom())
    }

    /// The upper and the lower edge at `x`: those of the bars there, or else the lane's line.
    pub(super) fn edges(&self, x: i32) -> (i32, i32) {
        let taken =
            (0..self.bars.count()).filter(|row| !self.bars.is_free(*row, Extent::around(x, 4)));
        let tops = taken.map(|row| self.top + row * BAR_PITCH);
        let widen = |(upper, lower): (i32, i32), top| (upper.min(top), lower.max(top + BAR_HEIGHT));
        tops.fold((self.middle(), self.middle()), widen)
    }

    pub(super) fn tag_top(&self, row: i32) -> i32 {
        match self.kind {
            Kind::Resource => self.bottom() + 4 + row * TAG_PITCH,
            _ => self.top - 4 - (row + 1) * TAG_PITCH,
        }
    }

    /// The upper and the lower edge of the room for a call's label.
    pub(super) fn label_edges(&self, row: i32) -> (i32, i32) {
        let away = row * (self.label_height + 4);
        let top = match self.kind {
            Kind::Resource => self.top - CLEARANCE / 2 - away - self.label_height,
            _ => self.bottom() + CLEARANCE + away,
        };
        (top, top + self.label_height)
    }

    /// Puts the lane below `y`, and returns where the next may begin.
    fn place(&mut self, y: i32) -> i32 {
        let tags = self.tags.count() * TAG_PITCH;
        let labels = self.labels.count() * (self.label_height + 4) + CLEARANCE;
        let (above, below) = match self.kind {
            Kind::Server => (tags + tags.min(4) + 6, 6),
            Kind::Service => (tags + 10, labels),
            Kind::Client => (tags.max(10) + 8, 16),
            Kind::Resource => (labels, tags + 10),
        };
        self.top = y + above;
        self.bottom() + below
    }

    /// The name, and for some a smaller line that says what the lane is.
    fn heading(&self) -> (String, Option<String>) {
        let name = clip(self.name, NAME_CHARS_MAX);
        match self.kind {
            Kind::Service => ("lock service".to_owned(), Some(name).filter(|it| !it.is_empty())),
            Kind::Resource => ("storage".to_owned(), Some(name)),
            Kind::Server if name.chars().count() == 1 => (format!("server {name}"), None),
            Kind::Server | Kind::Client => (name, None),
        }
    }
}

pub(super) struct Lanes<'a> {
    pub(super) all: Vec<Lane<'a>>,
    /// How many lanes were left out for lack of room.
    pub(super) left_out: usize,
}

impl<'a> Lanes<'a> {
    pub(super) fn of(excerpt: &'a Excerpt<'a>) -> Self {
        let wanted = wanted(excerpt);
        let mut lanes = Self { all: Vec::new(), left_out: 0 };
        for kind in [Kind::Server, Kind::Service, Kind::Client, Kind::Resource] {
            let mut seen = BTreeSet::new();
            let names = wanted.iter().filter(|(of, name)| *of == kind && seen.insert(*name));
            let mut names: Vec<_> = names.map(|(_, name)| *name).collect();
            lanes.left_out += names.len().saturating_sub(LANES_MAX);
            names.truncate(LANES_MAX);
            if kind != Kind::Resource {
                // By length first, so that "client 10" comes after "client 9".
                names.sort_by_key(|name| (name.len(), *name));
            }
            lanes.all.extend(names.into_iter().map(|name| Lane::new(kind, name)));
        }
        lanes
    }

    /// The place of a lane in `all`. There is one lock service, whatever the name.
    pub(super) fn find(&self, kind: Kind, name: &str) -> Option<usize> {
        let is_it = |lane: &Lane| lane.kind == kind && (kind == Kind::Service || lane.name == name);
        self.all.iter().position(is_it)
    }

    /// The places of the client that calls, and of the lane that it calls.
    pub(super) fn ends(&self, call: &Call) -> Option<(usize, usize)> {
        let kind = if call.ask.op.is_access() { Kind::Resource } else { Kind::Service };
        self.find(Kind::Client, &call.ask.client).zip(self.find(kind, &call.ask.name))
    }

    pub(super) fn colour(&self, client: &str) -> &'static str {
        let clients = self.all.iter().filter(|lane| lane.kind == Kind::Client);
        let mut coloured = clients.zip(COLOURS.into_iter().cycle());
        coloured.find(|(lane, _)| lane.name == client).map_or("c0", |(_, colour)| colour)
    }

    /// Gives each lane its y, once all rows are taken. Returns the height of all.
    pub(super) fn place(&mut self) -> i32 {
        self.all.iter_mut().fold(6, |y, lane| lane.place(y))
    }

    /// The width of the column of names.
    pub(super) fn names_width(&self) -> i32 {
        let of = |(name, more): (String, Option<String>)| {
            bold_width(&name).max(more.map_or(0, |more| width(&more)))
        };
        self.all.iter().map(Lane::heading).map(of).max().unwrap_or(0) + 12
    }

    pub(super) fn names(&self) -> String {
        let of = |lane: &Lane| match (lane.heading(), lane.middle()) {
            ((name, Some(more)), y) => {
                svg::label("bold", (4, y - 7), &name)
                    + &svg::label("soft", (4, y - 7 + LINE), &more)
            }
            ((name, None), y) if lane.kind == Kind::Client => {
                svg::label(&format!("bold name {}", self.colour(lane.name)), (4, y), &name)
            }
            ((name, None), y) => svg::label("bold", (4, y), &name),
        };
        self.all.iter().map(of).collect()
    }

    pub(super) fn draw(&self, right: i32, canvas: &mut Canvas) {
        for lane in &self.all {
            canvas.back += &svg::line("lane", &[(0, lane.middle()), (right, lane.middle())]);
        }
    }
}

/// Every lane that something is drawn on, the most needed first, with repeats.
fn wanted<'a>(excerpt: &'a Excerpt<'a>) -> Vec<(Kind, &'a str)> {
    let history = excerpt.history;
    let servers = history.start.as_ref().map_or(&[][..], |start| &start.servers);
    let mut wanted = Vec::new();
    if !excerpt.kept.is_empty() {
        let names = servers.iter().chain(excerpt.kept.iter().map(|kept| &kept.server));
        wanted.extend(names.map(|name| (Kind::Server, name.as_str())));
    }

    for ask in excerpt.calls.iter().chain(&excerpt.routine).map(|call| &call.ask) {
        wanted.push((Kind::Client, &ask.client));
        wanted.extend(ask.op.is_access().then_some((Kind::Resource, ask.name.as_str())));
    }
    let spans = excerpt.beliefs.iter().chain(&excerpt.leases).map(|span| &span.client);
    let clients = spans.chain(excerpt.died.iter().map(|died| &died.client));
    wanted.extend(clients.map(|name| (Kind::Client, name.as_str())));
    let hit = excerpt.faults.iter().flat_map(|fault| fault.on.iter().take(LANES_MAX));
    wanted.extend(hit.map(|name| (kind_of(name, history), name.as_str())));
    // A single server lends the lock service its name, unless it has a lane of its own.
    let only = if let [only] = servers { only.as_str() } else { "" };
    wanted.push((Kind::Service, if wanted.contains(&(Kind::Server, only)) { "" } else { only }));
    wanted
}

/// What a name in a fault stands for.
pub(super) fn kind_of(name: &str, history: &History) -> Kind {
    let asks = || history.calls.iter().map(|call| &call.ask);
    let believers = history.sure.iter().map(|sure| &sure.client);
    let dead = history.died.iter().map(|died| &died.client);
    if asks().map(|ask| &ask.client).chain(believers).chain(dead).any(|client| client == name) {
        Kind::Client
    } else if asks().any(|ask| ask.op.is_access() && ask.name == name) {
        Kind::Resource
    } else {
        Kind::Server
    }
}

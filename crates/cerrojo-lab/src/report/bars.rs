//! Leases and beliefs as bars.

use std::ops::RangeInclusive;

use super::{
    excerpt::Excerpt,
    lanes::{BAR_HEIGHT, BAR_PITCH, Kind, Lanes},
    rows::Extent,
    scale::{OVERHANG, Room, Scale},
    svg::{self, Canvas},
    text::{bold_width, clip, width},
    words,
};
use crate::{
    history::{Call, Nanos},
    judge::Span,
};

const PADDING: i32 = 7;
const WIDTH_MIN: i32 = 4;
const EXPIRES: &str = "expires";

pub(super) struct Bar<'a> {
    kind: Kind,
    lane: &'a str,
    client: &'a str,
    at_ns: Nanos,
    until_ns: Nanos,
    /// Longest first. The first that fits is shown.
    labels: Vec<String>,
    /// Whether it is a lease that lasted until its TTL ended.
    expires: bool,
}

impl<'a> Bar<'a> {
    pub(super) fn all(excerpt: &'a Excerpt) -> Vec<Self> {
        let (tokens, several) = (excerpt.tokens(), excerpt.has_several_locks());
        let lock = |span: &Span| several.then(|| clip(&span.name, 20));
        let leases = excerpt.leases.iter().map(|span| {
            let more = lock(span).or(span.token.map(|token| tokens.label(token)));
            let bar = Self::of(span, Kind::Service, lease_labels(&span.client, more));
            Self { expires: expires(span, excerpt), ..bar }
        });
        let beliefs = excerpt.beliefs.iter().map(|span| {
            let lock = lock(span).unwrap_or_else(|| "the lock".to_owned());
            let labels = [format!("sure that it holds {lock}"), format!("sure of {lock}")];
            Self::of(span, Kind::Client, labels.into_iter().chain(["sure".to_owned()]).collect())
        });
        let kept = excerpt.kept.iter().map(|kept| Self {
            kind: Kind::Server,
            lane: &kept.server,
            client: &kept.client,
            at_ns: kept.at_ns,
            until_ns: kept.until_ns,
            labels: lease_labels(&kept.client, None),
            expires: false,
        });
        leases.chain(beliefs).chain(kept).collect()
    }

    /// Even the shortest label names the share: bars above each other must not look like a violation.
    fn of(span: &'a Span, kind: Kind, mut labels: Vec<String>) -> Self {
        let Span { client, at_ns, until_ns, .. } = span;
        if let Some(share) = words::share(span.share) {
            labels.iter_mut().for_each(|label| *label += &format!(" ({share})"));
        }
        Self {
            kind,
            lane: client,
            client,
            at_ns: *at_ns,
            until_ns: *until_ns,
            labels,
            expires: false,
        }
    }

    /// A lease must have room for its client's name: colour alone does not say whose it is.
    fn width(&self) -> i32 {
        let end = if self.expires { bold_width(EXPIRES) } else { 0 };
        self.labels.last().map_or(0, |label| width(label)) + end + 2 * PADDING
    }

    pub(super) fn room(&self, window: &RangeInclusive<Nanos>) -> Room {
        let width = self.width();
        if self.until_ns > *window.end() {
            return Room { at_ns: self.at_ns, until_ns: *window.end(), width: width - OVERHANG };
        }
        Room { at_ns: self.at_ns, until_ns: self.until_ns, width }
    }

    pub(super) fn place(&'a self, scale: &Scale, lanes: &mut Lanes) -> Option<PlacedBar<'a>> {
        let lane = lanes.find(self.kind, self.lane)?;
        let left = scale.x(self.at_ns);
        let extent = Extent::at(left, (scale.x(self.until_ns) - left).max(WIDTH_MIN));
        let row = lanes.all.get_mut(lane)?.bars.take(extent);
        Some(PlacedBar { bar: self, lane, extent, row })
    }
}

fn expires(lease: &Span, excerpt: &Excerpt) -> bool {
    let expiry_ns = |call: &&Call| {
        let answer = call.success().filter(|_| call.owner() == Some(&lease.owner))?;
        let ttl_ns = answer.ttl_ms.or(call.ask.ttl_ms)?.checked_mul(1_000_000)?;
        answer.from_ns.unwrap_or(call.ask.at_ns).checked_add(ttl_ns)
    };
    excerpt.calls.iter().chain(&excerpt.routine).any(|call| expiry_ns(call) == Some(lease.until_ns))
}

fn lease_labels(client: &str, more: Option<String>) -> Vec<String> {
    let name = clip(client, 18);
    let long = more.map(|more| format!("lease of {name}, {more}"));
    long.into_iter().chain([format!("lease of {name}"), name]).collect()
}

pub(super) struct PlacedBar<'a> {
    bar: &'a Bar<'a>,
    lane: usize,
    extent: Extent,
    row: i32,
}

impl PlacedBar<'_> {
    pub(super) fn draw(&self, right: i32, lanes: &Lanes, canvas: &mut Canvas) {
        let Some(lane) = lanes.all.get(self.lane) else { return };
        let top = lane.top + self.row * BAR_PITCH;
        let (shape, radius) = if lane.kind == Kind::Client { ("belief", 10) } else { ("lease", 0) };
        let (colour, y) = (lanes.colour(self.bar.client), top + BAR_HEIGHT / 2);
        let class = format!("{shape} {colour}");
        canvas.back += &svg::rect(&class, self.open_ended(right), (top, BAR_HEIGHT), radius);
        let mut inner = self.extent.grown(-PADDING);
        if self.bar.expires && self.extent.right < right && self.extent.width() >= self.bar.width()
        {
            canvas.front += &svg::label("end bold", (inner.right, y), EXPIRES);
            inner.right -= bold_width(EXPIRES);
        }
        if let Some((label, place)) = self.label(inner, &lane.crossed) {
            canvas.front += &svg::label(&format!("halo {colour}"), (place.left, y), label);
        }
    }

    /// A bar that goes on outside the window shows no end there.
    fn open_ended(&self, edge: i32) -> Extent {
        let Extent { left, right } = self.extent;
        let beyond = |is_open| if is_open { BAR_HEIGHT } else { 0 };
        Extent { left: left - beyond(left <= 0), right: right + beyond(right >= edge) }
    }

    /// The longest label that no arrow crosses, or else the shortest.
    fn label(&self, inner: Extent, arrows: &[Extent]) -> Option<(&str, Extent)> {
        let place = |label: &str, arrows| inner.free_place(width(label), arrows);
        let mut labels = self.bar.labels.iter().map(String::as_str);
        let shortest = labels.clone().next_back();
        let free = labels.find_map(|label| Some((label, place(label, arrows)?)));
        free.or_else(|| Some((shortest?, place(shortest?, &[])?)))
    }
}

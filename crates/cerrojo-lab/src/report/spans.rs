//! Spans of time in the timeline: leases and beliefs as bars, and faults, deaths and findings as bands over lanes.

use std::ops::RangeInclusive;

use super::{
    excerpt::Excerpt,
    lanes::{BAR_HEIGHT, BAR_PITCH, Kind, Lanes, TAG_HEIGHT, kind_of},
    layout::{Extent, OVERHANG, Room, Scale},
    svg::{self, Canvas},
    text::{self, bold_width, clip, width},
};
use crate::{
    history::{Call, Died, Fault, History, Nanos},
    judge::Span,
    verdicts::{Place, Violation},
};

const PADDING: i32 = 7;
const BAR_WIDTH_MIN: i32 = 4;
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
        if let Some(share) = text::share(span.share) {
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
        let extent = Extent::at(left, (scale.x(self.until_ns) - left).max(BAR_WIDTH_MIN));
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

/// A band of no length is still this wide.
const BAND_WIDTH_MIN: i32 = 4;
const LABEL_CHARS_MAX: usize = 44;

pub(super) struct Band {
    class: &'static str,
    label: String,
    at_ns: Nanos,
    until_ns: Nanos,
    /// The places of the first and the last lane that it covers.
    lanes: (usize, usize),
}

impl Band {
    pub(super) fn all(excerpt: &Excerpt, lanes: &Lanes) -> Vec<Self> {
        let faults = excerpt.faults.iter().flat_map(|it| Self::fault(it, excerpt.history, lanes));
        let deaths = excerpt.died.iter().filter_map(|died| Self::death(died, lanes));
        let findings = excerpt.findings.iter().flat_map(|finding| Self::finding(finding, lanes));
        faults.chain(deaths).chain(findings).collect()
    }

    /// A fault that names nobody is drawn on the lock service.
    fn fault(fault: &Fault, history: &History, lanes: &Lanes) -> Vec<Self> {
        let has_lane = |name: &&String| lanes.all.iter().any(|lane| lane.name == *name);
        let hit = fault.on.iter().filter(has_lane);
        let hit = hit.filter_map(|name| lanes.find(kind_of(name, history), name));
        let service = lanes.find(Kind::Service, "").filter(|_| fault.on.is_empty());
        let what = Some(fault.what.trim()).filter(|what| !what.is_empty());
        let label = clip(what.unwrap_or("fault"), LABEL_CHARS_MAX);
        Self::over(hit.chain(service).collect(), "fault", &label, (fault.at_ns, fault.until_ns))
    }

    fn death(died: &Died, lanes: &Lanes) -> Option<Self> {
        let lane = lanes.find(Kind::Client, &died.client)?;
        Self::over(vec![lane], "death", "dies", (died.at_ns, died.at_ns)).pop()
    }

    fn finding(finding: &Violation<'_>, lanes: &Lanes) -> Vec<Self> {
        let kind = match finding.place {
            Place::Service => Kind::Service,
            Place::Clients => Kind::Client,
            Place::Resource => Kind::Resource,
        };
        let names = match kind {
            Kind::Client => finding.clients,
            _ => std::slice::from_ref(finding.name),
        };
        let hit = names.iter().filter_map(|name| lanes.find(kind, name)).collect();
        Self::over(
            hit,
            "finding",
            &format!("! {}", finding.label),
            (finding.at_ns, finding.until_ns),
        )
    }

    /// One band for each group of neighbouring lanes.
    fn over(
        mut lanes: Vec<usize>,
        class: &'static str,
        label: &str,
        (at_ns, until_ns): (Nanos, Nanos),
    ) -> Vec<Self> {
        lanes.sort_unstable();
        let groups = lanes.chunk_by(|upper, lower| lower - upper <= 1);
        let ends = groups.filter_map(|group| Some((*group.first()?, *group.last()?)));
        ends.map(|lanes| Self { class, label: label.to_owned(), at_ns, until_ns, lanes }).collect()
    }

    pub(super) fn room(&self) -> Room {
        Room { at_ns: self.at_ns, until_ns: self.until_ns, width: BAND_WIDTH_MIN }
    }

    pub(super) fn place(&self, scale: &Scale, lanes: &mut Lanes) -> Option<PlacedBand<'_>> {
        let (left, right) = (scale.x(self.at_ns), scale.x(self.until_ns));
        let extent = Extent::around(left.midpoint(right), (right - left).max(BAND_WIDTH_MIN));
        let lane = lanes.all.get_mut(self.lanes.0)?;
        let width = bold_width(&self.label) + 10;
        let tag = tag_place(extent, width, &lane.tags_crossed).inside(scale.right);
        Some(PlacedBand { band: self, extent, tag, row: lane.tags.take(tag.grown(1)) })
    }
}

/// A tag lies in its band or at least touches it, if possible where it hides no arrow.
fn tag_place(band: Extent, width: i32, arrows: &[Extent]) -> Extent {
    let flag = Extent::at(band.left, width);
    let covering = Extent { left: band.right - width, right: flag.right };
    let places = [band, flag, covering];
    places.into_iter().find_map(|place| place.free_place(width, arrows)).unwrap_or(flag)
}

pub(super) struct PlacedBand<'a> {
    band: &'a Band,
    extent: Extent,
    tag: Extent,
    row: i32,
}

impl PlacedBand<'_> {
    pub(super) fn draw(&self, lanes: &Lanes, canvas: &mut Canvas) {
        let Band { class, label, lanes: (first, last), .. } = self.band;
        let (Some(first), Some(last)) = (lanes.all.get(*first), lanes.all.get(*last)) else {
            return;
        };
        let tag_top = first.tag_top(self.row);
        let (top, bottom) = (tag_top.min(first.top), (tag_top + TAG_HEIGHT).max(last.bottom() + 6));
        let band =
            |shape| svg::rect(&format!("{shape} {class}"), self.extent, (top, bottom - top), 0);
        if self.extent.width() > BAND_WIDTH_MIN {
            canvas.back += &band("band");
        } else {
            canvas.lines += &band("moment");
        }
        canvas.front += &svg::rect(&format!("tag {class}"), self.tag, (tag_top, TAG_HEIGHT), 2);
        let middle = (self.tag.middle(), tag_top + TAG_HEIGHT / 2);
        canvas.front += &svg::label("mid bold inverse", middle, label);
    }
}

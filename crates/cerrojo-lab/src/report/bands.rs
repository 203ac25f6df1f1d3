//! Faults, deaths and findings as labelled bands over lanes.

use super::{
    excerpt::Excerpt,
    lanes::{Kind, Lanes, TAG_HEIGHT, kind_of},
    rows::Extent,
    scale::{Room, Scale},
    svg::{self, Canvas},
    text::{bold_width, clip},
};
use crate::{
    history::{Died, Fault, History, Nanos},
    verdicts::{Place, Violation},
};

/// A band of no length is still this wide.
const WIDTH_MIN: i32 = 4;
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
        Room { at_ns: self.at_ns, until_ns: self.until_ns, width: WIDTH_MIN }
    }

    pub(super) fn place(&self, scale: &Scale, lanes: &mut Lanes) -> Option<PlacedBand<'_>> {
        let (left, right) = (scale.x(self.at_ns), scale.x(self.until_ns));
        let extent = Extent::around(left.midpoint(right), (right - left).max(WIDTH_MIN));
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
        if self.extent.width() > WIDTH_MIN {
            canvas.back += &band("band");
        } else {
            canvas.lines += &band("moment");
        }
        canvas.front += &svg::rect(&format!("tag {class}"), self.tag, (tag_top, TAG_HEIGHT), 2);
        let middle = (self.tag.middle(), tag_top + TAG_HEIGHT / 2);
        canvas.front += &svg::label("mid bold inverse", middle, label);
    }
}

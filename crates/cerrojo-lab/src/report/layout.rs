//! Where things lie: the elastic scale of time, and the rows that keep overlapping things apart.
//!
//! Calls follow each other within a millisecond, and then nothing happens for a second. So the width of each gap between two
//! moments grows with the square root of its length, and further where a label needs room.

use std::ops::RangeInclusive;

use crate::history::Nanos;

/// The least distance between two moments.
const GAP_MIN: i32 = 3;
/// The width of a gap that is as long as the whole window: at least, and at most.
const STRETCH: RangeInclusive<i32> = 120..=1200;
/// Room at both ends, for what began earlier or lasts longer.
pub(super) const OVERHANG: i32 = 44;

/// Two moments that are to be drawn at least `width` pixels apart.
#[derive(Clone, Copy)]
pub(super) struct Room {
    pub(super) at_ns: Nanos,
    pub(super) until_ns: Nanos,
    pub(super) width: i32,
}

impl Room {
    /// Only marks a moment.
    pub(super) fn moment(at_ns: Nanos) -> Self {
        Self { at_ns, until_ns: at_ns, width: 0 }
    }
}

/// Maps times to x. A later time is never further left.
pub(super) struct Scale {
    /// The moments with their x, both rising. Between them the scale is linear.
    knots: Vec<(Nanos, i32)>,
    pub(super) right: i32,
}

impl Scale {
    /// Begins at x = 0. It fills `width`, and is wider if the rooms need that.
    pub(super) fn new(window: &RangeInclusive<Nanos>, rooms: &[Room], width: i32) -> Self {
        let ends = rooms.iter().flat_map(|room| [room.at_ns, room.until_ns]);
        let mut moments: Vec<_> = ends.filter(|at_ns| window.contains(at_ns)).collect();
        moments.extend([window.start(), window.end()]);
        moments.sort_unstable();
        moments.dedup();
        let stretched = |stretch| Self::stretched(&moments, rooms, stretch);
        let stretches: Vec<_> = STRETCH.collect();
        let fitting = stretches.partition_point(|stretch| stretched(*stretch).right <= width);
        let best = stretches.get(fitting.saturating_sub(1)).unwrap_or(STRETCH.start());
        let scale = stretched(*best);
        Self { right: scale.right.max(width), ..scale }
    }

    fn stretched(moments: &[Nanos], rooms: &[Room], stretch: i32) -> Self {
        let total = moments.last().zip(moments.first()).map_or(0, |(last, first)| last - first);
        let mut scale = Self { knots: Vec::new(), right: 0 };
        for &at_ns in moments {
            let by_time = scale.knots.last().map_or(OVERHANG, |(before_ns, x)| {
                x + GAP_MIN + share(1_000_000, at_ns - before_ns, total).isqrt() * stretch / 1000
            });
            let ending = rooms.iter().filter(|room| room.until_ns == at_ns && room.at_ns < at_ns);
            let x = ending.map(|room| scale.x(room.at_ns) + room.width).fold(by_time, i32::max);
            scale.knots.push((at_ns, x));
            scale.right = x + OVERHANG;
        }
        scale
    }

    /// A time outside the window lies on the edge.
    pub(super) fn x(&self, at_ns: Nanos) -> i32 {
        let after = self.knots.partition_point(|(knot_ns, _)| *knot_ns <= at_ns);
        let before = after.checked_sub(1).and_then(|before| self.knots.get(before));
        match (before, self.knots.get(after)) {
            (None, _) => 0,
            (Some(&(from_ns, x)), _) if from_ns == at_ns => x,
            (Some(_), None) => self.right,
            (Some(&(from_ns, from)), Some(&(to_ns, to))) => {
                from + share(to - from, at_ns - from_ns, to_ns - from_ns)
            }
        }
    }

    pub(super) fn moments(&self) -> impl Iterator<Item = Nanos> {
        self.knots.iter().map(|(at_ns, _)| *at_ns)
    }
}

/// `of * part / whole`, for a part that is no greater than the whole.
fn share(of: i32, part: Nanos, whole: Nanos) -> i32 {
    let share = (i128::from(of) * i128::from(part)).checked_div(i128::from(whole));
    share.and_then(|share| share.try_into().ok()).unwrap_or(0)
}

/// A stretch of x.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) left: i32,
    pub(super) right: i32,
}

impl Extent {
    pub(super) fn at(left: i32, width: i32) -> Self {
        Self { left, right: left + width }
    }

    pub(super) fn around(middle: i32, width: i32) -> Self {
        Self::at(middle - width / 2, width)
    }

    pub(super) fn width(self) -> i32 {
        self.right - self.left
    }

    pub(super) fn middle(self) -> i32 {
        self.left.midpoint(self.right)
    }

    pub(super) fn grown(self, by: i32) -> Self {
        Self { left: self.left - by, right: self.right + by }
    }

    pub(super) fn meets(self, other: Self) -> bool {
        self.left < other.right && other.left < self.right
    }

    /// Moved as little as possible to lie between 0 and `right`, with its outline.
    pub(super) fn inside(self, right: i32) -> Self {
        Self::at(self.left.min(right - 1 - self.width()).max(1), self.width())
    }

    /// The first place of this width within the extent that meets no obstacle.
    pub(super) fn free_place(self, width: i32, obstacles: &[Self]) -> Option<Self> {
        let mut places = (self.left..=self.right - width).map(|left| Self::at(left, width));
        places.find(|place| !obstacles.iter().any(|obstacle| obstacle.meets(*place)))
    }
}

/// Rows in which no two extents meet.
#[derive(Default)]
pub(super) struct Rows {
    taken: Vec<(i32, Extent)>,
}

impl Rows {
    /// Takes the first row that has room, counted from 0.
    pub(super) fn take(&mut self, extent: Extent) -> i32 {
        let row = (0..self.count()).find(|row| self.is_free(*row, extent)).unwrap_or(self.count());
        self.taken.push((row, extent));
        row
    }

    pub(super) fn is_free(&self, row: i32, extent: Extent) -> bool {
        !self.taken.iter().any(|(other_row, other)| *other_row == row && other.meets(extent))
    }

    pub(super) fn count(&self) -> i32 {
        self.taken.iter().map(|(row, _)| row + 1).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_moments_get_their_room_and_the_order_stays() {
        let rooms = [Room { at_ns: 10, until_ns: 11, width: 80 }, Room::moment(12)];
        let scale = Scale::new(&(5..=Nanos::MAX - 1), &rooms, 800);
        assert!(scale.x(11) - scale.x(10) >= 80);
        let xs = [0, 5, 10, 11, 12, Nanos::MAX / 2, Nanos::MAX - 1, Nanos::MAX].map(|t| scale.x(t));
        assert!(xs.is_sorted_by(|a, b| a < b), "{xs:?}");
        assert_eq!(scale.right, 800);
    }

    #[test]
    fn the_scale_grows_when_the_rooms_need_it() {
        let scale = Scale::new(&(0..=1), &[Room { at_ns: 0, until_ns: 1, width: 2000 }], 800);
        assert_eq!(scale.right, 2000 + 2 * OVERHANG);
    }
}

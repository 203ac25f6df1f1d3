//! The elastic scale of time.
//!
//! Calls follow each other within a millisecond, and then nothing happens for a second. So each gap
//! between two moments gets a width by the root of its length, and more where a label needs it.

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

//! Keeps things apart that would overlap.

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

    /// The first place of this width inside that meets no obstacle.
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

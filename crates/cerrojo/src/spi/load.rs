//! The one rule by which holders share a name.

use crate::{Error, ErrorKind, HolderInfo, LockName, Share, WaiterInfo};

/// The shares of the holders of a name, and of the waiters before a request. Add them in the order of the queue.
///
/// ```
/// use cerrojo::{Share, spi::{Admission, Load}};
///
/// let readers: Load = [Share::Shared, Share::Shared].into_iter().collect();
/// assert_eq!(readers.admits(Share::Shared), Admission::Enter);
/// assert_eq!(readers.with(Share::Exclusive).admits(Share::Shared), Admission::Wait);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    readers: u32,
    permits: u32,
    /// The N of the first request for permits.
    total: Option<u32>,
    /// Whether it has an exclusive share, or permits of another N that are about to be refused.
    is_full: bool,
}

/// What becomes of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Those before it leave enough.
    Enter,
    /// They do not, yet.
    Wait,
    /// The name has this number of permits, and the request names another. Answer with [`other_total`].
    OtherTotal(u32),
}

impl Load {
    /// The load with one more share at its end.
    #[must_use]
    pub fn with(mut self, share: Share) -> Self {
        match share {
            Share::Exclusive => self.is_full = true,
            Share::Shared => self.readers = self.readers.saturating_add(1),
            Share::Permits(permits) => {
                self.permits = self.permits.saturating_add(permits.taken());
                self.is_full |= *self.total.get_or_insert(permits.total()) != permits.total();
            }
        }
        self
    }

    /// Whether a request for `share` may enter behind this load. Once it may, it may also after any of the others has left.
    #[must_use]
    pub fn admits(self, share: Share) -> Admission {
        let fits = match (share, self.total) {
            (Share::Permits(asked), Some(total)) if asked.total() != total => {
                return Admission::OtherTotal(total);
            }
            (Share::Permits(asked), _) => {
                self.readers == 0 && self.permits <= asked.total() - asked.taken()
            }
            (Share::Shared, _) => self.permits == 0 && self.readers < Share::HOLDERS_MAX,
            (Share::Exclusive, _) => self.permits == 0 && self.readers == 0,
        };
        if fits && !self.is_full { Admission::Enter } else { Admission::Wait }
    }
}

impl FromIterator<Share> for Load {
    fn from_iter<I: IntoIterator<Item = Share>>(shares: I) -> Self {
        shares.into_iter().fold(Self::default(), Self::with)
    }
}

/// The first of `waiters` behind which a request for `share` has to wait. `None`: the holders keep it out, or nobody does.
#[must_use]
pub fn blocking_waiter<'a>(
    holders: &[HolderInfo],
    waiters: &'a [WaiterInfo],
    share: Share,
) -> Option<&'a WaiterInfo> {
    let mut load: Load = holders.iter().map(|holder| holder.share).collect();
    if load.admits(share) != Admission::Enter {
        return None;
    }
    waiters.iter().find(|waiter| {
        load = load.with(waiter.share);
        load.admits(share) != Admission::Enter
    })
}

/// The error for a request whose number of permits differs from the `total` that the name has.
#[must_use]
pub fn other_total(name: &LockName, asked: Share, total: u32) -> Error {
    let asked = match asked {
        Share::Permits(permits) => permits.total(),
        _ => 0,
    };
    let message = format!(
        "`{name}` is in use with {total} permits, but this request says {asked}: \
         use the same number everywhere, or wait until the name is free"
    );
    Error::new(ErrorKind::Invalid, message).with_other_total(total)
}

/// The error for downgrading a hold of permits.
#[must_use]
pub fn no_downgrade(name: &LockName) -> Error {
    let message = format!("this hold has permits of `{name}`: only an exclusive one can downgrade");
    Error::new(ErrorKind::Invalid, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admission(before: &str, asked: &str) -> Admission {
        let load: Load = before.split_whitespace().map(|share| share.parse().unwrap()).collect();
        load.admits(asked.parse().unwrap())
    }

    #[test]
    fn a_request_enters_when_those_before_it_leave_enough() {
        use Admission::{Enter, OtherTotal, Wait};
        for (before, asked, expected) in [
            ("", "exclusive", Enter),
            ("", "shared", Enter),
            ("", "4/4", Enter),
            ("exclusive", "exclusive", Wait),
            ("exclusive", "shared", Wait),
            ("exclusive", "1/4", Wait),
            ("shared shared", "shared", Enter),
            ("shared", "exclusive", Wait),
            ("shared exclusive", "shared", Wait),
            ("shared", "1/4", Wait),
            ("1/4", "shared", Wait),
            ("1/4", "exclusive", Wait),
            ("1/4 2/4", "1/4", Enter),
            ("1/4 2/4", "2/4", Wait),
            ("3/4 2/4", "1/4", Wait),
            ("1/4", "1/5", OtherTotal(4)),
            ("exclusive 1/4", "1/5", OtherTotal(4)),
            ("1/4 1/5", "1/4", Wait),
        ] {
            assert_eq!(admission(before, asked), expected, "{asked} behind {before}");
        }
    }

    #[test]
    fn readers_have_a_bound() {
        let readers: Load = (1..Share::HOLDERS_MAX).map(|_| Share::Shared).collect();
        assert_eq!(readers.admits(Share::Shared), Admission::Enter);
        assert_eq!(readers.with(Share::Shared).admits(Share::Shared), Admission::Wait);
    }
}

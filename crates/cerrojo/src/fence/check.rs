//! What all fences share: the check of a token, the check of its lock name, and `under`, which presents both.

#[cfg(test)]
mod model;

use std::fmt;

use super::{PresentedGrant, PresentedToken, Stale};
use crate::LockName;

/// The check at one resource: remembers the greatest token that it has admitted, and the greatest that may have written.
///
/// The state must be as durable as the resource, and be changed in one atomic step with the access it admits.
/// Tokens of different stores, or of different lock names, need fences of their own.
///
/// ```
/// # use cerrojo::fence::{Fence, PresentedToken};
/// let mut fence = Fence::default();
/// fence.admit(PresentedToken::try_from(34)?)?;
/// assert!(fence.admit(PresentedToken::try_from(33)?).is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fence {
    highest: u64,
    /// Never above `highest`.
    written: u64,
}

impl Fence {
    /// Restores a fence from a stored value of [`Fence::highest`]; 0 means no token yet.
    ///
    /// That token counts as a writer's. Where there are readers, add [`Fence::with_written`].
    #[must_use]
    pub fn resume(highest: u64) -> Self {
        Self { highest, written: highest }
    }

    /// Restores the stored value of [`Fence::written`] too: `Fence::resume(highest).with_written(written)`.
    ///
    /// Without this value the fence is safe, but readers refuse each other.
    #[must_use]
    pub fn with_written(self, written: u64) -> Self {
        Self { highest: self.highest.max(written), written }
    }

    /// The greatest token admitted, 0 for none. Store this value.
    #[must_use]
    pub fn highest(&self) -> u64 {
        self.highest
    }

    /// The greatest token that [`Fence::admit`] has admitted, 0 for none. Where there are readers, store this value too.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Admits a token that is not smaller than the greatest seen, and remembers it as a writer's.
    ///
    /// Call it at the first access under an exclusive grant, even a read. It compares numbers only, so refuse a reader's write
    /// yourself with [`PresentedToken::for_write`]: `fence.admit(PresentedToken::from(guard).for_write()?)?`.
    ///
    /// # Errors
    ///
    /// [`Stale`]: do nothing for this holder.
    pub fn admit(&mut self, token: impl Into<PresentedToken>) -> Result<(), Stale> {
        let presented = token.into().get();
        if presented < self.highest {
            return Err(Stale { presented, highest: self.highest });
        }
        *self = Self::resume(presented);
        Ok(())
    }

    /// Admits a token for a read unless a greater one has written, and remembers it: no smaller token writes afterwards.
    ///
    /// Call it at every read under a shared grant.
    ///
    /// ```
    /// # use cerrojo::fence::{Fence, PresentedToken};
    /// let mut fence = Fence::default();
    /// fence.admit_read(PresentedToken::try_from(35)?)?;
    /// fence.admit_read(PresentedToken::try_from(34)?)?;
    /// assert!(fence.admit(PresentedToken::try_from(33)?).is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Stale`], with the writer's token: do nothing for this holder.
    pub fn admit_read(&mut self, token: impl Into<PresentedToken>) -> Result<(), Stale> {
        let presented = token.into().get();
        if presented < self.written {
            return Err(Stale { presented, highest: self.written });
        }
        self.highest = self.highest.max(presented);
        Ok(())
    }
}

/// The fence is bound to a lock name, and the token came with another name or with none. Nothing was changed.
///
/// [`Under::of_lock`] presents a name.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct OtherLock {
    /// The name that the fence is bound to.
    pub expected: LockName,
    /// The name that came with the token.
    pub presented: Option<LockName>,
}

impl fmt::Display for OtherLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the fence accepts only tokens of the lock {:?}, ", self.expected.as_str())?;
        match &self.presented {
            Some(name) => write!(
                f,
                "but this token is of {:?}: take that lock, or stop all holders and lower the fence",
                name.as_str()
            ),
            None => f.write_str(
                "but this token names no lock: present its name too (`--lock`, the header \
                 Fencing-Lock, or `of_lock` in Rust)",
            ),
        }
    }
}

/// The name that a fence is bound to once it has admitted the token. The first writer that presents a name binds it.
pub(super) fn bound_after(
    bound: Option<&LockName>,
    presented: Option<&LockName>,
    token: PresentedToken,
) -> Result<Option<LockName>, OtherLock> {
    match bound {
        Some(expected) if presented != bound => {
            Err(OtherLock { expected: expected.clone(), presented: presented.cloned() })
        }
        None if token.is_reader() => Ok(None),
        _ => Ok(presented.cloned()),
    }
}

/// The fence `F` with the grant that each access presents to it.
///
/// The grant is a copy: after a downgrade, call `under` again.
///
/// Where the fence has a method of the same name, the errors and the cancel safety are those of that method.
#[must_use = "nothing is checked until the first access"]
#[derive(Debug)]
pub struct Under<'a, F> {
    pub(super) fence: &'a F,
    pub(super) grant: PresentedGrant,
    pub(super) lock: Option<&'a LockName>,
}

impl<'a, F> Under<'a, F> {
    /// Presents the name of the grant's lock too: `fence.under(&guard).of_lock(guard.name())`. Does no I/O.
    ///
    /// The first writer that presents a name binds the fence to it. From then on a token with another name, or with none, is
    /// refused with [`OtherLock`], until the fence is lowered.
    pub fn of_lock(self, name: &'a LockName) -> Self {
        Self { lock: Some(name), ..self }
    }
}

impl<F> Copy for Under<'_, F> {}

impl<F> Clone for Under<'_, F> {
    fn clone(&self) -> Self {
        *self
    }
}

/// Gives a fence its method `under`.
macro_rules! takes_a_grant {
    ($fence:ty) => {
        impl $fence {
            /// Access under a grant: `&guard`, `(token, store_id)`, or a [`PresentedGrant`](crate::fence::PresentedGrant). Does no I/O.
            pub fn under(
                &self,
                grant: impl Into<$crate::fence::PresentedGrant>,
            ) -> Under<'_, Self> {
                Under { fence: self, grant: grant.into(), lock: None }
            }
        }
    };
}

pub(super) use takes_a_grant;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FencingToken;

    fn token(number: u64) -> PresentedToken {
        number.try_into().unwrap()
    }

    #[test]
    fn a_smaller_token_is_refused_and_changes_nothing() {
        let mut fence = Fence::default();
        for number in [1, 1, 5, 5, FencingToken::MAX] {
            fence.admit(token(number)).unwrap();
        }
        let stale = Stale { presented: 5, highest: FencingToken::MAX };
        assert_eq!(fence.admit(token(5)), Err(stale));
        assert_eq!(fence.highest(), FencingToken::MAX);
    }

    // Proves: fence
    #[test]
    fn a_read_raises_the_fence() {
        let (mut fence, mut value) = (Fence::default(), 10);
        let mut access = |number| fence.admit(token(number));
        access(33).unwrap();
        let read_by_33 = value;
        access(34).unwrap();
        let read_by_34 = value;
        assert!(access(33).is_err(), "the late write of 33, from {read_by_33}, is refused");
        access(34).unwrap();
        value = read_by_34 + 1;
        assert_eq!(value, 11);
    }

    #[test]
    fn a_fence_resumes_where_it_stood() {
        assert!(Fence::resume(7).admit(token(6)).is_err());
        assert!(Fence::resume(7).admit(token(7)).is_ok());
        assert!(Fence::resume(7).admit_read(token(6)).is_err());
        let mut read = Fence::resume(7).with_written(5);
        assert_eq!(read.admit_read(token(4)), Err(Stale { presented: 4, highest: 5 }));
        assert_eq!(read.admit(token(6)), Err(Stale { presented: 6, highest: 7 }));
        assert!(read.admit_read(token(5)).is_ok());
        assert_eq!(Fence::resume(5).with_written(7), Fence::resume(7));
    }
}

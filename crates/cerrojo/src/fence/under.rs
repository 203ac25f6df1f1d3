//! One way to present a grant to every fence: `fence.under(&guard)`.

use super::PresentedGrant;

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
                Under { fence: self, grant: grant.into() }
            }
        }
    };
}

pub(super) use takes_a_grant;

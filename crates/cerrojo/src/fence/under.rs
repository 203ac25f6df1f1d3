//! One way to present a grant to every fence: `fence.under(&guard)`.

#[cfg(feature = "postgres")]
use super::postgres::{FenceTable, TableError};
use super::{
    FileError, PresentedGrant,
    file::FencedFile,
    log::{FencedLog, Records},
    state::{State, StateFile},
};

/// The fence `F` with the grant that each access presents to it.
///
/// The grant is a copy: after a downgrade, call `under` again.
///
/// Each method has the errors and the cancel safety of the fence's method of the same name.
#[must_use = "nothing is checked until the first access"]
#[derive(Debug)]
pub struct Under<'a, F> {
    fence: &'a F,
    grant: PresentedGrant,
}

impl<F> Copy for Under<'_, F> {}

impl<F> Clone for Under<'_, F> {
    fn clone(&self) -> Self {
        *self
    }
}

macro_rules! takes_a_grant {
    ($($fence:ty),*) => {$(
        impl $fence {
            /// Access under a grant: `&guard`, `(token, store_id)`, or a [`PresentedGrant`]. Does no I/O.
            pub fn under(&self, grant: impl Into<PresentedGrant>) -> Under<'_, Self> {
                Under { fence: self, grant: grant.into() }
            }
        }
    )*};
}

takes_a_grant!(FencedFile, FencedLog, StateFile);
#[cfg(feature = "postgres")]
takes_a_grant!(FenceTable);

impl Under<'_, FencedFile> {
    /// See [`FencedFile::read`].
    pub async fn read(self) -> Result<Option<Vec<u8>>, FileError> {
        self.fence.read(self.grant.token, self.grant.store).await
    }

    /// See [`FencedFile::update`].
    pub async fn update<B: Into<Vec<u8>>>(
        self,
        change: impl FnOnce(Option<&[u8]>) -> B + Send + 'static,
    ) -> Result<(), FileError> {
        self.fence.update(self.grant.token, self.grant.store, change).await
    }
}

impl Under<'_, FencedLog> {
    /// See [`FencedLog::read`].
    pub async fn read(self) -> Result<Records, FileError> {
        self.fence.read(self.grant.token, self.grant.store).await
    }

    /// See [`FencedLog::append`].
    pub async fn append(self, bytes: impl Into<Vec<u8>>) -> Result<(), FileError> {
        self.fence.append(self.grant.token, self.grant.store, bytes).await
    }
}

impl Under<'_, StateFile> {
    /// See [`StateFile::admit`].
    pub async fn admit(self) -> Result<State, FileError> {
        self.fence.admit(self.grant.token, self.grant.store).await
    }

    /// See [`StateFile::admit_read`].
    pub async fn admit_read(self) -> Result<State, FileError> {
        self.fence.admit_read(self.grant.token, self.grant.store).await
    }
}

#[cfg(feature = "postgres")]
impl Under<'_, FenceTable> {
    /// See [`FenceTable::admit`].
    pub async fn admit(
        self,
        transaction: &tokio_postgres::Transaction<'_>,
        resource: &str,
    ) -> Result<(), TableError> {
        self.fence.admit(transaction, self.grant.store, resource, self.grant.token).await
    }

    /// See [`FenceTable::admit_read`].
    pub async fn admit_read(
        self,
        transaction: &tokio_postgres::Transaction<'_>,
        resource: &str,
    ) -> Result<(), TableError> {
        self.fence.admit_read(transaction, self.grant.store, resource, self.grant.token).await
    }
}

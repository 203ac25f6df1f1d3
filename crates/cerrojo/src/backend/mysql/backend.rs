//! The store in MySQL, as the keeper sees it.

use std::fmt;

use super::table::Table;
use crate::{
    StoreId,
    cas::{Engine, EngineLease, forward::forward_to_engine},
};

/// Fenced locks in a table of MySQL or MariaDB. Clones share their connections: at most 8 on each runtime, unless the URL says otherwise.
#[derive(Clone)]
pub struct MySql(pub(super) Engine<Table>);

/// A lease in [`MySql`].
#[derive(Debug)]
pub struct MySqlLease(EngineLease<Table>);

forward_to_engine!(MySql, MySqlLease);

impl MySql {
    /// The id that the store got when its table was made.
    #[must_use]
    pub fn store_id(&self) -> StoreId {
        self.0.store_id()
    }
}

impl fmt::Debug for MySql {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MySql").field(&self.0.url()).finish()
    }
}

//! What a fence gives the suite.

use std::error::Error;

use cerrojo::FencedGuard;

/// Why a case, or a step of a harness, has failed.
pub type Failure = Box<dyn Error + Send + Sync>;

/// One fence on one kind of storage.
pub trait Harness: Clone + Send + Sync + 'static {
    /// The storage, as the test's process has it.
    type Storage: Storage;
    /// A connection to the storage, in a client's process.
    type Client: Client;

    /// The prefix of the tests' names. Each harness of a program needs its own.
    fn name(&self) -> String;

    /// What this fence can do. Cases that need another capability are left out.
    fn capabilities(&self) -> &[Capability];

    /// A storage that nobody else uses, and whose fence has admitted no token. It may block.
    ///
    /// # Errors
    ///
    /// When it cannot be made: the test fails.
    fn fresh(&self) -> Result<Self::Storage, Failure>;

    /// Connects to the storage with this [address](Storage::address). After an unknown outcome, it is called again.
    ///
    /// # Errors
    ///
    /// When the storage cannot be reached now.
    fn open(&self, address: &str) -> impl Future<Output = Result<Self::Client, Failure>>;
}

/// An ability that only some fences have, and that some cases need.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    /// The fence compares the tokens of any store, and has a state for that: [`Storage::lose_state`] works.
    /// Without this, it asks the lock's own store who holds the lock.
    Tokens,
    /// The state is bytes that can be cut off: [`Storage::cut_state_short`] works.
    StateAsBytes,
}

/// One value behind a fence. Its methods may block, and all of it is removed when it is dropped.
///
/// An error of any method fails the test.
pub trait Storage {
    /// The text by which [`Harness::open`] finds it.
    fn address(&self) -> String;

    /// The URL of the store in which the lock must be. By default the suite brings a store.
    fn lock_url(&self) -> Option<String> {
        None
    }

    /// Crashes the storage, as hard as it promises to survive, and starts it at the same address.
    fn restart(&mut self) -> Result<(), Failure>;

    /// Removes the fence's state, and leaves the value.
    fn lose_state(&mut self) -> Result<(), Failure> {
        Err("this storage cannot lose the fence's state".into())
    }

    /// Keeps only the first half of the fence's state.
    fn cut_state_short(&mut self) -> Result<(), Failure> {
        Err("this storage cannot cut the fence's state short".into())
    }
}

/// Accesses the value under a guard, which may be a reader's, and may have lost its lock long ago.
///
/// The client must not look at the guard's state: the fence is under test.
pub trait Client {
    /// The value. No case reads before the first write.
    fn read(&mut self, guard: &FencedGuard) -> impl Future<Output = Result<String, Rejection>>;

    /// Replaces the value, which is one line of ASCII.
    ///
    /// Call `checked` once, as late as the client can still be stopped before the write takes effect: after the fence's check if
    /// that is a step of its own, and otherwise before the request is sent. The suite may freeze the process in it.
    fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> impl Future<Output = Result<(), Rejection>>;
}

/// Why an access has no result.
#[derive(Debug)]
pub enum Rejection {
    /// The fence has refused the grant, and nothing was done: it is stale, of another store, or a reader's.
    Refused,
    /// Any other error. The access may or may not take effect.
    Unknown(Failure),
}

impl<E: Into<Failure>> From<E> for Rejection {
    fn from(error: E) -> Self {
        Self::Unknown(error.into())
    }
}

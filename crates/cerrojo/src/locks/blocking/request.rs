//! The calls by which a blocking locker acquires, and their settings.

use std::ops::ControlFlow;

use super::{
    guard::{Guard, Guards},
    locker::Locker,
};
use crate::{
    AfterTerm, IntoLockName, LockGuard, LockName, Result, Wait,
    locks::{
        acquiring::Arguments,
        leaders::{campaign, stand_back},
        request::setters,
        self_wait::{Caller, as_work_of},
        sets::{NameList, grant_all, grant_any, name_setters},
    },
};

impl<G: LockGuard> Locker<G> {
    /// Waits until `name` is granted, with a TTL of 30 s. See [`crate::FencedLocker::acquire`], also for errors.
    pub fn acquire(&self, name: impl IntoLockName) -> Result<Guard<G>> {
        self.request(name).acquire()
    }

    /// See [`crate::FencedLocker::try_acquire`], also for errors.
    pub fn try_acquire(&self, name: impl IntoLockName) -> Result<Guard<G>> {
        self.request(name).wait(Wait::No).acquire()
    }

    /// See [`crate::Locker::with`], also for errors. A loss cannot stop the work: it should [check](Guard::check) between its steps.
    pub fn with<T>(&self, name: impl IntoLockName, work: impl FnOnce(&Guard<G>) -> T) -> Result<T> {
        self.request(name).with(work)
    }

    /// An acquisition with settings: `locks.request(name).ttl(ttl).wait(wait).acquire()`.
    pub fn request(&self, name: impl IntoLockName) -> LockRequest<'_, G> {
        LockRequest { locker: self, name: name.into_lock_name(), arguments: of_this_thread() }
    }

    /// See [`crate::Locker::acquire_all`], also for errors.
    pub fn acquire_all(&self, names: impl IntoIterator<Item: IntoLockName>) -> Result<Guards<G>> {
        self.request_all(names).acquire()
    }

    /// An acquisition of several names with settings.
    pub fn request_all(&self, names: impl IntoIterator<Item: IntoLockName>) -> AcquireAll<'_, G> {
        AcquireAll { locker: self, names: NameList::ordered(names), arguments: of_this_thread() }
    }

    /// See [`crate::Locker::acquire_any`], also for errors.
    pub fn acquire_any(&self, names: impl IntoIterator<Item: IntoLockName>) -> Result<Guard<G>> {
        self.request_any(names).acquire()
    }

    /// An acquisition of one of several names with settings.
    pub fn request_any(&self, names: impl IntoIterator<Item: IntoLockName>) -> AcquireAny<'_, G> {
        AcquireAny { locker: self, names: NameList::of(names), arguments: of_this_thread() }
    }

    /// See [`crate::Locker::lead`], also for errors. A loss cannot stop the work: it should [check](Guard::check) between its
    /// steps, and return.
    pub fn lead<A: AfterTerm>(
        &self,
        name: impl IntoLockName,
        candidate: impl Into<String>,
        work: impl FnMut(&Guard<G>) -> A,
    ) -> Result<A::Output> {
        self.request(name).lead(candidate, work)
    }
}

pub(super) fn of_this_thread() -> Arguments {
    Arguments { caller: Some(Box::new(Caller::this_thread())), ..Arguments::default() }
}

/// An acquisition that has not started yet.
#[must_use = "nothing is acquired until `acquire` or `with` is called"]
#[derive(Debug)]
pub struct LockRequest<'a, G> {
    locker: &'a Locker<G>,
    name: Result<LockName>,
    pub(super) arguments: Arguments,
}

impl<G: LockGuard> LockRequest<'_, G> {
    setters!();

    /// [`Locker::acquire`] with these settings.
    pub fn acquire(self) -> Result<Guard<G>> {
        let (locker, name, arguments) = (self.locker.locker.clone(), self.name, self.arguments);
        let grant = async move { locker.core().acquire(name, arguments).await };
        self.locker.hold(grant)
    }

    /// [`Locker::with`] with these settings.
    pub fn with<T>(self, work: impl FnOnce(&Guard<G>) -> T) -> Result<T> {
        let guard = self.acquire()?;
        let output = guard.run_here(|| work(&guard))?;
        guard.release_after(output)
    }

    /// [`Locker::lead`] with these settings.
    pub fn lead<A: AfterTerm>(
        self,
        candidate: impl Into<String>,
        mut work: impl FnMut(&Guard<G>) -> A,
    ) -> Result<A::Output> {
        let name = self.name?;
        let arguments = Arguments { label: Some(candidate.into()), ..self.arguments };
        let mut has_led = false;
        loop {
            let (locker, name, arguments) =
                (self.locker.locker.clone(), name.clone(), arguments.clone());
            let stands_back = std::mem::replace(&mut has_led, true);
            let elected = async move {
                if stands_back {
                    stand_back(locker.core(), &arguments).await;
                }
                campaign(locker.core(), &name, &arguments).await
            };
            let term = self.locker.hold(elected)?;
            let after = as_work_of(&[term.lost_signal()], || work(&term));
            if let ControlFlow::Break(output) = after.into_control_flow() {
                return Ok(output);
            }
        }
    }
}

/// An acquisition of several names that has not started yet. Each setting applies to all names.
#[must_use = "nothing is acquired until `acquire` is called"]
#[derive(Debug)]
pub struct AcquireAll<'a, G> {
    locker: &'a Locker<G>,
    names: Result<NameList>,
    arguments: Arguments,
}

impl<G: LockGuard> AcquireAll<'_, G> {
    setters!();
    name_setters!();

    /// [`Locker::acquire_all`] with these settings.
    pub fn acquire(self) -> Result<Guards<G>> {
        let (locker, names, arguments) = (self.locker.locker.clone(), self.names?, self.arguments);
        let grant = async move { grant_all(locker.core(), &names, arguments).await };
        let holds = self.locker.thread.call(grant)?;
        Ok(Guards::new(
            crate::Guards::new(holds.into_iter().map(self.locker.guard).collect()),
            &self.locker.thread,
        ))
    }
}

/// An acquisition of one of several names that has not started yet. Each setting applies to all names.
#[must_use = "nothing is acquired until `acquire` is called"]
#[derive(Debug)]
pub struct AcquireAny<'a, G> {
    locker: &'a Locker<G>,
    names: Result<NameList>,
    arguments: Arguments,
}

impl<G: LockGuard> AcquireAny<'_, G> {
    setters!();
    name_setters!();

    /// [`Locker::acquire_any`] with these settings.
    pub fn acquire(self) -> Result<Guard<G>> {
        let (locker, names, arguments) = (self.locker.locker.clone(), self.names?, self.arguments);
        let grant = async move { grant_any(locker.core(), &names, arguments).await };
        self.locker.hold(grant)
    }
}

//! The facts of a lease that scripts and commands are given.

use cerrojo::{AnyLocker, Error, ErrorKind, Instant, LockName, OwnerId, Result, Ttl};

/// A lease, as a script or a command sees it.
#[derive(Clone)]
pub(crate) struct Grant {
    pub(crate) name: LockName,
    pub(crate) owner: OwnerId,
    pub(crate) token: Option<String>,
    pub(crate) store_id: Option<String>,
    pub(crate) ttl: Ttl,
    pub(crate) valid_until: Option<Instant>,
}

impl Grant {
    /// Renews what `owner` holds. Whoever keeps it goes on keeping it.
    pub(crate) async fn renew(
        store: &AnyLocker,
        name: &LockName,
        owner: OwnerId,
        ttl: Ttl,
    ) -> Result<Self> {
        let (valid_until, ttl, proof) = match store {
            AnyLocker::Fenced(locker) => {
                let renewed = locker.renew(name, owner, ttl).await?;
                let proof = (renewed.token().to_string(), renewed.store_id().to_string());
                (renewed.valid_until(), renewed.ttl(), Some(proof))
            }
            AnyLocker::Approximate(locker) => {
                let renewed = locker.renew(name, owner, ttl).await?;
                (renewed.valid_until(), renewed.ttl(), None)
            }
            _ => return Err(unknown_kind()),
        };
        let (token, store_id) = proof.unzip();
        Ok(Self { name: name.clone(), owner, token, store_id, ttl, valid_until: Some(valid_until) })
    }

    pub(crate) fn name(&self) -> &LockName {
        &self.name
    }

    pub(crate) fn owner(&self) -> OwnerId {
        self.owner
    }

    pub(crate) fn ttl(&self) -> Ttl {
        self.ttl
    }

    pub(crate) fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    pub(crate) fn store_id(&self) -> Option<&str> {
        self.store_id.as_deref()
    }
}

pub(crate) fn unknown_kind() -> Error {
    Error::new(ErrorKind::Invalid, "this kind of store is not known here")
}

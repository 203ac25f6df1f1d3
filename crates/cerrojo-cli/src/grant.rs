//! The JSON object that `acquire` and `renew` print: the only output with a whole owner id.

use cerrojo::{
    AnyGuard, AnyRenewed, Delegated, FencingToken, Instant, LockName, OwnerId, Share, StoreId, Ttl,
};
use serde_json::{Value, json};

use crate::output::millis;

/// All that a script needs to continue with a lease.
pub(crate) struct Grant {
    pub(crate) name: LockName,
    pub(crate) owner: OwnerId,
    pub(crate) ttl: Ttl,
    share: Share,
    token: Option<u64>,
    store_id: Option<StoreId>,
    valid_until: Option<Instant>,
}

impl Grant {
    pub(crate) fn acquired(guard: &AnyGuard) -> Self {
        Self {
            name: guard.name().clone(),
            owner: guard.owner(),
            ttl: guard.ttl(),
            share: guard.share(),
            token: guard.token().map(FencingToken::get),
            store_id: guard.store_id(),
            valid_until: guard.valid_until(),
        }
    }

    pub(crate) fn delegated(name: &LockName, lease: &Delegated) -> Self {
        Self {
            name: name.clone(),
            owner: lease.owner(),
            ttl: lease.ttl(),
            share: lease.share(),
            token: lease.token(),
            store_id: lease.store_id(),
            valid_until: Some(lease.valid_until()),
        }
    }

    pub(crate) fn renewed(name: &LockName, owner: OwnerId, renewed: &AnyRenewed) -> Self {
        Self {
            name: name.clone(),
            owner,
            ttl: renewed.ttl(),
            share: renewed.share(),
            token: renewed.token().map(FencingToken::get),
            store_id: renewed.store_id(),
            valid_until: Some(renewed.valid_until()),
        }
    }

    pub(crate) fn json(&self) -> Value {
        json!({
            "name": self.name.as_str(),
            "owner": self.owner.to_hex(),
            "share": self.share.to_string(),
            "token": self.token.map(|token| token.to_string()),
            "store_id": self.store_id.map(|id| id.to_string()),
            "valid_for_ms": millis(self.valid_until.map(Instant::remaining).unwrap_or_default()),
            "ttl_ms": millis(self.ttl.get()),
        })
    }
}

//! The operator's requests: `break` and `prune`.

use std::collections::HashSet;

use cerrojo::{Break, ErrorKind, HolderInfo, LockName, OwnerId};

use super::{caller::Caller, inspect::unread, json::Json};
use crate::{
    access::Right,
    events::{Change, Expectation},
    protocol::{
        Kind, Problem,
        answers::{Broken, Pruned},
        requests::{BreakRequest, NoFields},
        values,
    },
};

/// Take a lock from its holders, or from some of them; or remove a waiter
///
/// They can no longer renew. A holder's share is free when it releases or its validity ends.
#[cfg_attr(test, utoipa::path(post, path = "/v1/break", request_body = BreakRequest,
    responses((status = 200, description = "The lock is broken, or was free.", body = Broken))))]
pub(super) async fn break_lock(
    caller: Caller,
    Json(fields): Json<BreakRequest>,
) -> Result<Json<Broken>, Problem> {
    let name = caller.lock(Right::Break, &fields.name)?;
    if let Some(waiter) = fields.waiter {
        if fields.holder.is_some() || fields.holders.is_some() || fields.now.is_some() {
            return Err(Problem::new(
                Kind::Invalid,
                "give `waiter` without `holder`, `holders` and `now`",
            ));
        }
        let work = async move |caller: Caller| {
            let waiter = caller.state.store.locker().break_waiter(&name, &waiter).await?;
            let waiter =
                waiter.inspect(|it| caller.report.set_waiter(it.id.clone())).map(Into::into);
            Ok(Json(Broken {
                name: fields.name,
                free: "now",
                holder: None,
                holders: Vec::new(),
                waiter,
            }))
        };
        return caller.finish(work).await;
    }
    let when = if fields.now == Some(true) { Break::Now } else { Break::AtExpiry };
    let meant = values::holders(fields.holder, fields.holders)?;
    let work = async move |caller: Caller| {
        let broken = Breaking { caller: &caller, name: &name, when }.run(meant).await?;
        let free = if when == Break::Now || broken.is_empty() { "now" } else { "at_expiry" };
        let (holder, holders) = (broken.first().map(Into::into), broken.iter().map(Into::into));
        Ok(Json(Broken {
            name: fields.name,
            free,
            holder,
            holders: holders.collect(),
            waiter: None,
        }))
    };
    caller.finish(work).await
}

struct Breaking<'a> {
    caller: &'a Caller,
    name: &'a LockName,
    when: Break,
}

impl Breaking<'_> {
    /// `meant`: the only holders that may be broken. Returns those that were.
    async fn run(&self, meant: Option<Vec<String>>) -> Result<Vec<HolderInfo>, Problem> {
        self.caller.report.set_break(self.when == Break::Now);
        match meant {
            Some(meant) => self.named(meant).await,
            None => self.all().await,
        }
    }

    async fn named(&self, meant: Vec<String>) -> Result<Vec<HolderInfo>, Problem> {
        let (locker, mut broken) = (self.caller.state.store.locker(), Vec::new());
        for owner in meant {
            let expectation = self.expect(&owner);
            match locker.break_holder(self.name, &owner, self.when).await {
                Ok(holder) => broken.extend(self.record(holder.map(|it| (expectation, it)))),
                // `unavailable` would say that nothing was done.
                Err(error) if error.kind() == ErrorKind::Unavailable && !broken.is_empty() => {
                    let detail = format!("only some of the holders were broken: {error}");
                    return Err(Problem::new(Kind::Indeterminate, detail));
                }
                Err(error) => return Err(error.into()),
            }
        }
        if broken.is_empty() { self.nobody().await } else { Ok(broken) }
    }

    /// The store names only the earliest holder that it has broken. The others are those that were seen behind it.
    async fn all(&self) -> Result<Vec<HolderInfo>, Problem> {
        let locker = self.caller.state.store.locker();
        let seen = locker.holders(self.name).await.map_err(unread)?;
        if seen.is_empty() {
            return Ok(seen);
        }
        let seen: Vec<_> = seen.into_iter().map(|it| (self.expect(&it.owner), it)).collect();
        let Some(earliest) = locker.break_lock(self.name, self.when).await? else {
            return self.nobody().await;
        };
        let owner = earliest.owner.clone();
        let mut rest = seen.into_iter().skip_while(|(_, holder)| holder.owner != owner);
        let expectation = rest.next().map_or_else(|| self.expect(&owner), |seen| seen.0);
        Ok(self.record(std::iter::once((expectation, earliest)).chain(rest)))
    }

    fn expect(&self, owner: &str) -> Expectation<'_> {
        let change = if self.when == Break::Now { Change::BrokenAndFreed } else { Change::Broken };
        self.caller.state.events.expect(self.name, owner.to_owned(), change)
    }

    /// Reports the broken holders to the event listeners, the log and the table of grants.
    fn record<'a>(
        &self,
        broken: impl IntoIterator<Item = (Expectation<'a>, HolderInfo)>,
    ) -> Vec<HolderInfo> {
        let mut holders = Vec::new();
        for (expectation, mut holder) in broken {
            // Some stores report the state before the break, others the state after it.
            holder.broken = true;
            expectation.done(|| holder.clone());
            self.caller.report.add_broken(&holder);
            holders.push(holder);
        }
        let owners: HashSet<_> = holders.iter().map(|holder| &holder.owner).collect();
        let is_holder = |owner: OwnerId| owners.contains(&owner.short());
        match self.when {
            Break::Now => self.caller.state.grants.remove(self.name, is_holder),
            Break::AtExpiry => self.caller.state.grants.mark_broken(self.name, is_holder),
        }
        holders
    }

    /// The answer when nobody was broken. The holders that were meant have gone, and may have passed the lock on.
    async fn nobody(&self) -> Result<Vec<HolderInfo>, Problem> {
        let next = self.caller.state.store.locker().holder(self.name).await.map_err(unread)?;
        let Some(next) = &next else { return Ok(Vec::new()) };
        let shown = self.caller.client.may(Right::Look, self.name.as_str()).then(|| next.into());
        let detail = format!("`{}` has another holder now, and was not broken", self.name);
        Err(Problem::new(Kind::Contended, detail).with_holder(shown))
    }
}

/// Remove the records that the store no longer needs
#[cfg_attr(test, utoipa::path(post, path = "/v1/prune", request_body = NoFields,
    responses((status = 200, description = "How many were removed.", body = Pruned))))]
pub(super) async fn prune(caller: Caller, _: Json<NoFields>) -> Result<Json<Pruned>, Problem> {
    caller.client.check_all_names(Right::Break)?;
    let work = async |caller: Caller| Ok(caller.state.store.locker().prune().await?);
    Ok(Json(Pruned { pruned: caller.finish(work).await? }))
}

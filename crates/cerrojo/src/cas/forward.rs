//! Gives a store of this crate public types of its own, around the engine's.

/// Implements the backend's traits for `$backend(Engine)` and `$lease(EngineLease)`.
macro_rules! forward_to_engine {
    ($backend:ident, $lease:ident) => {
        const _: () = {
            use std::time::Duration;

            use $crate::{
                Activity, Break, FencedGrant, FencingToken, HolderInfo, Instant, JobInfo, LockName,
                OwnerId, Result, Share, Ttl, WaiterInfo,
                cas::forward::forward,
                spi::{Acquired, Backend, Inspect, JobChange, JobChanged, Lease, Request},
            };

            impl Backend for $backend {
                type Lease = $lease;

                async fn acquire(&self, request: &Request) -> Result<Acquired<$lease>> {
                    Ok(match self.0.acquire(request).await? {
                        Acquired::Granted(lease) => Acquired::Granted($lease(lease)),
                        Acquired::Refused(refusal) => Acquired::Refused(refusal),
                    })
                }

                async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<$lease> {
                    self.0.resume(name, owner, ttl).await.map($lease)
                }

                async fn anew(&self) -> Result<Option<Self>> {
                    Ok(self.0.anew().await?.map(Self))
                }

                forward! {
                    fn kind(&self) -> &'static str;
                    fn offers(&self, share: Share) -> Result<()>;
                    fn stand_back(&self, ttl: Ttl) -> Duration;
                }

                forward! {
                    async fn give_back(&self, name: &LockName, owner: OwnerId) -> Result<()>;
                    async fn release_version(&self, name: &LockName, owner: OwnerId, version: u64) -> Result<Option<u64>>;
                    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<()>;
                    async fn set_activity(&self, name: &LockName, owner: OwnerId, activity: Option<&Activity>) -> Result<()>;
                }
            }

            impl Inspect for $backend {
                forward! {
                    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>>;
                    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>>;
                    async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>>;
                    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>>;
                    async fn break_holder(&self, name: &LockName, holder: &str, when: Break) -> Result<Option<HolderInfo>>;
                    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>>;
                    async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>>;
                    async fn prune(&self) -> Result<u64>;
                    async fn job(&self, name: &LockName) -> Result<JobInfo>;
                    async fn job_names(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<LockName>>;
                    async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<Option<JobChanged>>;
                }
            }

            impl Lease for $lease {
                type Token = FencingToken;

                forward! {
                    fn owner(&self) -> OwnerId;
                    fn grant(&self) -> FencedGrant;
                    fn counted_from(&self) -> Instant;
                    fn ttl(&self) -> Ttl;
                    fn share(&self) -> Share;
                    fn version(&self) -> Option<u64>;
                    fn ends_by_itself(&self) -> bool;
                }

                forward! {
                    async fn renew(&mut self) -> Result<()>;
                    async fn release(&mut self) -> Result<()>;
                    async fn abandon(&mut self) -> Result<()>;
                    async fn is_unchanged(&mut self) -> Result<bool>;
                }
            }
        };
    };
}
pub(crate) use forward_to_engine;

/// Methods that call those of the field `0`.
macro_rules! forward {
    ($(fn $name:ident(&self $(, $arg:ident: $type:ty)*) -> $out:ty;)+) => {
        $(fn $name(&self $(, $arg: $type)*) -> $out {
            self.0.$name($($arg),*)
        })+
    };
    ($(async fn $name:ident(&self $(, $arg:ident: $type:ty)*) -> $out:ty;)+) => {
        $(fn $name(&self $(, $arg: $type)*) -> impl Future<Output = $out> + Send {
            self.0.$name($($arg),*)
        })+
    };
    ($(async fn $name:ident(&mut self) -> $out:ty;)+) => {
        $(fn $name(&mut self) -> impl Future<Output = $out> + Send {
            self.0.$name()
        })+
    };
}
pub(crate) use forward;

//! Fenced locks in a Kubernetes cluster: one Lease for each name, changed on the condition of its version.
//!
//! ```no_run
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> cerrojo::Result<()> {
//! use cerrojo::{FencedLocker, backend::kubernetes::Kubernetes};
//!
//! // In a pod: its own namespace and service account. Outside: the kubeconfig.
//! let locks = FencedLocker::new(Kubernetes::connect("kubernetes://").await?);
//! let guard = locks.acquire("nightly-report").await?;
//! println!("token {}", guard.token());
//! # Ok(())
//! # }
//! ```
//!
//! `docs/backends/kubernetes.md` has the URL, the rights and the costs. The locks are those of [`cas`](crate::cas). In the source,
//! `kubernetes/object.rs` describes the stored Leases.

mod api;
mod backend;
mod builder;
mod leases;
mod object;
mod restore;
mod sweeper;
mod watch;

pub use self::{
    backend::{Kubernetes, KubernetesLease},
    builder::Builder,
};

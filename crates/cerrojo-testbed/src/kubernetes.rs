//! A private API server of Kubernetes, its users, a pod's view of it, and a client-go that competes for a Lease.

mod cluster;
mod front_door;
mod pod;
mod scheduler;
mod users;

pub use cluster::{KubeBuilder, KubeCluster};
pub use pod::KubePod;
pub use scheduler::{KubeScheduler, KubeSchedulerBuilder};
pub use users::KubeUser;

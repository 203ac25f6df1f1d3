//! Single requests to the API server of a Kubernetes cluster, which is found as kubectl finds it.
//!
//! This module knows nothing of Leases or locks. No message of it shows a secret.

pub(crate) mod access;
pub(crate) mod client;
mod connections;
mod credential;
mod document;
mod kubeconfig;
mod plugin;
mod server;
mod tls;
mod user;

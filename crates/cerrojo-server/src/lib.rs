//! The server behind `cerrojo serve`: the locks of any store, over HTTP.
//!
//! All locks are in the store. The server remembers only what it may lose without harm: counts for its limits, and leases that
//! make a release quicker. `docs/server.md` in the repository is the manual.
//!
//! ```no_run
//! # async fn example() -> cerrojo::Result<()> {
//! use cerrojo_server::{Server, Settings, StoreSource};
//!
//! let settings = Settings::new(StoreSource::Url("local:/var/lib/app/locks".to_owned()));
//! let server = Server::start(settings).await?;
//! server.run(std::future::pending()).await;
//! # Ok(())
//! # }
//! ```

mod access;
mod api;
mod crypto;
mod events;
mod files;
mod grants;
mod job_meters;
mod limits;
mod listener;
mod meters;
mod mutex;
mod owners;
mod page;
mod peer;
mod probes;
mod protocol;
pub mod proxy;
mod renewals;
mod server;
mod settings;
mod socket;
mod state;
mod store;
mod system;

pub use self::{
    probes::Probes,
    server::Server,
    settings::{Limits, Settings, StoreSource, TlsFiles},
};

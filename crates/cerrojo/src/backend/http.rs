//! The locks of a `cerrojo serve`, for a machine that has no credentials for the store itself.
//!
//! The locks are fenced if the server's store is. The requests are those of `docs/server/protocol.md`, and they share
//! one HTTP/2 connection. `docs/backends/http.md` has the URL, the promises and the limits.
//!
//! ```no_run
//! # async fn example() -> cerrojo::Result<()> {
//! let locks = cerrojo::FencedLocker::connect("https://locks.example:7420?token_file=/etc/app/bearer").await?;
//! locks.with("nightly-report", async |guard| println!("token {}", guard.token())).await?;
//! # Ok(())
//! # }
//! ```

mod backend;
mod channel;
mod config;
mod error;
mod inspect;
mod lease;
mod link;
mod releasing;
mod servers;
mod waiting;
mod wire;

pub use self::{backend::Http, lease::HttpLease};

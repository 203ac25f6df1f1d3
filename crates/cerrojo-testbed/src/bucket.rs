//! Object stores: moto for S3, Azurite for Azure, and a server of our own for Google.

mod cloud;
mod emulator;
mod google;
mod server;

pub use self::{cloud::Cloud, server::BucketServer};

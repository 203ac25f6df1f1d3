//! What the tests start, and how they speak to it.

mod answer;
mod client;
mod connection;
mod credentials;
mod curl;
mod island;
mod pages;
mod program;
mod test;

pub(crate) use answer::{Answer, assert_fields, text};
pub(crate) use cerrojo_tests::block_until as until;
pub(crate) use client::{Client, OWNER, STRANGER, encoded};
pub(crate) use connection::{Connection, Stream};
pub(crate) use credentials::{ALL, Files, entry};
pub(crate) use curl::curl;
pub(crate) use island::Island;
pub(crate) use pages::{block, first_column, repository};
pub(crate) use program::{
    await_log, beside, cerrojo, command, launch, logged, logged_in, refusal, serve, serve_on,
};
pub(crate) use test::{long, needing, test};

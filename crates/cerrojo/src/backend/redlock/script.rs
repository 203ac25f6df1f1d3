//! Redlock's scripts. They share most of their parts with those of a single server.

use std::sync::LazyLock;

use redis::Cmd;

use crate::backend::redis::{
    format::Keys,
    script::{Script, release_many},
    timing::{PROVISIONAL, millis},
};

/// A call with the arguments that every script for one lock starts with.
pub(super) fn call(script: &Script, keys: &Keys, owner: &[u8]) -> Cmd {
    let mut call = script.call(&keys.all());
    call.arg(owner).arg(millis(PROVISIONAL)).arg("f");
    call
}

/// A script with all that a node knows of leases and waiters, between its own beginning and end.
macro_rules! script {
    ($name:ident, [$($before:literal),*], $($file:literal),+) => {
        pub(super) static $name: LazyLock<Script> = LazyLock::new(|| {
            Script::joined(&[
                include_str!("../redis/lua/value.lua"),
                include_str!("lua/version.lua"),
                $(include_str!($before),)*
                include_str!("../redis/lua/queue.lua"),
                include_str!("../redis/lua/shares.lua"),
                include_str!("lua/calling.lua"),
                $(include_str!($file),)+
            ])
        });
    };
}

// Beside these the scripts of a single server serve: TAKE_MANY, HOLDER, WAITERS and DETAILS.
script!(
    ACQUIRE,
    ["../redis/lua/deadline.lua", "../redis/lua/rights.lua", "lua/broken.lua"],
    "lua/acquire.lua"
);
script!(RELEASE, ["lua/release_quickly.lua"], "lua/release.lua");
script!(RENEW_SHARE, [], "lua/renew_share.lua");
script!(DOWNGRADE, [], "lua/downgrade.lua");
script!(REMOVE_WAITER, [], "../redis/lua/remove_waiter.lua");
script!(BREAK, ["lua/broken.lua"], "lua/break.lua", "../redis/lua/break.lua");

pub(super) static TAKE: LazyLock<Script> = LazyLock::new(|| {
    Script::joined(&[
        include_str!("../redis/lua/deadline.lua"),
        include_str!("lua/broken.lua"),
        include_str!("lua/take.lua"),
    ])
});

pub(super) static RENEW: LazyLock<Script> = LazyLock::new(|| {
    Script::joined(&[
        include_str!("../redis/lua/value.lua"),
        include_str!("lua/version.lua"),
        include_str!("lua/renew.lua"),
    ])
});

pub(super) static RELEASE_MANY: LazyLock<Script> =
    LazyLock::new(|| release_many(&RELEASE, include_str!("lua/release_many.lua")));

pub(super) static RENEW_MANY: LazyLock<Script> = LazyLock::new(|| {
    Script::joined(&[
        include_str!("../redis/lua/value.lua"),
        include_str!("../redis/lua/renew_steps.lua"),
        include_str!("lua/renew_many.lua"),
    ])
});

pub(super) static MARK: LazyLock<Script> =
    LazyLock::new(|| Script::new(include_str!("lua/mark.lua")));

pub(super) static WRITE_JOB: LazyLock<Script> = LazyLock::new(|| {
    Script::joined(&[
        include_str!("../redis/lua/value.lua"),
        include_str!("../redis/lua/job.lua"),
        include_str!("lua/write_job.lua"),
    ])
});

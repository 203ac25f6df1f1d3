//! The scripts that are other than a single server's.

use std::sync::LazyLock;

use redis::Cmd;

use crate::backend::redis::{
    format::Keys,
    script::Script,
    timing::{PROVISIONAL, millis},
};

/// A call with the arguments that every script for one lock starts with.
pub(super) fn call(script: &Script, keys: &Keys, owner: &[u8]) -> Cmd {
    let mut call = script.call(&keys.all());
    call.arg(owner).arg(millis(PROVISIONAL)).arg("f");
    call
}

/// Beside these the scripts of a single server serve: HOLDER and BREAK.
pub(super) static ACQUIRE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(concat!(
        include_str!("../redis/lua/rights.lua"),
        include_str!("../redis/lua/value.lua"),
        include_str!("lua/version.lua"),
        include_str!("../redis/lua/line.lua"),
        include_str!("lua/acquire.lua"),
    ))
});

pub(super) static RELEASE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(concat!(
        include_str!("../redis/lua/value.lua"),
        include_str!("lua/version.lua"),
        include_str!("lua/release_quickly.lua"),
        include_str!("../redis/lua/line.lua"),
        include_str!("lua/release.lua"),
    ))
});

pub(super) static RENEW: LazyLock<Script> = LazyLock::new(|| {
    Script::new(concat!(
        include_str!("../redis/lua/value.lua"),
        include_str!("lua/version.lua"),
        include_str!("lua/renew.lua"),
    ))
});

pub(super) static BATCH: LazyLock<Script> =
    LazyLock::new(|| Script::for_many(&RELEASE, include_str!("lua/together.lua")));

pub(super) static MARK: LazyLock<Script> =
    LazyLock::new(|| Script::new(include_str!("lua/mark.lua")));

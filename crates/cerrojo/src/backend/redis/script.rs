//! The scripts: each one atomic step in the server.

use std::sync::LazyLock;

use redis::{Arg, Cmd};

use crate::net::script::CAPACITY;
pub(crate) use crate::net::script::Script;

macro_rules! script {
    ($name:ident, $($file:literal),+) => {
        pub(crate) static $name: LazyLock<Script> =
            LazyLock::new(|| Script::joined(&[$(include_str!(concat!("lua/", $file, ".lua"))),+]));
    };
}

script!(
    ACQUIRE,
    "deadline",
    "rights",
    "acquire_quickly",
    "value",
    "queue",
    "shares",
    "hand_over",
    "acquire"
);
script!(ACQUIRE_SHARE, "deadline", "rights", "value", "queue", "shares", "hand_over", "acquire");
script!(RENEW, "value", "renew");
script!(RENEW_SHARE, "value", "queue", "shares", "hand_over", "renew_share");
script!(RELEASE, "release_quickly", "value", "queue", "shares", "hand_over", "release");
script!(DOWNGRADE, "value", "queue", "shares", "hand_over", "downgrade");
script!(BREAK, "value", "queue", "shares", "hand_over", "break");
script!(REMOVE_WAITER, "value", "queue", "shares", "hand_over", "remove_waiter");
script!(DETAILS, "value", "queue", "shares", "details");
script!(WAITERS, "value", "queue", "waiters");
script!(HOLDER, "value", "queue", "shares", "holder");
script!(READ_JOB, "value", "job", "read_job");
script!(SWAP_JOB, "deadline", "value", "job", "swap_job");
script!(TAKE_MANY, "deadline", "take_many");
script!(RENEW_MANY, "value", "renew_steps", "renew_many");
pub(super) static RELEASE_MANY: LazyLock<Script> =
    LazyLock::new(|| release_many(&RELEASE, include_str!("lua/release_many.lua")));

/// A script for a batch of releases. It includes the script for one lock as a function.
pub(crate) fn release_many(release: &Script, text: &str) -> Script {
    let (value, steps) = (include_str!("lua/value.lua"), include_str!("lua/release_steps.lua"));
    let release = &release.text;
    Script::new(&format!("local function release(KEYS, ARGV)\n{release}end\n{value}{steps}{text}"))
}

/// Copies a call with the lock's key only, for the time when the queue's keys may be on another node.
pub(super) fn with_lock_alone(call: &Cmd) -> Cmd {
    let words: Vec<_> = call.args_iter().collect();
    let (head, rest) = words.split_at(words.len().min(2));
    let count = match rest.first() {
        Some(Arg::Simple(count)) => std::str::from_utf8(count).ok().and_then(|n| n.parse().ok()),
        _ => None,
    };
    let (lock, others) = (rest.get(1), rest.iter().skip(1 + count.unwrap_or(1)));
    let mut alone = Cmd::with_capacity(CAPACITY.0, CAPACITY.1);
    for word in head.iter().chain([&Arg::Simple(b"1".as_slice())]).chain(lock).chain(others) {
        if let Arg::Simple(word) = word {
            alone.arg(word);
        }
    }
    alone
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(command: &Cmd) -> Vec<Vec<u8>> {
        let words = command.args_iter().map(|argument| match argument {
            Arg::Simple(word) => word.to_vec(),
            _ => panic!("no word"),
        });
        words.collect()
    }

    #[test]
    fn a_call_for_the_lock_alone_names_no_other_key() {
        let mut call = RELEASE.call(&["lock", "queue", "wants"]);
        call.arg("owner").arg(7);
        let mut expected = RELEASE.call(&["lock"]);
        expected.arg("owner").arg(7);
        assert_eq!(words(&with_lock_alone(&call)), words(&expected));
        assert_eq!(words(&with_lock_alone(&expected)), words(&expected));
    }

    #[test]
    fn a_call_by_the_text_is_given_the_same() {
        let mut call = RENEW.call(&["a", "b"]);
        call.arg(b"owner").arg(7);
        let (by_hash, by_text) = (words(&call), words(&RENEW.with_text(&call)));
        assert_eq!(by_text[..2], [b"EVAL".to_vec(), RENEW.text.as_bytes().to_vec()]);
        assert_eq!(by_hash[1], RENEW.hash.as_bytes());
        assert_eq!(by_hash[2..], by_text[2..]);
    }
}

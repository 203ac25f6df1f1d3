//! The tests for all stores on servers, and what they need to know of a store.

mod fenced;
mod loss;
pub(crate) mod minimum_hold;
pub(crate) mod once;
pub(crate) mod queue;
pub(crate) mod round_trips;
mod scripts;
mod secrets;
mod sessions;
mod shares;
mod waiting;

use std::sync::Arc;

use cerrojo_testbed::need;
use cerrojo_tests::faults::Breakable;
use libtest_mimic::Trial;
use serde_json::Value;

use crate::world::{self, Finished, World};

/// Tests with their names. A test panics when it fails.
pub(crate) type Tests<S = dyn Store> = &'static [(&'static str, fn(&S))];

/// How one store differs from the others.
pub(crate) struct Facts {
    pub(crate) name: &'static str,
    /// Without this program, the store's tests are ignored.
    pub(crate) program: &'static str,
    /// The message for a wrong password.
    pub(crate) wrong_password: &'static str,
    /// The message for a missing server.
    pub(crate) not_there: &'static str,
    /// Whether the store knows when a lease ends.
    pub(crate) tells_end: bool,
    pub(crate) is_fenced: bool,
    pub(crate) has_sessions: bool,
}

/// Gives each test a place of its own.
pub(crate) trait Store: Send + Sync {
    fn facts(&self) -> Facts;
    /// A place on a server that other tests may use too.
    fn site(&self) -> Box<dyn Place>;
    /// A place on a server of its own, which the test may break.
    fn alone(&self) -> Box<dyn Place>;

    /// The names of the common tests that do not fit the store.
    fn left_out(&self) -> &'static [&'static str] {
        &[]
    }
}

/// A store behind a password, and a folder in which it is the command's store.
pub(crate) trait Place {
    fn world(&self) -> &World;
    fn server(&self) -> &dyn Breakable;
    fn password(&self) -> &str;
    /// How many wait for `x`.
    fn queue_length(&self) -> String;

    /// How many sessions the server has, also of other clients.
    fn sessions(&self) -> usize {
        panic!("the store has no sessions")
    }
}

/// The common tests that fit the store, and its own.
pub(crate) fn tests<S: Store + Default + 'static>(own: &[Tests<S>]) -> Vec<Trial> {
    let servers = Arc::<S>::default();
    let facts = servers.facts();
    let mut common = vec![
        scripts::TESTS,
        shares::TESTS,
        loss::TESTS,
        minimum_hold::TESTS,
        once::TESTS,
        secrets::TESTS,
        waiting::TESTS,
        queue::TESTS,
    ];
    common.extend(facts.is_fenced.then_some(fenced::TESTS));
    common.extend(facts.has_sessions.then_some(sessions::TESTS));
    let mut all = named::<dyn Store>(&(servers.clone() as _), &common);
    for name in servers.left_out() {
        let place = all.iter().position(|test| test.name().ends_with(name));
        all.remove(place.unwrap_or_else(|| panic!("there is no test {name}")));
    }
    all.extend(named(&servers, own));
    all
}

fn named<S: Store + ?Sized>(servers: &Arc<S>, lists: &[Tests<S>]) -> Vec<Trial> {
    let Facts { name: store, program, .. } = servers.facts();
    let is_ignored = need(program).is_ignored();
    let test = |&(name, proof): &(&str, fn(&S))| {
        let servers = Arc::clone(servers);
        let run = move || {
            proof(&servers);
            Ok(())
        };
        Trial::test(format!("{store}::{name}"), run).with_ignored_flag(is_ignored)
    };
    lists.iter().copied().flatten().map(test).collect()
}

/// The answer has a token if the store is fenced, and otherwise none.
pub(crate) fn check_token(store: &dyn Store, answer: &Value) {
    if store.facts().is_fenced {
        let token = answer["token"].as_str();
        assert!(token.is_some_and(|token| token.parse::<u64>().is_ok()), "{answer}");
    } else {
        assert_eq!((&answer["token"], &answer["store_id"]), (&Value::Null, &Value::Null));
    }
}

/// Runs a subcommand with the owner id from the output of `acquire`.
pub(crate) fn as_owner(world: &World, told: &Value, arguments: &[&str]) -> Finished {
    world::as_owner(world, told["owner"].as_str().unwrap(), arguments)
}

/// Runs a subcommand with the log level `trace`.
pub(crate) fn traced(world: &World, arguments: &[&str]) -> Finished {
    let mut command = world.command();
    command.args(arguments).env("CERROJO_LOG", "trace");
    world::Running::start(command).finish()
}

//! Runs each program of examples/server through the same trials.

mod language;
mod on_a_mock;
mod on_a_server;
mod running;

use std::{
    any::type_name_of_val,
    sync::{Arc, OnceLock},
};

use libtest_mimic::Trial;

use crate::programs::named;
use language::{Example, LANGUAGES, Language};

/// The first trial of a language builds its example, and the last one removes it.
type Built = (&'static Language, Arc<OnceLock<Example>>);

pub(crate) fn trials() -> Vec<Trial> {
    let all: Vec<Built> = LANGUAGES.iter().map(|language| (language, Arc::default())).collect();
    let (shell, renewing) = all.split_at(1);
    // The longest come first.
    let trials = [
        each(&all, on_a_server::keeps_its_lock_while_the_server_restarts),
        each(&all, on_a_server::sees_a_broken_lock_as_lost),
        each(renewing, on_a_mock::sees_another_token_as_a_loss),
        each(shell, on_a_server::frees_the_lock_when_it_is_killed),
        each(&all, on_a_server::signals_the_loss_while_the_server_is_silent),
        each(renewing, on_a_server::does_no_work_after_a_pause_past_the_validity),
        each(renewing, on_a_mock::retries_with_one_owner_and_releases_that_of_the_answer),
        each(renewing, on_a_mock::counts_the_validity_from_before_the_request),
        each(shell, on_a_mock::sees_another_token_after_connecting_again_as_a_loss),
        each(&all, on_a_server::two_copies_exclude_each_other),
        each(&all, on_a_server::sends_its_bearer_token_over_tls),
    ];
    trials.into_iter().flatten().collect()
}

fn each(languages: &[Built], proof: impl Fn(&Example) + Copy + Send + 'static) -> Vec<Trial> {
    let (_, proved) = type_name_of_val(&proof).rsplit_once("::").unwrap();
    let trial = |(language, built): Built| {
        let run = move || proof(built.get_or_init(|| language.build()));
        named(&format!("examples::{}::{proved}", language.name), language.needs, run)
    };
    languages.iter().cloned().map(trial).collect()
}

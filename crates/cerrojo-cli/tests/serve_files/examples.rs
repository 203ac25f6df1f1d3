//! Runs each program of examples/server through the same cases. In the short form, only the shell and Python get all of them.

mod demo;
mod faults;
mod language;
mod on_a_mock;
mod scene;
mod servers;
mod shell;

use std::{
    any::type_name_of_val,
    sync::{Arc, OnceLock},
};

use cerrojo_tests::rounds;
use libtest_mimic::Trial;

use crate::support::{
    Needed::{self, Optional, Program},
    named,
};
use language::{Example, LANGUAGES, Language};
use scene::Scene;

const REDIS: &[Needed] = &[Program("redis-server")];
const NGINX: &[Needed] = &[Program("nginx")];
const RELEASED_ON_REDIS: &[Needed] = &[Optional(faults::RELEASED), Program("redis-server")];
const BOTH: &[Needed] = &[Program("redis-server"), Program("nginx")];

/// The first test of a language builds its example, and the last one removes it.
type Built = (&'static Language, Arc<OnceLock<Example>>);

#[allow(clippy::print_stderr, reason = "says what is left out")]
pub(crate) fn tests() -> Vec<Trial> {
    let all: Vec<Built> = LANGUAGES.iter().map(|language| (language, Arc::default())).collect();
    let (shell, renewing) = all.split_at(1);
    // Most of a case's time is the start of the language's runtime.
    let some = rounds(all.split_at(2).0, &all);
    if some.len() < all.len() {
        eprintln!("left to `cargo xtask long server`: most cases of the compiled examples");
    }
    let lint = |built: &Built| {
        test(built, built.0.linters, "passes_its_linters", Example::passes_its_linters)
    };
    // The longest come first.
    let tests = [
        case(shell, &[], faults::holds_for_many_ttls),
        case(some, REDIS, faults::outlasts_a_frozen_server_of_two),
        case(some, REDIS, faults::outlasts_a_killed_server_of_two),
        case(some, REDIS, faults::outlasts_a_cut_off_server_of_two),
        case(some, BOTH, faults::outlasts_a_frozen_server_behind_nginx),
        case(some, BOTH, faults::outlasts_a_killed_server_behind_nginx),
        case(some, BOTH, faults::outlasts_a_cut_off_server_behind_nginx),
        case(some, BOTH, faults::outlasts_five_requests_in_a_row_to_a_frozen_server),
        all.iter().map(lint).collect(),
        case(some, &[], faults::keeps_its_lock_while_its_server_restarts),
        case(shell, &[], faults::outlasts_a_long_restart_with_a_long_ttl),
        case(some, &[], faults::waits_and_holds_with_a_round_trip_of_800_ms),
        case(some, NGINX, faults::keeps_its_place_for_longer_than_the_idle_limit_of_a_proxy),
        case(some, &[Optional(faults::RELEASED)], faults::waits_and_holds_at_a_released_server),
        case(some, &[], faults::gives_its_work_time_to_stop_when_its_server_is_killed),
        case(some, &[], faults::counts_a_late_answer_or_line_from_its_request),
        case(some, REDIS, faults::stops_in_time_when_its_server_is_frozen),
        case(shell, &[], faults::stops_its_command_in_time_when_it_is_killed),
        case(some, &[], faults::stops_before_a_break_at_expiry_frees_the_lock),
        case(some, &[], faults::does_no_work_beside_the_next_holder_when_it_is_frozen),
        case(some, &[], faults::leaves_the_queue_while_it_is_frozen),
        case(some, &[], faults::does_not_work_on_a_grant_that_comes_after_its_end),
        case(
            shell,
            RELEASED_ON_REDIS,
            faults::does_not_take_a_broken_lock_again_on_a_store_without_tokens,
        ),
        case(shell, REDIS, faults::does_not_take_a_lost_lock_again_after_an_outage),
        case(some, &[], faults::keeps_its_lock_at_a_server_whose_connections_are_taken),
        case(some, &[], faults::sees_another_token_as_a_loss),
        case(some, &[], faults::wakes_its_work_and_reports_the_loss_after_a_break_now),
        case(some, &[], faults::tells_a_taken_lock_from_a_lost_one),
        case(shell, &[], on_a_mock::gives_up_requests_that_are_not_answered),
        case(shell, &[], on_a_mock::leaves_a_server_whose_lines_promise_no_more),
        case(some, &[], on_a_mock::retries_at_an_older_server_and_releases_the_owner_of_its_answer),
        case(some, &[], on_a_mock::keeps_its_lock_after_the_error_pages_of_a_proxy),
        each(some, on_a_mock::releases_after_a_refusal_and_takes_a_4xx_as_the_answer),
        each(some, demo::refuses_an_odd_list_of_servers_in_one_line),
        each(some, demo::takes_an_empty_setting_as_its_default),
        each(shell, shell::ends_its_command_when_its_watcher_is_killed),
        each(shell, shell::ends_its_command_when_its_watcher_is_stopped),
        each(shell, shell::ends_a_command_that_makes_its_own_process_group),
        each(shell, shell::releases_when_the_group_of_its_command_is_killed),
        each(shell, shell::runs_only_programs_and_not_its_functions_or_builtins),
        each(shell, shell::gives_its_command_the_environment_of_its_caller),
        each(shell, shell::leaves_exported_shell_options_to_its_command),
        each(shell, shell::refuses_a_wait_that_is_no_whole_number),
        each(&all, demo::runs_its_demo_over_tls_and_never_shows_the_bearer_token),
        case(shell, &[], faults::stops_its_command_before_it_releases_when_it_is_terminated),
        case(renewing, &[], faults::signals_and_fails_a_check_after_the_block_before_it_releases),
        case(some, &[], faults::finds_its_grant_again_when_the_answer_is_lost),
        case(&all, &[], faults::clients_exclude_each_other_and_say_who_they_are),
        case(renewing, &[], faults::is_imported_without_running_its_demo),
    ];
    tests.into_iter().flatten().collect()
}

/// One test for each language, whose history is judged.
fn case(
    languages: &[Built],
    needs: &[Needed],
    case: impl Fn(&Scene) + Copy + Send + 'static,
) -> Vec<Trial> {
    let play = move |example: &Example| Scene::play(example, case);
    languages.iter().map(|built| test(built, needs, name_of(&case), play)).collect()
}

fn each(languages: &[Built], proof: impl Fn(&Example) + Copy + Send + 'static) -> Vec<Trial> {
    languages.iter().map(|built| test(built, &[], name_of(&proof), proof)).collect()
}

fn test(
    built: &Built,
    needs: &[Needed],
    name: &str,
    proof: impl Fn(&Example) + Send + 'static,
) -> Trial {
    let (language, example) = built.clone();
    let run = move || proof(example.get_or_init(|| language.build()));
    named(&format!("examples::{}::{name}", language.name), &[language.needs, needs].concat(), run)
}

fn name_of<T>(function: &T) -> &'static str {
    type_name_of_val(function).rsplit_once("::").unwrap().1
}

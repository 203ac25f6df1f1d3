//! `cerrojo fence proxy` passes the public suite of fences, and keeps its turns through every way a request can end.
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]
#![cfg(target_os = "linux")]

mod forwarding;
mod site;
mod suite;
mod turns;

use std::process::ExitCode;

use cerrojo_fence_suite::Suite;
use cerrojo_tests::{Group, named, rounds};
use libtest_mimic::Trial;

fn main() -> ExitCode {
    if let Some(code) = suite::child_main() {
        return code;
    }
    let own = named! {
        |name, proof| Trial::test(name, proof);
        turns::the_service_is_not_told_that_it_may_end_an_answer_by_closing,
        turns::only_the_service_ends_an_answer_without_a_length,
        turns::a_service_that_ends_no_answer_by_itself_can_be_asked_to_close,
        turns::an_answer_without_a_length_can_be_refused,
        forwarding::a_state_folder_refuses_other_segments,
        turns::a_resource_is_reopened_by_its_listed_name_or_by_a_path,
        forwarding::a_request_and_its_answer_pass_unchanged,
        forwarding::the_options_name_the_resource_and_open_reads,
        forwarding::a_rude_answer_closes_no_resource,
        forwarding::https_needs_a_trusted_service,
        forwarding::wrong_arguments_are_named_and_show_no_password,
        turns::a_newer_request_waits_for_the_answer_to_one_whose_client_has_left,
        turns::a_killed_proxy_leaves_the_resource_closed_until_it_is_reopened,
        turns::only_a_request_that_was_sent_can_close_its_resource,
        turns::term_waits_for_open_answers,
        turns::a_client_that_stalls_in_its_body_has_no_turn,
    };
    let suite = Suite::of(suite::BehindProxy).repeating_faults(rounds(1, 20)).trials();
    let tls = named! {
        |name, proof| Trial::test(name, proof);
        turns::tls_that_is_cut_ends_only_an_answer_with_a_length,
    };
    let tls = Group::waiting("tls", tls).needs("python3");
    cerrojo_tests::run([Group::waiting("proxy", own), tls, Group::busy("suite", suite, 3)])
}

//! Fences in a PostgreSQL table: an overtaken holder is refused, at any isolation level, and no update is lost. One server is shared, with a table
//! for each test.

mod admitting;
mod making;
mod overlap;
mod readers;
mod site;

use cerrojo_tests::{Group, named};
use libtest_mimic::Trial;

use crate::server::Shared;

fn all(shared: &Shared) -> Vec<Trial> {
    named![|name, proof| shared.test(name, proof);
        admitting::a_smaller_token_is_refused_with_both_numbers_in_the_table,
        admitting::a_read_in_a_transaction_raises_the_fence,
        admitting::a_token_of_another_store_is_refused_by_the_table_until_the_store_is_adopted,
        admitting::an_admission_that_is_rolled_back_raises_nothing,
        admitting::an_admission_inside_of_a_savepoint_is_refused,
        admitting::locks_of_any_store_are_fenced,
        overlap::a_newer_holder_waits_for_an_older_one_at_work_and_sees_its_write,
        overlap::a_newer_snapshot_never_misses_what_an_older_holder_wrote,
        overlap::a_late_commit_is_waited_for_by_the_next_transaction_of_the_same_token,
        overlap::a_crossing_of_two_resources_is_told_and_undone,
        readers::readers_neither_refuse_nor_wait_for_each_other,
        readers::a_writer_waits_for_a_reader_and_passes_only_if_it_is_newer,
        readers::a_reader_waits_for_a_writer_and_sees_its_write,
        readers::a_writer_with_an_old_snapshot_never_misses_a_reader,
        readers::a_readers_guard_reads_and_does_not_write,
        readers::a_reader_is_refused_for_what_refuses_a_writer,
        readers::the_marks_of_readers_do_not_pile_up,
        overlap::a_crowd_loses_no_update_in_a_table,
        admitting::a_killed_server_keeps_what_was_admitted,
        admitting::hostile_resources_are_fenced_one_to_one,
        admitting::what_cannot_name_a_resource_is_refused,
        making::many_make_the_table_at_once,
        making::a_role_may_admit_and_nothing_else,
        making::a_table_whose_name_is_taken_is_refused_with_the_reason,
        making::what_is_missing_is_told,
        making::psql_alone_makes_it_and_passes_it,
        making::a_table_of_the_first_release_goes_on_and_is_brought_up_to_date,
        making::the_functions_of_the_first_release_are_safe_beside_readers,
    ]
}

pub(crate) fn group() -> Group {
    Group::waiting("fence", all(&Shared::default())).needs("postgres")
}

//! Until when a grant may be acted on, beside what the server itself says.

pub(crate) use cerrojo_tests::queue::validity::{
    a_direct_grant_is_never_valid_beyond_the_servers_expiry,
    a_grant_handed_over_after_3_ttls_is_never_valid_beyond_the_servers_expiry,
    a_guard_that_was_handed_over_has_the_validity_of_a_fresh_grant,
    late_news_are_never_valid_beyond_the_servers_expiry as a_late_notification_is_never_valid_beyond_the_servers_expiry,
    news_held_for_2_ttls_give_a_fresh_and_exclusive_guard as a_notification_held_for_2_ttls_gives_a_fresh_and_exclusive_guard,
};

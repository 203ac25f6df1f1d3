-- The rights that a role needs to use the locks, and no more.
GRANT USAGE ON SCHEMA "cerrojo" TO "a_role";
GRANT EXECUTE ON FUNCTION "cerrojo"."lock_about", "cerrojo"."lock_acquire", "cerrojo"."lock_renew", "cerrojo"."lock_give_back",
    "cerrojo"."lock_release", "cerrojo"."lock_take_away", "cerrojo"."lock_break", "cerrojo"."lock_guard", "cerrojo"."lock_holders", "cerrojo"."lock_holder", "cerrojo"."lock_blockers", "cerrojo"."lock_waiters",
    "cerrojo"."lock_prune", "cerrojo"."lock_sharing", "cerrojo"."lock_revoke", "cerrojo"."lock_guard_share", "cerrojo"."lock_leases", "cerrojo"."lock_listing",
    "cerrojo"."lock_queue", "cerrojo"."lock_dismiss", "cerrojo"."lock_describe",
    "cerrojo"."lock_job_read", "cerrojo"."lock_job_names", "cerrojo"."lock_job_swap",
    "cerrojo"."lock_acquire_one", "cerrojo"."lock_renew_one", "cerrojo"."lock_give_back_one", "cerrojo"."lock_reserve"
    TO "a_role";

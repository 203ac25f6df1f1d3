-- The last step of the installation: records the schema version and restricts the functions to their owner. grant.sql gives a
-- role access. A store that was moved from another cluster gets a new store id, and its tokens start again.

DO $$
DECLARE
    internal constant text := '
        "cerrojo"."lock_wal", "cerrojo"."lock_timeline", "cerrojo"."lock_life", "cerrojo"."lock_leap", "cerrojo"."lock_live", "cerrojo"."lock_begin",
        "cerrojo"."lock_end", "cerrojo"."lock_next_token", "cerrojo"."lock_micros", "cerrojo"."lock_later", "cerrojo"."lock_longer",
        "cerrojo"."lock_group_identity", "cerrojo"."lock_is_group", "cerrojo"."lock_wish", "cerrojo"."lock_held", "cerrojo"."lock_tell",
        "cerrojo"."lock_warn", "cerrojo"."lock_first", "cerrojo"."lock_hand_over", "cerrojo"."lock_join", "cerrojo"."lock_total",
        "cerrojo"."lock_taken", "cerrojo"."lock_load", "cerrojo"."lock_fits", "cerrojo"."lock_drop", "cerrojo"."lock_new_group",
        "cerrojo"."lock_grant", "cerrojo"."lock_cover", "cerrojo"."lock_next_end", "cerrojo"."lock_admit", "cerrojo"."lock_tidy",
        "cerrojo"."lock_settle", "cerrojo"."lock_shown", "cerrojo"."lock_earliest", "cerrojo"."lock_own", "cerrojo"."lock_ask",
        "cerrojo"."lock_ends_as", "cerrojo"."lock_leave", "cerrojo"."lock_granted", "cerrojo"."lock_prolong", "cerrojo"."lock_quit",
        "cerrojo"."lock_downgrade", "cerrojo"."lock_dissent", "cerrojo"."lock_enter", "cerrojo"."lock_open", "cerrojo"."lock_seal",
        "cerrojo"."lock_pin", "cerrojo"."lock_since", "cerrojo"."lock_is_there", "cerrojo"."lock_provisional", "cerrojo"."lock_lowest", "cerrojo"."lock_grant_next"';
    for_clients constant text := '
        "cerrojo"."lock_about", "cerrojo"."lock_acquire", "cerrojo"."lock_renew", "cerrojo"."lock_give_back", "cerrojo"."lock_release",
        "cerrojo"."lock_sharing", "cerrojo"."lock_take_away", "cerrojo"."lock_break", "cerrojo"."lock_revoke", "cerrojo"."lock_guard",
        "cerrojo"."lock_guard_share", "cerrojo"."lock_leases", "cerrojo"."lock_listing", "cerrojo"."lock_holders", "cerrojo"."lock_holder",
        "cerrojo"."lock_blockers", "cerrojo"."lock_waiters", "cerrojo"."lock_prune",
        "cerrojo"."lock_queue", "cerrojo"."lock_dismiss", "cerrojo"."lock_describe",
        "cerrojo"."lock_job_read", "cerrojo"."lock_job_names", "cerrojo"."lock_job_swap",
        "cerrojo"."lock_acquire_one", "cerrojo"."lock_renew_one", "cerrojo"."lock_give_back_one", "cerrojo"."lock_reserve"';
    store_owner regrole := (SELECT p.proowner FROM pg_catalog.pg_proc p WHERE p.oid = '"cerrojo"."lock_release"'::regproc);
    added text;
    later record;
BEGIN
    -- Give new objects to the owner of the store. If an administrator applies an upgrade, replaced functions keep their owner,
    -- and could not use new objects that belong to the administrator.
    FOR added IN
        SELECT 'TABLE ' || c.oid::regclass FROM pg_catalog.pg_class c
        WHERE c.oid IN ('"cerrojo"."lock_share"'::regclass, '"cerrojo"."lock_life"'::regclass, '"cerrojo"."lock_turn"'::regclass,
                '"cerrojo"."lock_job_record"'::regclass)
            AND c.relowner <> store_owner AND (pg_get_userbyid(c.relowner) = current_user OR EXISTS (
                SELECT FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) needed WHERE NOT has_table_privilege(store_owner, c.oid, needed)))
        UNION ALL
        SELECT 'FUNCTION ' || unnest(string_to_array(internal || ',' || for_clients, ','))
    LOOP
        EXECUTE format('ALTER %s OWNER TO %s', added, store_owner);
    END LOOP;
    EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', internal);
    -- By default PUBLIC may execute a new function. Revoke that, unless the existing store was granted to PUBLIC.
    IF NOT EXISTS (
        SELECT FROM "cerrojo"."lock_store", pg_catalog.pg_proc p, pg_catalog.aclexplode(p.proacl) a
        WHERE p.oid = '"cerrojo"."lock_release"'::regproc AND a.grantee = 0) THEN
        EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', for_clients);
    END IF;
    -- A role that may use a function of the first release may use the later ones that do its work.
    FOR later IN
        SELECT DISTINCT f.functions, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS role
        FROM (VALUES
            ('"cerrojo"."lock_release"', '"cerrojo"."lock_give_back", "cerrojo"."lock_take_away", "cerrojo"."lock_blockers", "cerrojo"."lock_waiters"'),
            ('"cerrojo"."lock_release"', '"cerrojo"."lock_sharing", "cerrojo"."lock_revoke", "cerrojo"."lock_leases", "cerrojo"."lock_listing"'),
            ('"cerrojo"."lock_release"', '"cerrojo"."lock_queue", "cerrojo"."lock_dismiss", "cerrojo"."lock_describe"'),
            ('"cerrojo"."lock_release"', '"cerrojo"."lock_job_read", "cerrojo"."lock_job_names", "cerrojo"."lock_job_swap"'),
            ('"cerrojo"."lock_release"', '"cerrojo"."lock_acquire_one", "cerrojo"."lock_renew_one", "cerrojo"."lock_give_back_one", "cerrojo"."lock_reserve"'),
            ('"cerrojo"."lock_guard"', '"cerrojo"."lock_guard_share"')) AS f (earlier, functions),
            pg_catalog.pg_proc p, pg_catalog.aclexplode(p.proacl) a
        WHERE p.oid = f.earlier::regproc AND a.grantee <> p.proowner
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', later.functions, later.role);
    END LOOP;
END
$$;

-- Restart the sequence of a moved store, because its value includes the old cluster's timeline. The clock would take years to
-- reach that value, and until then a restore could repeat tokens.
DO $$
BEGIN
    IF (SELECT is_moved FROM "cerrojo"."lock_about"()) THEN
        ALTER SEQUENCE "cerrojo"."lock_token" RESTART;
    END IF;
END
$$;

INSERT INTO "cerrojo"."lock_store" AS s (version, cluster) SELECT 1, system_identifier FROM pg_control_system()
ON CONFLICT (one) DO UPDATE SET version = excluded.version, cluster = excluded.cluster,
    store_id = CASE WHEN s.cluster = excluded.cluster THEN s.store_id ELSE excluded.store_id END;

-- Create the lock_leap trigger after calling lock_live, so that an upgrade does not make tokens jump: a standby that lacks the
-- upgrade can still be promoted. The exception is a store unused since the server started. It may be a backup from before the
-- upgrade, so its tokens jump at once.
DO $$
DECLARE
    is_unused boolean := EXISTS (SELECT FROM "cerrojo"."lock_life" l WHERE l.life NOT IN ('', "cerrojo"."lock_life"()));
BEGIN
    PERFORM "cerrojo"."lock_live"();
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = '"cerrojo"."lock_life"'::regclass AND t.tgname = 'leap') THEN
        -- Earlier releases limited the sequence to 40 bits. Altering it blocks grants until the commit, so this comes last.
        ALTER SEQUENCE "cerrojo"."lock_token" MAXVALUE 4611686018427387903;
        CREATE TRIGGER leap AFTER UPDATE ON "cerrojo"."lock_life" FOR EACH ROW EXECUTE FUNCTION "cerrojo"."lock_leap"();
        UPDATE "cerrojo"."lock_life" SET life = life WHERE is_unused;
    END IF;
END
$$;

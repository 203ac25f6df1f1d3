-- The first step after a server was started, promoted or restored. Each of these begins a new "life". Clients call none of this.

-- The timeline of the WAL that is written here, in 8 hexadecimal digits.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_wal"() RETURNS text
LANGUAGE sql VOLATILE
AS $$ SELECT left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8) $$;

-- The WAL timeline as a number. A promotion begins a new timeline, and so does a restore that ends recovery.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_timeline"() RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF pg_is_in_recovery() THEN
        RAISE EXCEPTION 'a standby takes no locks' USING ERRCODE = 'read_only_sql_transaction';
    END IF;
    RETURN ('x' || "cerrojo"."lock_wal"())::bit(32)::bigint;
END
$$;

-- Identifies the current life by the timeline, the server's start time and the file path of the lock table. The path changes when
-- the table is recreated from a dump or a template.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_life"() RETURNS text
LANGUAGE sql VOLATILE
AS $$
    SELECT CASE WHEN pg_catalog.pg_is_in_recovery() THEN 'none' ELSE pg_catalog.concat(
        "cerrojo"."lock_wal"(), ' ',
        (1000000 * pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time()))::bigint, ' ',
        pg_catalog.pg_relation_filepath('"cerrojo"."lock"')) END
$$;

-- Where the sequence would begin if a new life began now. The next token is then above the timeline times 2^44 plus the clock, in
-- steps of 10 microseconds since 2025. A server that was started from older data, and does not know what was granted since, so
-- grants greater tokens than that, also on the same timeline. A timeline counts as much as 5.5 years of the clock. lock_next_token
-- adds 2^40 of that, and the sequence holds the rest.
--
-- So a restarted old primary stays below the new one, unless the new one has run for 5.5 years without a restart. Following the
-- clock at each grant would let an old copy overtake the new one. More bits for a timeline would take tokens above 2^53, where
-- not every language reads them exactly. They stay below that up to timeline 490, until the year 2100.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_lowest"() RETURNS bigint
LANGUAGE sql VOLATILE
AS $$
    SELECT "cerrojo"."lock_timeline"() * ((1::bigint << 44) - (1::bigint << 40)) + greatest(0,
        (100000 * pg_catalog.date_part('epoch', pg_catalog.clock_timestamp() - '2025-01-01 00:00:00+00'::timestamptz))::bigint)
$$;

-- Raises the sequence for a new life. It is a trigger on "lock_life", because the `init` of an earlier release replaces lock_live,
-- and leaves the trigger.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_leap"() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    lowest bigint := "cerrojo"."lock_lowest"();
BEGIN
    PERFORM setval('"cerrojo"."lock_token"', lowest) FROM "cerrojo"."lock_token" t WHERE t.last_value < lowest;
    RETURN NULL;
END
$$;

-- Prepares the store after a restart, promotion or restore. The first request runs it, and other requests wait.
--
-- It raises the sequence to the milliseconds since 2025, which was the only protection in stores without lock_leap. The final
-- UPDATE fires that trigger. The clock may have changed, so the time left of each lease is cut to its TTL.
--
-- A restart lengthens no lease. A promoted server may lack the last renewals, so each live lease gets its full TTL again. The new
-- clock may be up to 10 s ahead, so a lease that looks expired gets 10 s more. But a lease that expired before the last replayed
-- commit stays expired, since both times come from the old clock. A place in the queue is treated as a lease of 6 s. It is kept
-- although its connection has closed: see lock_is_there.
--
-- Sequential scans are enabled here. If the caller has disabled them, their estimated cost would make each statement JIT-compile.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_live"() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = on
AS $$
DECLARE
    timeline bigint := "cerrojo"."lock_timeline"();
    this_life text := "cerrojo"."lock_life"();
    now_ms bigint := 1000 * extract(epoch FROM clock_timestamp() - '2025-01-01 00:00:00+00'::timestamptz);
    last_life text;
    since timestamptz := clock_timestamp();
    is_promoted boolean := true;
    last_commit timestamptz := pg_last_xact_replay_timestamp();
    ignored text;
BEGIN
    IF timeline >= 8192 THEN
        RAISE EXCEPTION 'timeline % is beyond what a token has room for: 8191', timeline
            USING ERRCODE = 'sequence_generator_limit_exceeded';
    END IF;
    ignored := set_config('lock_timeout', '1000', true);
    SELECT l.life INTO last_life FROM "cerrojo"."lock_life" l FOR UPDATE;
    IF last_life = this_life THEN
        RETURN;
    ELSIF left(last_life, 8) IN ('', left(this_life, 8)) THEN
        since := pg_postmaster_start_time();
        is_promoted := false;
    END IF;
    PERFORM setval('"cerrojo"."lock_token"', now_ms) FROM "cerrojo"."lock_token" t WHERE t.last_value < now_ms;
    -- Update shares first, so that a group's row does not expire before its shares.
    UPDATE "cerrojo"."lock_share" s
    SET expires_at = least(clock_timestamp() + s.ttl_ms * interval '1 ms', CASE
        WHEN NOT is_promoted THEN s.expires_at
        WHEN s.expires_at <= last_commit THEN least(s.expires_at, since)
        WHEN s.expires_at <= since THEN s.expires_at + interval '10 s'
        ELSE 'infinity' END);
    UPDATE "cerrojo"."lock" l
    SET expires_at = least(clock_timestamp() + l.ttl_ms * interval '1 ms', CASE
        WHEN NOT is_promoted THEN l.expires_at
        WHEN l.expires_at <= last_commit THEN least(l.expires_at, since)
        WHEN l.expires_at <= since THEN l.expires_at + interval '10 s'
        ELSE 'infinity' END)
    WHERE l.owner IS NOT NULL;
    UPDATE "cerrojo"."lock_waiter" w
    SET channel = rtrim(w.channel, '+'), alive_until = least(clock_timestamp() + interval '6 s', CASE
        WHEN NOT is_promoted THEN w.alive_until
        WHEN w.alive_until <= last_commit THEN least(w.alive_until, since)
        WHEN w.alive_until <= since THEN w.alive_until + interval '10 s'
        ELSE 'infinity' END);
    UPDATE "cerrojo"."lock_life" l SET life = this_life;
END
$$;

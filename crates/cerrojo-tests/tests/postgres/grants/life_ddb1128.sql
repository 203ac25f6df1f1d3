-- The first step after a server was started, promoted or restored. For the other functions alone.

-- The timeline of the WAL that is written here, in 8 hexadecimal digits.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_wal"() RETURNS text
LANGUAGE sql VOLATILE
AS $$ SELECT left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8) $$;

-- The same as a number: a promotion and a restore that ends recovery begin a new one.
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

-- A value that tells this life of the server from all others, and its table from one that is made anew from a dump or a template: that is another file.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_life"() RETURNS text
LANGUAGE sql VOLATILE
AS $$
    SELECT CASE WHEN pg_catalog.pg_is_in_recovery() THEN 'none' ELSE pg_catalog.concat(
        "cerrojo"."lock_wal"(), ' ',
        (1000000 * pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time()))::bigint, ' ',
        pg_catalog.pg_relation_filepath('"cerrojo"."lock"')) END
$$;

-- The first request of a new life prepares the store for it, and the others wait for that.
--
-- Tokens go on above the clock, in milliseconds since 2025, which fit their 40 bits until 2059. A server that was started from older data, and does not
-- know what was granted since, so grants greater tokens than that, also on the same timeline. And the clock may be another one than before: each lease has
-- its whole TTL again, each waiter its time to send a heartbeat: from when this server was started, or from now if it was promoted.
--
-- The caller may have sequential scans turned off: their cost then seems so high that each statement would be compiled first.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_live"() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = on
AS $$
DECLARE
    timeline bigint := "cerrojo"."lock_timeline"();
    this_life text := "cerrojo"."lock_life"();
    now_ms bigint := 1000 * extract(epoch FROM clock_timestamp() - '2025-01-01 00:00:00+00'::timestamptz);
    last_life text;
    since timestamptz := clock_timestamp();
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
    END IF;
    PERFORM setval('"cerrojo"."lock_token"', now_ms) FROM "cerrojo"."lock_token" t WHERE t.last_value < now_ms;
    -- Before the rows of their groups, which must not end sooner.
    UPDATE "cerrojo"."lock_share" s
    SET expires_at = greatest(least(s.expires_at, clock_timestamp() + s.ttl_ms * interval '1 ms'), since + s.ttl_ms * interval '1 ms');
    UPDATE "cerrojo"."lock" l
    SET expires_at = greatest(least(l.expires_at, clock_timestamp() + l.ttl_ms * interval '1 ms'), since + l.ttl_ms * interval '1 ms')
    WHERE l.owner IS NOT NULL;
    UPDATE "cerrojo"."lock_waiter" w
    SET alive_until = greatest(least(w.alive_until, clock_timestamp() + interval '30 s'), since + interval '30 s');
    UPDATE "cerrojo"."lock_life" l SET life = this_life;
END
$$;

-- Acquires a batch of names, each for its owner. An owner that already holds its name gets a renewal, with the same token. The
-- shared steps are in steps.sql. life.sql explains lock_life, which detects a restart, a promotion or a restore.
--
-- One UPDATE grants each name whose row is free and has no waiters. It takes the token (lock_next_token) under the row's lock,
-- and lock_end(true) makes the commit wait for the disk. All other names, including those without a row yet, go to lock_ask
-- below.
--
-- Each array has one element for each request. The names are sorted, and each occurs once.
-- * `channels`: the waiter's notification channel. It is empty for a waiter that polls, and NULL if the request does not wait.
-- * `asked`: when the request was sent, by the client's clock.
-- * `table_oid`: as lock_about has reported it. Recreated tables are another store, and grant nothing to clients of the old one.
-- * `until_us`: the client's deadline by the server's clock, in microseconds since 1970. After it, every outcome is `late`.
-- * `patience_ms`: see lock_begin.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_acquire"(
    names text[], owners uuid[], ttls_ms bigint[], identities text[], channels text[], asked bigint[], table_oid bigint, until_us bigint,
    patience_ms bigint,
    OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off SET enable_bitmapscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    answer "cerrojo"."lock_answer";
    is_lasting boolean;
    making_ms text := '50';
    ask record;
BEGIN
    IF table_oid <> '"cerrojo"."lock"'::regclass::oid::bigint THEN
        RAISE EXCEPTION 'these tables are another store than those that were greeted' USING ERRCODE = 'CR006';
    END IF;
    clock_us := "cerrojo"."lock_begin"(names[1], patience_ms);
    IF clock_us > until_us THEN
        SELECT array_agg(r.request), array_agg('late'::text), array_agg(NULL::bigint), array_agg(NULL::text)
        INTO requests, outcomes, tokens, held FROM unnest(names) WITH ORDINALITY AS r (name, request);
        RETURN;
    END IF;
    WITH free AS (
        SELECT r.* FROM unnest(names, owners, ttls_ms, identities) WITH ORDINALITY AS r (name, owner, ttl_ms, identity, request)
        JOIN "cerrojo"."lock" l ON l.name = r.name
        WHERE NOT l.waiting AND (l.owner IS NULL OR l.expires_at <= clock_timestamp())
        FOR UPDATE OF l SKIP LOCKED),
    granted AS (
        UPDATE "cerrojo"."lock" l
        SET owner = f.owner, token = "cerrojo"."lock_next_token"(), granted_at = clock_timestamp(),
            expires_at = clock_timestamp() + f.ttl_ms * interval '1 ms', ttl_ms = f.ttl_ms, broken = false,
            identity = f.identity
        FROM free f WHERE l.name = f.name
        RETURNING f.request, l.token, "cerrojo"."lock_micros"(l.expires_at)::text AS ends)
    SELECT array_agg(g.request), array_agg('granted'::text), array_agg(g.token), array_agg(g.ends)
    INTO requests, outcomes, tokens, held FROM granted g;
    IF cardinality(requests) = cardinality(names) THEN
        PERFORM "cerrojo"."lock_end"(true);
        RETURN;
    END IF;
    is_lasting := requests IS NOT NULL;
    FOR ask IN
        SELECT * FROM unnest(names, owners, ttls_ms, identities, channels, asked) WITH ORDINALITY
            AS r (name, owner, ttl_ms, identity, channel, asked, request)
        WHERE requests IS NULL OR r.request <> ALL (requests) ORDER BY r.name
    LOOP
        answer := "cerrojo"."lock_ask"(
            ask.name, ask.owner, ask.ttl_ms, ask.identity, ask.channel, ask.asked, making_ms);
        -- After one busy name, wait only 1 ms for rows that others are inserting, so the rest of the batch is not delayed.
        IF answer.outcome = 'busy' THEN
            making_ms := '1';
        END IF;
        requests := requests || ask.request;
        outcomes := outcomes || answer.outcome;
        tokens := tokens || answer.token;
        held := held || answer.held;
        is_lasting := is_lasting OR answer.outcome <> 'held';
    END LOOP;
    PERFORM "cerrojo"."lock_end"(is_lasting);
END
$$;

-- lock_acquire for a request that is alone. It answers with a line: see tables.sql.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_acquire_one"(
    of_name text, by_owner uuid, for_ms bigint, as_identity text, on_channel text, at_asked bigint, table_oid bigint, until_us bigint,
    patience_ms bigint
) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off SET enable_bitmapscan = off
AS $$
DECLARE
    clock_us bigint := "cerrojo"."lock_micros"(clock_timestamp());
    granted text;
    answer "cerrojo"."lock_answer";
    ignored text := set_config('lock_timeout', '1000', true);
BEGIN
    IF table_oid <> '"cerrojo"."lock"'::regclass::oid::bigint THEN
        RAISE EXCEPTION 'these tables are another store than those that were greeted' USING ERRCODE = 'CR006';
    END IF;
    -- One statement grants a free name. It locks the row before it updates it, so the token is taken under that lock. It finds
    -- nothing if the row has changed since the statement began.
    UPDATE "cerrojo"."lock" l
    SET owner = by_owner, token = "cerrojo"."lock_next_token"(), granted_at = clock_timestamp(),
        expires_at = clock_timestamp() + for_ms * interval '1 ms', ttl_ms = for_ms, broken = false, identity = as_identity
    WHERE l.ctid = (
        SELECT f.ctid FROM "cerrojo"."lock" f
        WHERE f.name = of_name AND NOT f.waiting AND (f.owner IS NULL OR f.expires_at <= clock_timestamp())
            AND clock_us <= until_us AND current_setting('transaction_isolation') = 'read committed'
            AND (SELECT s.life FROM "cerrojo"."lock_life" s WHERE s.one) = "cerrojo"."lock_life"()
        FOR UPDATE SKIP LOCKED)
    RETURNING concat_ws(' ', 'granted', clock_us, l.token, "cerrojo"."lock_micros"(l.expires_at)) INTO granted;
    IF FOUND THEN
        ignored := "cerrojo"."lock_end"(true);
        RETURN granted;
    END IF;
    clock_us := "cerrojo"."lock_begin"(of_name, patience_ms);
    IF clock_us > until_us THEN
        RETURN concat_ws(' ', 'late', clock_us);
    END IF;
    answer := "cerrojo"."lock_ask"(of_name, by_owner, for_ms, as_identity, on_channel, at_asked, '50');
    ignored := "cerrojo"."lock_end"(answer.outcome <> 'held');
    RETURN concat_ws(' ', answer.outcome, clock_us, coalesce(answer.token, 0), answer.held);
END
$$;

-- Reserves tokens for passing a lease between the tasks of a client, and returns how many. The client calls it in the statement
-- of a grant, which has locked the name's row and makes the commit durable. Each later grant of that name then has a token above
-- the granted one plus this number. So one call serves all grants of a batch. It uses nextval, because setval could undo another
-- session's step.
--
-- It takes the sequence no further than lock_lowest, where a restored server would begin. Otherwise passing could outrun the clock.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_reserve"(wanted bigint, OUT reserved bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET enable_seqscan = on
AS $$
DECLARE
    ignored bigint;
BEGIN
    SELECT greatest(0, least(wanted, 63, "cerrojo"."lock_lowest"() - t.last_value)) INTO reserved FROM "cerrojo"."lock_token" t;
    FOR step IN 1..reserved LOOP
        ignored := nextval('"cerrojo"."lock_token"');
    END LOOP;
END
$$;

-- Acquires one name that is new, held, busy or awaited. It waits up to `making_ms` for a row that another client is inserting.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_ask"(
    of_name text, by_owner uuid, for_ms bigint, as_identity text, on_channel text, at_asked bigint, making_ms text
) RETURNS "cerrojo"."lock_answer"
LANGUAGE plpgsql
AS $$
DECLARE
    held "cerrojo"."lock";
    busy "cerrojo"."lock_answer";
    granted "cerrojo"."lock_answer";
    ignored text;
    own "cerrojo"."lock_share";
    is_new boolean;
    -- Computed once for each row lock taken. Otherwise a lease could expire between two clock readings, and the name would be
    -- granted under FOR NO KEY UPDATE, which does not conflict with guarded transactions.
    is_free boolean;
BEGIN
    busy.outcome := 'busy';
    granted.outcome := 'granted';
    SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name;
    is_new := NOT FOUND;
    IF is_new THEN
        -- Insert the row as free and grant it below, because the token must be taken after the row is locked.
        ignored := set_config('lock_timeout', making_ms, true);
        BEGIN
            INSERT INTO "cerrojo"."lock" (name) VALUES (of_name) ON CONFLICT DO NOTHING;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            RETURN busy;
        END;
        ignored := set_config('lock_timeout', '1000', true);
    ELSIF held.owner IS NOT NULL AND held.expires_at > clock_timestamp() THEN
        -- An owner that has a share, as after a downgrade, is told so, and does not wait for itself.
        IF "cerrojo"."lock_is_group"(held.owner, held.identity) THEN
            own := "cerrojo"."lock_own"(held, by_owner);
            IF own.token IS NOT NULL THEN
                RETURN ROW('held', NULL, "cerrojo"."lock_shown"(own, 1000, true))::"cerrojo"."lock_answer";
            END IF;
        END IF;
        IF on_channel IS NULL AND (held.owner <> by_owner OR held.broken)
            AND held.expires_at <= clock_timestamp() + held.ttl_ms * interval '1 ms' THEN
            RETURN "cerrojo"."lock_held"(held, 0);
        END IF;
        -- Joining the queue or setting a new TTL does not change the row's key, so neither waits for a guarded transaction.
        SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name FOR NO KEY UPDATE SKIP LOCKED;
        IF NOT FOUND THEN
            RETURN busy;
        END IF;
    END IF;
    is_free := is_new OR held.owner IS NULL OR held.expires_at <= clock_timestamp();
    IF is_free THEN
        SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name FOR UPDATE SKIP LOCKED;
        IF NOT FOUND THEN
            RETURN busy;
        END IF;
        is_free := held.owner IS NULL OR held.expires_at <= clock_timestamp();
        -- A new request does not overtake the queue: a free lock goes to the first waiter.
        IF is_free AND held.waiting AND ("cerrojo"."lock_first"(of_name)).owner <> by_owner THEN
            PERFORM "cerrojo"."lock_hand_over"(of_name);
            RETURN busy;
        END IF;
    END IF;
    IF NOT is_free THEN
        IF held.owner = by_owner AND NOT held.broken THEN
            UPDATE "cerrojo"."lock" l
            SET expires_at = "cerrojo"."lock_later"(l.expires_at, l.ttl_ms, for_ms), ttl_ms = "cerrojo"."lock_longer"(l.expires_at, l.ttl_ms, for_ms)
            WHERE l.name = of_name
            RETURNING l.token, "cerrojo"."lock_micros"(l.expires_at) INTO granted.token, granted.held;
            RETURN granted;
        END IF;
        -- The clock was set back. Cut the lease to its TTL, so that waiters need not wait for the clock to catch up.
        IF held.expires_at > clock_timestamp() + held.ttl_ms * interval '1 ms' THEN
            held.expires_at := clock_timestamp() + held.ttl_ms * interval '1 ms';
            UPDATE "cerrojo"."lock" l SET expires_at = held.expires_at WHERE l.name = of_name;
        END IF;
        IF on_channel IS NULL THEN
            RETURN "cerrojo"."lock_held"(held, 0);
        END IF;
        RETURN "cerrojo"."lock_join"(held, by_owner, for_ms, as_identity, on_channel, at_asked);
    END IF;
    IF held.waiting THEN
        DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name AND w.owner = by_owner;
        PERFORM "cerrojo"."lock_warn"(of_name, for_ms + 1, 2);
    END IF;
    UPDATE "cerrojo"."lock" l
    SET owner = by_owner, token = "cerrojo"."lock_next_token"(), granted_at = clock_timestamp(),
        expires_at = clock_timestamp() + for_ms * interval '1 ms', ttl_ms = for_ms, broken = false,
        identity = as_identity,
        waiting = held.waiting AND EXISTS (SELECT FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name)
    WHERE l.name = of_name
    RETURNING l.token, "cerrojo"."lock_micros"(l.expires_at) INTO granted.token, granted.held;
    RETURN granted;
END
$$;

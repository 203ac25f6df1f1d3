-- Releases leases and removes their owners from the queue. The first waiter becomes the holder in the same transaction.
--
-- `ends` is the expiry time last reported to the owner. A lease renewed since then is kept. NULL releases whatever the owner has.

-- Whether the lease still expires at `ends`. A hand-over notification has no expiry time, so the owner then passes the length of
-- the lease instead, in negative microseconds.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_ends_as"(granted_at timestamptz, expires_at timestamptz, ends bigint) RETURNS boolean
LANGUAGE sql STABLE
AS $$
    SELECT CASE WHEN ends IS NULL THEN true WHEN ends < 0 THEN expires_at = granted_at - ends * interval '1 us'
        ELSE "cerrojo"."lock_micros"(expires_at) = ends END
$$;

-- Removes an owner that does not hold the lock from the queue. After a lost connection, its acquire may still be uncommitted. The
-- name's row is then locked or being inserted, so the outcome is `busy` and the owner retries.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_leave"(of_name text, by_owner uuid) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    held "cerrojo"."lock";
    ignored text;
BEGIN
    IF NOT EXISTS (SELECT FROM "cerrojo"."lock" l WHERE l.name = of_name) THEN
        ignored := set_config('lock_timeout', '1', true);
        BEGIN
            INSERT INTO "cerrojo"."lock" (name) VALUES (of_name);
            DELETE FROM "cerrojo"."lock" l WHERE l.name = of_name;
        EXCEPTION WHEN lock_not_available OR unique_violation OR deadlock_detected THEN
            RETURN 'busy';
        END;
        ignored := set_config('lock_timeout', '1000', true);
        RETURN 'gone';
    END IF;
    SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name FOR NO KEY UPDATE SKIP LOCKED;
    -- A group that has come meanwhile may have a share of this owner.
    IF NOT FOUND OR held.owner = by_owner OR "cerrojo"."lock_is_group"(held.owner, held.identity) THEN
        RETURN 'busy';
    END IF;
    DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name AND w.owner = by_owner;
    -- Waiters that move to the front must now wake when the lease expires, in case the holder has died.
    IF FOUND AND held.owner IS NOT NULL AND held.expires_at > clock_timestamp() THEN
        PERFORM "cerrojo"."lock_warn"(of_name, 1 + (1000 * extract(epoch FROM held.expires_at - clock_timestamp()))::bigint, 3);
    ELSIF FOUND THEN
        PERFORM "cerrojo"."lock_warn"(of_name, 0, 1);
    END IF;
    RETURN 'gone';
END
$$;

-- Releases a batch of leases, each only if it still matches its element of `ends`. Despite the names, this function serves
-- `Lease::release`, and lock_release serves `Backend::give_back`.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_give_back"(
    names text[], owners uuid[], ends bigint[], patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off SET enable_bitmapscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    own bigint[];
    answer "cerrojo"."lock_answer";
    is_lasting boolean := false;
    is_busy boolean;
    ask record;
BEGIN
    clock_us := "cerrojo"."lock_begin"(names[1], patience_ms);
    -- One statement releases all names for which nobody waits.
    WITH own AS (
        SELECT r.name, r.request FROM unnest(names, owners, ends) WITH ORDINALITY AS r (name, owner, ends, request)
        JOIN "cerrojo"."lock" l ON l.name = r.name
        WHERE l.owner = r.owner AND "cerrojo"."lock_ends_as"(l.granted_at, l.expires_at, r.ends) AND NOT l.waiting
        FOR UPDATE OF l SKIP LOCKED),
    released AS (
        UPDATE "cerrojo"."lock" l SET owner = NULL FROM own o WHERE l.name = o.name
        RETURNING o.request, l.expires_at > clock_timestamp() AS was_live)
    SELECT array_agg(r.request), array_agg(CASE WHEN r.was_live THEN 'released' ELSE 'gone' END),
        array_agg(NULL::bigint), array_agg(NULL::text)
    INTO requests, outcomes, tokens, held FROM released r;
    IF cardinality(requests) = cardinality(names) THEN
        PERFORM "cerrojo"."lock_end"(false);
        RETURN;
    END IF;
    -- Lock the rows in a separate statement, so that later snapshots include every waiter that joined before the rows were
    -- locked.
    own := ARRAY(
        SELECT r.request FROM unnest(names, owners, ends) WITH ORDINALITY AS r (name, owner, ends, request)
        JOIN "cerrojo"."lock" l ON l.name = r.name
        WHERE (requests IS NULL OR r.request <> ALL (requests))
            AND l.owner = r.owner AND "cerrojo"."lock_ends_as"(l.granted_at, l.expires_at, r.ends)
        ORDER BY l.name FOR UPDATE OF l SKIP LOCKED);
    FOR ask IN
        SELECT r.*, r.request = ANY (own) AS is_own, l.expires_at > clock_timestamp() AS is_live, l AS held,
            l.owner = r.owner AND NOT "cerrojo"."lock_ends_as"(l.granted_at, l.expires_at, r.ends) AS is_renewed
        FROM unnest(names, owners, ends) WITH ORDINALITY AS r (name, owner, ends, request)
        LEFT JOIN "cerrojo"."lock" l ON l.name = r.name
        WHERE requests IS NULL OR r.request <> ALL (requests) ORDER BY r.name
    LOOP
        -- The owner may be queued behind its own broken lease. Remove it from the queue, even if the lease is kept. The column
        -- `waiting` is not reliable here, because the transaction that queued the owner may be uncommitted.
        is_busy := false;
        IF (ask.held).owner = ask.owner AND (ask.held).broken THEN
            PERFORM FROM "cerrojo"."lock" l WHERE l.name = ask.name AND l.token = (ask.held).token FOR NO KEY UPDATE SKIP LOCKED;
            is_busy := NOT FOUND;
            DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = ask.name AND w.owner = ask.owner AND NOT is_busy;
        END IF;
        IF is_busy THEN
            answer := ROW('busy', NULL, NULL);
        ELSIF ask.is_own THEN
            is_lasting := "cerrojo"."lock_grant_next"(ask.name) OR is_lasting;
            answer := ROW(CASE WHEN ask.is_live THEN 'released' ELSE 'gone' END, NULL, NULL);
        ELSIF ask.is_renewed THEN
            answer := "cerrojo"."lock_held"(ask.held, 0);
            answer.outcome := 'renewed';
        ELSIF "cerrojo"."lock_is_group"((ask.held).owner, (ask.held).identity) THEN
            SELECT s.outcomes[1], NULL, s.held[1] INTO answer
            FROM "cerrojo"."lock_sharing"(ARRAY[ask.name], ARRAY[ask.owner], ARRAY[ask.ends], NULL, NULL, NULL, '{release}', NULL, NULL, 0) s;
        ELSE
            answer := ROW("cerrojo"."lock_leave"(ask.name, ask.owner), NULL, NULL);
            IF answer.outcome = 'gone' AND ask.is_live AND (ask.held).owner IS NOT NULL THEN
                answer.held := ("cerrojo"."lock_held"(ask.held, 0)).held;
            ELSIF answer.outcome = 'gone' THEN
                answer.held := 'null';
            END IF;
        END IF;
        requests := requests || ask.request;
        outcomes := outcomes || answer.outcome;
        tokens := tokens || NULL::bigint;
        held := held || answer.held;
    END LOOP;
    PERFORM "cerrojo"."lock_end"(is_lasting);
END
$$;

-- lock_give_back for a request that is alone. It serves the holder of an unbroken lease, and leaves all others to lock_give_back.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_give_back_one"(of_name text, by_owner uuid, ends bigint, patience_ms bigint) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off SET enable_bitmapscan = off
AS $$
DECLARE
    outcome text;
    is_awaited boolean;
    ignored text := set_config('lock_timeout', '1000', true);
BEGIN
    LOOP
        UPDATE "cerrojo"."lock" l SET owner = NULL
        WHERE l.ctid = (
            SELECT o.ctid FROM "cerrojo"."lock" o
            WHERE o.name = of_name AND o.owner = by_owner AND "cerrojo"."lock_ends_as"(o.granted_at, o.expires_at, ends) AND NOT o.broken
                AND current_setting('transaction_isolation') = 'read committed'
                AND (SELECT s.life FROM "cerrojo"."lock_life" s WHERE s.one) = "cerrojo"."lock_life"()
            FOR UPDATE SKIP LOCKED)
        RETURNING CASE WHEN l.expires_at > clock_timestamp() THEN 'released' ELSE 'gone' END, l.waiting INTO outcome, is_awaited;
        IF FOUND THEN
            ignored := "cerrojo"."lock_end"(CASE WHEN is_awaited THEN "cerrojo"."lock_grant_next"(of_name) ELSE false END);
            RETURN outcome;
        END IF;
        -- A waiter that is joining the queue may have the row. Wait for it once.
        EXIT WHEN patience_ms = 0;
        ignored := "cerrojo"."lock_begin"(of_name, patience_ms);
        patience_ms := 0;
    END LOOP;
    RETURN (
        SELECT concat_ws(' ', g.outcomes[1], g.clock_us, 0, g.held[1])
        FROM "cerrojo"."lock_give_back"(ARRAY[of_name], ARRAY[by_owner], ARRAY[ends], 0) g);
END
$$;

-- Releases whatever the owners hold or wait for: lock_give_back without `ends`. It serves `Backend::give_back`.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_release"(
    names text[], owners uuid[], patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    SELECT g.* INTO requests, outcomes, tokens, held, clock_us FROM "cerrojo"."lock_give_back"(names, owners, NULL, patience_ms) g;
END
$$;

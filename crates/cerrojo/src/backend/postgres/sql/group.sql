-- Internal functions for groups. A share is the lease of a reader or of a holder of semaphore permits, and a group is all shares
-- of one name. The caller has locked the name's row.
--
-- The row in "lock" stands for the group. It has an owner that no client knows, and lasts as long as the longest share. So a
-- function that knows no shares sees the name as taken. A share counts only while the row has that very owner, and the owner
-- changes only under FOR UPDATE. A grant within the group locks the row only FOR NO KEY UPDATE, so it passes the guarded
-- transactions of other shares.

-- The total number of permits that a share names: 4 for `2/4`, and 0 for a reader.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_total"(share text) RETURNS integer
LANGUAGE sql IMMUTABLE
AS $$ SELECT CASE WHEN share = 'shared' THEN 0 ELSE pg_catalog.split_part(share, '/', 2)::integer END $$;

CREATE OR REPLACE FUNCTION "cerrojo"."lock_taken"(share text) RETURNS integer
LANGUAGE sql IMMUTABLE
AS $$ SELECT CASE WHEN share = 'shared' THEN 1 ELSE pg_catalog.split_part(share, '/', 1)::integer END $$;

-- The permits that a group uses (one for each reader), and its total. An expired share counts until its row is removed.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_load"(held "cerrojo"."lock", OUT taken bigint, OUT total integer)
LANGUAGE plpgsql
AS $$
BEGIN
    SELECT coalesce(sum("cerrojo"."lock_taken"(s.share)), 0), "cerrojo"."lock_total"(min(s.share)) INTO taken, total
    FROM "cerrojo"."lock_share" s WHERE s.name = held.name AND s.of_group = held.owner;
END
$$;

-- Whether the share `wish` can be granted, given `taken` and `total` from lock_load. An owner's earlier share has to end first.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_fits"(held "cerrojo"."lock", by_owner uuid, wish text, taken bigint, total integer) RETURNS boolean
LANGUAGE plpgsql
AS $$
BEGIN
    IF taken = 0 THEN
        RETURN true;
    ELSIF "cerrojo"."lock_total"(wish) <> total OR taken + "cerrojo"."lock_taken"(wish) > coalesce(nullif(total, 0), 10000) THEN
        RETURN false;
    END IF;
    RETURN NOT EXISTS (SELECT FROM "cerrojo"."lock_share" s WHERE s.name = held.name AND s.owner = by_owner AND s.of_group = held.owner);
END
$$;

-- Removes the shares of these owners, and answers their tokens. A share stays while a guarded transaction holds its row.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_drop"(of_name text, owners uuid[]) RETURNS bigint[]
LANGUAGE plpgsql
AS $$
DECLARE
    tokens bigint[] := '{}';
BEGIN
    IF cardinality(owners) > 0 THEN
        WITH gone AS (
            DELETE FROM "cerrojo"."lock_share" s WHERE s.name = of_name AND s.owner = ANY (ARRAY(
                SELECT f.owner FROM "cerrojo"."lock_share" f WHERE f.name = of_name AND f.owner = ANY (owners) FOR UPDATE SKIP LOCKED))
            RETURNING s.token),
        turns AS (
            DELETE FROM "cerrojo"."lock_turn" t WHERE t.name = ANY (ARRAY(SELECT of_name || chr(10) || g.token FROM gone g)))
        SELECT ARRAY(SELECT g.token FROM gone g) INTO tokens;
    END IF;
    RETURN tokens;
END
$$;

-- Starts a new, empty group in the name's row. The caller has locked the row FOR UPDATE.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_new_group"(of_name text) RETURNS "cerrojo"."lock"
LANGUAGE plpgsql
AS $$
DECLARE
    held "cerrojo"."lock";
BEGIN
    PERFORM "cerrojo"."lock_drop"(of_name, ARRAY(SELECT s.owner FROM "cerrojo"."lock_share" s WHERE s.name = of_name));
    UPDATE "cerrojo"."lock" l
    SET owner = gen_random_uuid(), granted_at = clock_timestamp(), expires_at = clock_timestamp(), ttl_ms = 0, broken = false,
        identity = "cerrojo"."lock_group_identity"()
    WHERE l.name = of_name
    RETURNING l.* INTO held;
    RETURN held;
END
$$;

-- Adds a share that lasts for `first_ms` until its first renewal. lock_cover has to follow.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_grant"(
    held "cerrojo"."lock", by_owner uuid, wish text, as_identity text, for_ms bigint, first_ms bigint
) RETURNS "cerrojo"."lock_share"
LANGUAGE plpgsql
AS $$
DECLARE
    now timestamptz := clock_timestamp();
    granted "cerrojo"."lock_share";
BEGIN
    INSERT INTO "cerrojo"."lock_share" AS s VALUES (
        held.name, by_owner, held.owner, wish, "cerrojo"."lock_next_token"(), now, now + first_ms * interval '1 ms', for_ms, false, as_identity)
    RETURNING s.* INTO granted;
    RETURN granted;
END
$$;

-- Gives the group's row the latest end, the longest TTL and the greatest token of its shares.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_cover"(held "cerrojo"."lock") RETURNS void
LANGUAGE plpgsql
AS $$
BEGIN
    UPDATE "cerrojo"."lock" l SET expires_at = g.expires_at, ttl_ms = g.ttl_ms, token = greatest(l.token, g.token)
    FROM (
        SELECT coalesce(max(s.expires_at), held.granted_at) AS expires_at, coalesce(max(s.ttl_ms), 0) AS ttl_ms, max(s.token) AS token
        FROM "cerrojo"."lock_share" s WHERE s.name = held.name AND s.of_group = held.owner) g
    WHERE l.name = held.name AND (l.expires_at <> g.expires_at OR l.ttl_ms <> g.ttl_ms OR l.token < g.token);
END
$$;

-- When an expiry may next let the first waiter in: the latest expiry of a share for a writer, the earliest for other waiters. The
-- end of a guarded transaction sends no notification, so an expired share that it holds is polled every 100 ms.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_next_end"(held "cerrojo"."lock") RETURNS timestamptz
LANGUAGE plpgsql
AS $$
DECLARE
    now timestamptz := clock_timestamp();
    head "cerrojo"."lock_waiter";
    ends timestamptz;
BEGIN
    SELECT w.* INTO head FROM "cerrojo"."lock_waiter" w WHERE w.name = held.name AND "cerrojo"."lock_is_there"(w) ORDER BY w.place LIMIT 1;
    SELECT CASE WHEN head.owner IS NOT NULL AND "cerrojo"."lock_wish"(head.identity) IS NULL THEN max(s.expires_at) ELSE min(s.expires_at) END
    INTO ends FROM "cerrojo"."lock_share" s WHERE s.name = held.name AND s.of_group = held.owner;
    RETURN CASE WHEN ends > now THEN least(ends, head.alive_until) ELSE now + interval '100 ms' END;
END
$$;

-- Hands shares to the waiters, up to the first that does not fit. They are provisional, as in lock_grant_next.
--
-- Bitmap scans are off: share rows are short-lived, and a bitmap scan never marks the index entries of dead rows.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_admit"(held "cerrojo"."lock") RETURNS void
LANGUAGE plpgsql SET enable_bitmapscan = off
AS $$
DECLARE
    load record := "cerrojo"."lock_load"(held);
    waiter "cerrojo"."lock_waiter";
    granted "cerrojo"."lock_share";
    wish text;
    ms bigint;
    is_blocked boolean := false;
BEGIN
    FOR waiter IN SELECT w.* FROM "cerrojo"."lock_waiter" w WHERE w.name = held.name ORDER BY w.place LOOP
        IF "cerrojo"."lock_is_there"(waiter) THEN
            wish := "cerrojo"."lock_wish"(waiter.identity);
            is_blocked := wish IS NULL OR NOT "cerrojo"."lock_fits"(held, waiter.owner, wish, load.taken, load.total);
            EXIT WHEN is_blocked;
            ms := "cerrojo"."lock_provisional"(waiter);
            granted := "cerrojo"."lock_grant"(held, waiter.owner, wish, split_part(waiter.identity, chr(10), 1), waiter.ttl_ms, ms);
            PERFORM "cerrojo"."lock_tell"(waiter, 'granted', ms, granted.token);
            load.taken := load.taken + "cerrojo"."lock_taken"(wish);
            load.total := "cerrojo"."lock_total"(wish);
        END IF;
        DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = held.name AND w.place = waiter.place;
    END LOOP;
    PERFORM "cerrojo"."lock_cover"(held);
    IF is_blocked THEN
        ms := 1 + (1000 * extract(epoch FROM "cerrojo"."lock_next_end"(held) - clock_timestamp()))::bigint;
        PERFORM "cerrojo"."lock_warn"(held.name, greatest(ms, 0), 3);
    ELSE
        UPDATE "cerrojo"."lock" l SET waiting = false WHERE l.name = held.name;
    END IF;
    IF granted.token IS NOT NULL THEN
        PERFORM "cerrojo"."lock_end"(true);
    END IF;
END
$$;

-- Removes expired shares. Moves `broken` from the group's row to the remaining shares, and cuts them to their TTL if the clock
-- was set back.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_tidy"(held "cerrojo"."lock") RETURNS void
LANGUAGE plpgsql
AS $$
DECLARE
    now timestamptz := clock_timestamp();
    ended uuid[];
    is_ahead boolean;
BEGIN
    SELECT array_agg(s.owner) FILTER (WHERE s.expires_at <= now), bool_or(s.expires_at > now + s.ttl_ms * interval '1 ms')
    INTO ended, is_ahead FROM "cerrojo"."lock_share" s WHERE s.name = held.name;
    PERFORM "cerrojo"."lock_drop"(held.name, ended);
    IF held.broken OR is_ahead THEN
        UPDATE "cerrojo"."lock_share" s SET broken = s.broken OR held.broken, expires_at = least(s.expires_at, now + s.ttl_ms * interval '1 ms')
        WHERE s.name = held.name;
        UPDATE "cerrojo"."lock" l SET broken = false WHERE l.name = held.name;
    END IF;
END
$$;

-- Removes the expired leases of a name, exclusive or shared, and grants the lock to the waiters that then fit.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_settle"(of_name text) RETURNS void
LANGUAGE plpgsql
AS $$
DECLARE
    held "cerrojo"."lock";
    is_group boolean;
    is_free boolean;
BEGIN
    SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name;
    is_group := "cerrojo"."lock_is_group"(held.owner, held.identity);
    IF is_group THEN
        PERFORM "cerrojo"."lock_tidy"(held);
        is_free := NOT EXISTS (SELECT FROM "cerrojo"."lock_share" s WHERE s.name = of_name AND s.of_group = held.owner);
    ELSIF held.owner IS NULL AND NOT held.waiting THEN
        RETURN;
    ELSE
        is_free := held.owner IS NULL OR held.expires_at <= clock_timestamp();
    END IF;
    IF is_free THEN
        PERFORM FROM "cerrojo"."lock" l WHERE l.name = of_name FOR UPDATE SKIP LOCKED;
        is_free := FOUND;
    END IF;
    IF is_free THEN
        PERFORM "cerrojo"."lock_end"("cerrojo"."lock_grant_next"(of_name));
    ELSIF is_group AND held.waiting THEN
        PERFORM "cerrojo"."lock_admit"(held);
    ELSIF is_group THEN
        PERFORM "cerrojo"."lock_cover"(held);
    ELSIF held.expires_at > clock_timestamp() + held.ttl_ms * interval '1 ms' THEN
        UPDATE "cerrojo"."lock" l SET expires_at = clock_timestamp() + l.ttl_ms * interval '1 ms' WHERE l.name = of_name;
    END IF;
END
$$;

-- A share, as other clients may see it. `is_own`: it is the asker's.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_shown"(share "cerrojo"."lock_share", again_ms bigint, is_own boolean) RETURNS text
LANGUAGE sql VOLATILE
AS $$
    SELECT pg_catalog.json_build_object(
        'owner', left(share.owner::text, 8), 'token', share.token, 'identity', share.identity, 'share', share.share,
        'held_ms', (1000 * extract(epoch FROM pg_catalog.clock_timestamp() - share.granted_at))::bigint,
        'ends_ms', (1000 * extract(epoch FROM share.expires_at - pg_catalog.clock_timestamp()))::bigint,
        'ends_us', "cerrojo"."lock_micros"(share.expires_at),
        'broken', share.broken, 'again_ms', again_ms, 'is_own', is_own)::text
$$;

-- The earliest live share of a group, in the format of lock_held. If there is none, the outcome is `busy`: guarded transactions
-- still hold the name, or the group has just changed.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_earliest"(held "cerrojo"."lock", again_ms bigint) RETURNS "cerrojo"."lock_answer"
LANGUAGE plpgsql SET enable_bitmapscan = off
AS $$
DECLARE
    share "cerrojo"."lock_share";
BEGIN
    SELECT s.* INTO share FROM "cerrojo"."lock_share" s
    WHERE s.name = held.name AND s.of_group = held.owner AND s.expires_at > clock_timestamp() ORDER BY s.token LIMIT 1;
    IF NOT FOUND THEN
        RETURN ROW('busy', NULL, NULL)::"cerrojo"."lock_answer";
    END IF;
    share.broken := share.broken OR held.broken;
    RETURN ROW('held', NULL, "cerrojo"."lock_shown"(share, again_ms, false))::"cerrojo"."lock_answer";
END
$$;

-- The owner's share, if it may be renewed.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_own"(held "cerrojo"."lock", by_owner uuid) RETURNS "cerrojo"."lock_share"
LANGUAGE plpgsql
AS $$
DECLARE
    own "cerrojo"."lock_share";
BEGIN
    SELECT s.* INTO own FROM "cerrojo"."lock_share" s
    WHERE s.name = held.name AND s.owner = by_owner AND s.of_group = held.owner
        AND NOT (s.broken OR held.broken) AND s.expires_at > clock_timestamp();
    RETURN own;
END
$$;

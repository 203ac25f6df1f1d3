BEGIN;
-- One at a time, and never an older version over a newer one.
SELECT pg_advisory_xact_lock(hashtextextended('"cerrojo"', 0));
DO $$
DECLARE
    found_version integer := 0;
BEGIN
    IF to_regclass('"cerrojo"."lock_store"') IS NOT NULL THEN
        SELECT version INTO found_version FROM "cerrojo"."lock_store";
    END IF;
    IF found_version > 1 THEN
        RAISE EXCEPTION 'the store has schema %, which is newer than 1', found_version USING ERRCODE = 'CR004';
    END IF;
END
$$;
-- Schema 1 of a PostgreSQL store: the tables. All times are the server's.
--
-- Apply the files in this order, as the role that is to own the store: tables, line, acquire, renew, release, break, guard, holders,
-- prune, done; then grant for each role that is to use it. `cerrojo store init` does so in one transaction, and `cerrojo store init --print`
-- shows the text with a schema and a table of your choice in place of "cerrojo" and "lock".

DO $$
BEGIN
    IF to_regnamespace('"cerrojo"') IS NULL THEN
        CREATE SCHEMA "cerrojo";
    END IF;
END
$$;

-- One row for each name. Free: no owner, or expires_at has passed.
CREATE TABLE IF NOT EXISTS "cerrojo"."lock" (
    name       text COLLATE "C" PRIMARY KEY,
    owner      uuid,
    -- Of the latest grant.
    token      bigint NOT NULL DEFAULT 0,
    granted_at timestamptz NOT NULL DEFAULT '-infinity',
    expires_at timestamptz NOT NULL DEFAULT '-infinity',
    -- As asked for: what a renewal sets anew.
    ttl_ms     bigint NOT NULL DEFAULT 0,
    -- No renewal is taken any more.
    broken     boolean NOT NULL DEFAULT false,
    -- Whether anybody may stand in the line: who releases a lock without waiters does not look for them.
    waiting    boolean NOT NULL DEFAULT false,
    identity   text NOT NULL DEFAULT ''
    -- Every index on a column that changes would end HOT updates: there is none.
) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000);

-- The lines, each in the order of place. Changed by whoever has locked the name's row, and nobody else.
CREATE TABLE IF NOT EXISTS "cerrojo"."lock_waiter" (
    name        text COLLATE "C" NOT NULL,
    place       bigint NOT NULL,
    owner       uuid NOT NULL,
    ttl_ms      bigint NOT NULL,
    identity    text NOT NULL,
    -- Where it hears; empty: it hears nothing, and asks often.
    channel     text NOT NULL,
    -- The waiter's own time when its latest request left: what it is told with a hand-over, and counts from.
    asked       bigint NOT NULL,
    -- When it asks again by itself.
    wake_at     timestamptz NOT NULL,
    -- A waiter of whom nothing has been heard until then has left.
    alive_until timestamptz NOT NULL,
    PRIMARY KEY (name, place)
) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000);

-- Tokens, and places in lines. Read under the lock of the name's row, so that they grow in the order of grants.
CREATE SEQUENCE IF NOT EXISTS "cerrojo"."lock_token" AS bigint MAXVALUE 1099511627775 NO CYCLE CACHE 1;

CREATE TABLE IF NOT EXISTS "cerrojo"."lock_store" (
    one      boolean PRIMARY KEY DEFAULT true CHECK (one),
    store_id uuid NOT NULL DEFAULT gen_random_uuid(),
    version  integer NOT NULL,
    -- The cluster whose timelines the tokens count: standbys and restored backups are the same one; one that was made by pg_upgrade or
    -- that a dump was restored into is another, and its timelines begin anew.
    cluster  bigint NOT NULL
);

-- What is answered to one request. `outcome` is one of
--   granted   it is the owner's, by this token
--   held      by somebody else: `held` tells by whom, and a waiter after how many ms it asks again by itself
--   released  by this request
--   gone      the owner does not hold it
--   busy      somebody's transaction holds the row: ask again
--   late      it came too late, and nothing was done
-- The functions for batches answer with an array for each column, `requests` being places in their arguments.
DO $$
BEGIN
    IF to_regtype('"cerrojo"."lock_answer"') IS NULL THEN
        CREATE TYPE "cerrojo"."lock_answer" AS (outcome text, token bigint, held text);
    END IF;
END
$$;

-- Which store this is, whether it was brought here from another cluster, and what a request for a grant shows. The one function that every
-- version has.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_about"(
    OUT version integer, OUT store_id uuid, OUT is_moved boolean, OUT table_oid bigint
)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT version, store_id, cluster <> (SELECT system_identifier FROM pg_control_system()),
    '"cerrojo"."lock"'::regclass::oid::bigint FROM "cerrojo"."lock_store" $$;
-- What several operations do, and the line of those who wait. For the other functions alone: whoever calls these has locked the name's row.

-- What every operation does first. Answers what the clock shows, in microseconds since the epoch.
--
-- A batch never waits for a row. One request alone, which was told before that its name is busy, may wait a little for its turn: as long as
-- `patience_ms`, and then it fails. It waits for those who change the row, not for guarded transactions.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_begin"(of_name text, patience_ms bigint) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    ignored text;
BEGIN
    -- Every statement has to see what was committed before it locked a row.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'locks need the isolation level READ COMMITTED, not %', upper(current_setting('transaction_isolation'))
            USING ERRCODE = 'CR001';
    END IF;
    IF patience_ms > 0 THEN
        ignored := set_config('lock_timeout', patience_ms::text, true);
        PERFORM FROM "cerrojo"."lock" l WHERE l.name = of_name FOR NO KEY UPDATE;
    END IF;
    -- Nobody waits for the answer of a statement that has waited longer.
    ignored := set_config('lock_timeout', '1000', true);
    RETURN extract(epoch FROM clock_timestamp()) * 1000000;
END
$$;

-- What every operation does last. What others count on has to be on the disk when it is answered: a grant that a crash could take back would be
-- granted, with its token, to somebody else as well. What a crash may take back need not wait for the disk: a place in a line, which
-- the waiter's next request takes again; and a release that nobody waited for, without which the lock is held until its TTL ends.
-- Several operations in one transaction last if one of them does.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_end"(has_to_last boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    ignored text;
BEGIN
    IF has_to_last THEN
        ignored := set_config('cerrojo.lasts', 'yes', true);
        IF 'remote_apply' IN (current_setting('synchronous_commit'), current_setting('cerrojo.before', true)) THEN
            ignored := set_config('synchronous_commit', 'remote_apply', true);
        ELSIF current_setting('synchronous_commit') <> 'on' THEN
            ignored := set_config('synchronous_commit', 'on', true);
        END IF;
    ELSIF current_setting('cerrojo.lasts', true) IS DISTINCT FROM 'yes' AND current_setting('synchronous_commit') <> 'off' THEN
        ignored := set_config('cerrojo.before', current_setting('synchronous_commit'), true);
        ignored := set_config('synchronous_commit', 'off', true);
    END IF;
END
$$;

-- The WAL timeline in the high bits: after a promotion or a restore to a point in time tokens go on above all that were granted before.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_next_token"() RETURNS bigint
LANGUAGE sql VOLATILE
AS $$
    SELECT ('x' || left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8))::bit(32)::bigint * 1099511627776
        + pg_catalog.nextval('"cerrojo"."lock_token"')
$$;

-- Who has it, as others may know.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_held"(held "cerrojo"."lock", again_ms bigint) RETURNS "cerrojo"."lock_answer"
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    now timestamptz := clock_timestamp();
BEGIN
    RETURN ROW('held', NULL::bigint, json_build_object(
        'owner', left(held.owner::text, 8), 'token', held.token, 'identity', held.identity,
        'held_ms', (1000 * extract(epoch FROM now - held.granted_at))::bigint,
        'ends_ms', (1000 * extract(epoch FROM held.expires_at - now))::bigint,
        'broken', held.broken, 'again_ms', again_ms)::text)::"cerrojo"."lock_answer";
END
$$;

-- Tells a waiter that hears.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_tell"(waiter "cerrojo"."lock_waiter", word text, ms bigint, token bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF waiter.channel <> '' THEN
        PERFORM pg_notify(waiter.channel, concat_ws(' ', word, ms, waiter.asked, token, replace(waiter.owner::text, '-', '')));
    END IF;
END
$$;

-- The first `number` waiters ask again within `ms`, also when whoever has the lock now is never heard of again.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_warn"(of_name text, ms bigint, number integer) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    wake timestamptz := clock_timestamp() + ms * interval '1 ms';
    waiter "cerrojo"."lock_waiter";
BEGIN
    FOR waiter IN
        UPDATE "cerrojo"."lock_waiter" w SET wake_at = wake
        WHERE w.name = of_name AND w.wake_at > wake AND w.place IN (
            SELECT f.place FROM "cerrojo"."lock_waiter" f WHERE f.name = of_name ORDER BY f.place LIMIT number)
        RETURNING w.*
    LOOP
        PERFORM "cerrojo"."lock_tell"(waiter, 'wake', ms, NULL);
    END LOOP;
END
$$;

-- The first of those who are alive; the others before it leave.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_first"(of_name text) RETURNS "cerrojo"."lock_waiter"
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    waiter "cerrojo"."lock_waiter";
BEGIN
    LOOP
        SELECT w.* INTO waiter FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name ORDER BY w.place LIMIT 1;
        IF NOT FOUND OR waiter.alive_until > clock_timestamp() THEN
            RETURN waiter;
        END IF;
        DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name AND w.place = waiter.place;
    END LOOP;
END
$$;

-- Makes the owner whom the first live waiter is; without one the lock is free. The row is locked FOR UPDATE.
--
-- To begin with it is the waiter's for 2 s at most, until its first renewal: one that has died holds up nobody for longer. The two behind it
-- look after it.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_hand_over"(of_name text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    waiter "cerrojo"."lock_waiter" := "cerrojo"."lock_first"(of_name);
    ms bigint := least(waiter.ttl_ms, 2000);
    token bigint;
BEGIN
    IF waiter.owner IS NULL THEN
        UPDATE "cerrojo"."lock" l SET owner = NULL, waiting = false WHERE l.name = of_name;
        RETURN;
    END IF;
    DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name AND w.place = waiter.place;
    UPDATE "cerrojo"."lock" l
    SET owner = waiter.owner, token = "cerrojo"."lock_next_token"(), granted_at = clock_timestamp(),
        expires_at = clock_timestamp() + ms * interval '1 ms', ttl_ms = waiter.ttl_ms, broken = false,
        identity = waiter.identity,
        waiting = EXISTS (SELECT FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name)
    WHERE l.name = of_name
    RETURNING l.token INTO token;
    PERFORM "cerrojo"."lock_tell"(waiter, 'granted', ms, token);
    PERFORM "cerrojo"."lock_warn"(of_name, ms, 2);
END
$$;

-- Takes a place in the line, or gives a sign of life from it, and says who has the lock.
--
-- A waiter is gone when nothing has been heard of it for 30 s. It asks again each 5 to 10 s; soon after it came; and if it is one of the
-- first three, when the holder's TTL ends.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_join"(
    held "cerrojo"."lock", by_owner uuid, for_ms bigint, as_identity text, on_channel text, at_asked bigint
) RETURNS "cerrojo"."lock_answer"
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    now timestamptz := clock_timestamp();
    again_ms bigint := 10000 * (1 + random()) / 2;
    mine bigint;
    before bigint;
BEGIN
    SELECT w.place INTO mine FROM "cerrojo"."lock_waiter" w WHERE w.name = held.name AND w.owner = by_owner;
    IF NOT FOUND THEN
        mine := nextval('"cerrojo"."lock_token"');
        again_ms := least(again_ms, 2000);
        INSERT INTO "cerrojo"."lock_waiter" VALUES
            (held.name, mine, by_owner, for_ms, as_identity, on_channel, at_asked, now, now);
    END IF;
    SELECT count(*) INTO before FROM (
        SELECT FROM "cerrojo"."lock_waiter" w WHERE w.name = held.name AND w.place < mine LIMIT 3) AS earlier;
    IF before < 3 THEN
        again_ms := least(again_ms, 1 + (1000 * extract(epoch FROM held.expires_at - now))::bigint);
    END IF;
    UPDATE "cerrojo"."lock_waiter" w
    SET ttl_ms = for_ms, identity = as_identity, channel = on_channel, asked = at_asked,
        wake_at = now + again_ms * interval '1 ms', alive_until = now + interval '30 s'
    WHERE w.name = held.name AND w.place = mine;
    IF NOT held.waiting THEN
        UPDATE "cerrojo"."lock" l SET waiting = true WHERE l.name = held.name;
    END IF;
    RETURN "cerrojo"."lock_held"(held, greatest(again_ms, 0));
END
$$;
-- Acquires a batch of names, each for its owner: who holds it already is granted it again, with the same token and the TTL set anew.
--
-- One array for each column of the batch; names in order, each once. `channels`: NULL: the request does not wait; empty: it waits and
-- polls; else it waits, and is told there. `asked` is the asker's own time. `until_us`: when the server's clock shows more than that many
-- microseconds since the epoch, the asker has given up, and nothing is done: every outcome is then `late`. `patience_ms`: see lock_begin.
-- `table_oid`: what lock_about has said: tables that were made anew are another store, and grant nothing to those who know the old one.

-- One name that was not simply free. A row that somebody else is making is waited for for `making_ms`.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_ask"(
    of_name text, by_owner uuid, for_ms bigint, as_identity text, on_channel text, at_asked bigint, making_ms text
) RETURNS "cerrojo"."lock_answer"
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    held "cerrojo"."lock";
    busy "cerrojo"."lock_answer";
    granted "cerrojo"."lock_answer";
    ignored text;
    is_new boolean;
    -- Judged once for each lock that is taken: what ends between two looks at the clock must not be granted under the weaker lock.
    is_free boolean;
BEGIN
    busy.outcome := 'busy';
    granted.outcome := 'granted';
    SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name;
    is_new := NOT FOUND;
    IF is_new THEN
        -- Free at first, and granted below: a token taken here would have been taken before the row was locked.
        ignored := set_config('lock_timeout', making_ms, true);
        BEGIN
            INSERT INTO "cerrojo"."lock" (name) VALUES (of_name) ON CONFLICT DO NOTHING;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            RETURN busy;
        END;
        ignored := set_config('lock_timeout', '1000', true);
    ELSIF held.owner IS NOT NULL AND held.expires_at > clock_timestamp() THEN
        IF on_channel IS NULL AND (held.owner <> by_owner OR held.broken)
            AND held.expires_at <= clock_timestamp() + held.ttl_ms * interval '1 ms' THEN
            RETURN "cerrojo"."lock_held"(held, 0);
        END IF;
        -- A place in the line, and a new TTL, leave the key alone: a guarded transaction is in nobody's way here.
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
        -- Newcomers do not overtake: what is free is the first waiter's.
        IF is_free AND held.waiting AND ("cerrojo"."lock_first"(of_name)).owner <> by_owner THEN
            PERFORM "cerrojo"."lock_hand_over"(of_name);
            RETURN busy;
        END IF;
    END IF;
    IF NOT is_free THEN
        IF held.owner = by_owner AND NOT held.broken THEN
            UPDATE "cerrojo"."lock" l SET expires_at = clock_timestamp() + for_ms * interval '1 ms', ttl_ms = for_ms
            WHERE l.name = of_name;
            granted.token := held.token;
            RETURN granted;
        END IF;
        -- The clock was set back: nobody waits until it is there again.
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
    RETURNING l.token INTO granted.token;
    RETURN granted;
END
$$;

CREATE OR REPLACE FUNCTION "cerrojo"."lock_acquire"(
    names text[], owners uuid[], ttls_ms bigint[], identities text[], channels text[], asked bigint[], table_oid bigint, until_us bigint,
    patience_ms bigint,
    OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    free bigint[];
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
    -- A statement of its own, so that the next one sees what was committed before these rows were locked.
    free := ARRAY(
        SELECT r.request FROM unnest(names) WITH ORDINALITY AS r (name, request)
        JOIN "cerrojo"."lock" l ON l.name = r.name
        WHERE NOT l.waiting AND (l.owner IS NULL OR l.expires_at <= clock_timestamp())
        ORDER BY l.name FOR UPDATE OF l SKIP LOCKED);
    WITH granted AS (
        UPDATE "cerrojo"."lock" l
        SET owner = r.owner, token = "cerrojo"."lock_next_token"(), granted_at = clock_timestamp(),
            expires_at = clock_timestamp() + r.ttl_ms * interval '1 ms', ttl_ms = r.ttl_ms, broken = false,
            identity = r.identity
        FROM unnest(names, owners, ttls_ms, identities) WITH ORDINALITY AS r (name, owner, ttl_ms, identity, request)
        WHERE l.name = r.name AND r.request = ANY (free)
        RETURNING r.request, l.token)
    SELECT array_agg(g.request), array_agg('granted'::text), array_agg(g.token), array_agg(NULL::text)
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
        -- Once for all that are being made: the other names of the batch are not delayed.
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
-- Sets the TTL anew of what the owners hold. Never creates, and changes no key column: guarded transactions are in nobody's way here.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_renew"(
    names text[], owners uuid[], ttls_ms bigint[], patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    own bigint[];
    ask record;
BEGIN
    clock_us := "cerrojo"."lock_begin"(names[1], patience_ms);
    own := ARRAY(
        SELECT r.request FROM unnest(names, owners) WITH ORDINALITY AS r (name, owner, request)
        JOIN "cerrojo"."lock" l ON l.name = r.name
        WHERE l.owner = r.owner AND NOT l.broken AND l.expires_at > clock_timestamp()
        ORDER BY l.name FOR NO KEY UPDATE OF l SKIP LOCKED);
    WITH renewed AS (
        UPDATE "cerrojo"."lock" l SET expires_at = clock_timestamp() + r.ttl_ms * interval '1 ms', ttl_ms = r.ttl_ms
        FROM unnest(names, ttls_ms) WITH ORDINALITY AS r (name, ttl_ms, request)
        WHERE l.name = r.name AND r.request = ANY (own)
        RETURNING r.request, l.token)
    SELECT array_agg(r.request), array_agg('granted'::text), array_agg(r.token), array_agg(NULL::text)
    INTO requests, outcomes, tokens, held FROM renewed r;
    PERFORM "cerrojo"."lock_end"(requests IS NOT NULL);
    IF cardinality(requests) = cardinality(names) THEN
        RETURN;
    END IF;
    FOR ask IN
        SELECT r.request, CASE WHEN l.name IS NULL THEN 'gone' ELSE 'busy' END AS outcome
        FROM unnest(names, owners) WITH ORDINALITY AS r (name, owner, request)
        LEFT JOIN "cerrojo"."lock" l
            ON l.name = r.name AND l.owner = r.owner AND NOT l.broken AND l.expires_at > clock_timestamp()
        WHERE r.request <> ALL (own)
    LOOP
        requests := requests || ask.request;
        outcomes := outcomes || ask.outcome;
        tokens := tokens || NULL::bigint;
        held := held || NULL::text;
    END LOOP;
END
$$;
-- Takes back what the owners hold or wait for. Whoever is first in a line is made the owner in the same transaction.

-- Takes an owner that does not hold the lock out of the line. Its request may be in a transaction that is not over, the connection being lost:
-- then the row is locked, or is being made, and the owner asks again.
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
    IF NOT FOUND OR held.owner = by_owner THEN
        RETURN 'busy';
    END IF;
    DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name AND w.owner = by_owner;
    -- Whoever moves up looks after the holder, as those before it did.
    IF FOUND AND held.owner IS NOT NULL AND held.expires_at > clock_timestamp() THEN
        PERFORM "cerrojo"."lock_warn"(of_name, 1 + (1000 * extract(epoch FROM held.expires_at - clock_timestamp()))::bigint, 3);
    ELSIF FOUND THEN
        PERFORM "cerrojo"."lock_warn"(of_name, 0, 1);
    END IF;
    RETURN 'gone';
END
$$;

CREATE OR REPLACE FUNCTION "cerrojo"."lock_release"(
    names text[], owners uuid[], patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    own bigint[];
    outcome text;
    is_lasting boolean := false;
    ask record;
BEGIN
    clock_us := "cerrojo"."lock_begin"(names[1], patience_ms);
    own := ARRAY(
        SELECT r.request FROM unnest(names, owners) WITH ORDINALITY AS r (name, owner, request)
        JOIN "cerrojo"."lock" l ON l.name = r.name
        WHERE l.owner = r.owner ORDER BY l.name FOR UPDATE OF l SKIP LOCKED);
    WITH released AS (
        UPDATE "cerrojo"."lock" l SET owner = NULL
        FROM unnest(names) WITH ORDINALITY AS r (name, request)
        WHERE l.name = r.name AND r.request = ANY (own) AND NOT l.waiting
        RETURNING r.request, l.expires_at > clock_timestamp() AS was_live)
    SELECT array_agg(r.request), array_agg(CASE WHEN r.was_live THEN 'released' ELSE 'gone' END),
        array_agg(NULL::bigint), array_agg(NULL::text)
    INTO requests, outcomes, tokens, held FROM released r;
    IF cardinality(requests) = cardinality(names) THEN
        PERFORM "cerrojo"."lock_end"(false);
        RETURN;
    END IF;
    FOR ask IN
        SELECT r.*, r.request = ANY (own) AS is_own, l.expires_at > clock_timestamp() AS is_live
        FROM unnest(names, owners) WITH ORDINALITY AS r (name, owner, request)
        LEFT JOIN "cerrojo"."lock" l ON l.name = r.name
        WHERE requests IS NULL OR r.request <> ALL (requests) ORDER BY r.name
    LOOP
        IF ask.is_own THEN
            PERFORM "cerrojo"."lock_hand_over"(ask.name);
            outcome := CASE WHEN ask.is_live THEN 'released' ELSE 'gone' END;
        ELSE
            outcome := "cerrojo"."lock_leave"(ask.name, ask.owner);
        END IF;
        requests := requests || ask.request;
        outcomes := outcomes || outcome;
        tokens := tokens || NULL::bigint;
        held := held || NULL::text;
        is_lasting := is_lasting OR ask.is_own;
    END LOOP;
    PERFORM "cerrojo"."lock_end"(is_lasting);
END
$$;
-- Takes a name from its holder, who is told; nothing is told when nobody has it. `at_once`: it is the next one's now; else no renewal is
-- taken any more.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_break"(of_name text, at_once boolean) RETURNS SETOF "cerrojo"."lock_answer"
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    held "cerrojo"."lock";
    answer "cerrojo"."lock_answer";
BEGIN
    PERFORM "cerrojo"."lock_begin"(NULL, 0);
    IF NOT EXISTS (
        SELECT FROM "cerrojo"."lock" l
        WHERE l.name = of_name AND l.owner IS NOT NULL AND l.expires_at > clock_timestamp()) THEN
        RETURN;
    END IF;
    IF at_once THEN
        SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name FOR UPDATE SKIP LOCKED;
    ELSE
        SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name FOR NO KEY UPDATE SKIP LOCKED;
    END IF;
    IF NOT FOUND THEN
        answer.outcome := 'busy';
        RETURN NEXT answer;
    ELSIF held.owner IS NOT NULL AND held.expires_at > clock_timestamp() THEN
        held.broken := true;
        RETURN NEXT "cerrojo"."lock_held"(held, 0);
        IF at_once THEN
            PERFORM "cerrojo"."lock_hand_over"(of_name);
        ELSE
            UPDATE "cerrojo"."lock" l SET broken = true WHERE l.name = of_name;
        END IF;
        PERFORM "cerrojo"."lock_end"(true);
    END IF;
END
$$;
-- The first statement of a transaction that only the holder of a lock may make, in the same database:
--
--     BEGIN;
--     SELECT "cerrojo"."lock_guard"(name, owner, token);
--     ...
--     COMMIT;
--
-- It fails with SQLSTATE CR002 (stale: a greater token has been granted, which is the error's detail) or CR003 (not held any more) when the lock
-- is not the owner's by this very token. Otherwise nobody is granted the lock until the transaction has ended, whatever the clocks say: a grant
-- locks the row FOR UPDATE, which waits for the lock that is taken here. Renewals pass.
--
-- A client that is idle inside the transaction for longer than the TTL, frozen or cut off, is disconnected by the server, and its transaction has
-- changed nothing; so is one that does not read what it has asked for. A shorter limit that the session has already stays.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_guard"(of_name text, by_owner uuid, with_token bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    ignored text;
    for_ms bigint;
    greatest_token bigint;
    time_limit text;
BEGIN
    SELECT l.ttl_ms INTO for_ms FROM "cerrojo"."lock" l
    WHERE l.name = of_name AND l.owner = by_owner AND l.token = with_token AND l.expires_at > clock_timestamp()
    FOR KEY SHARE;
    IF FOUND THEN
        FOREACH time_limit IN ARRAY ARRAY['idle_in_transaction_session_timeout', 'tcp_user_timeout'] LOOP
            -- One of them is shown without its unit.
            IF current_setting(time_limit) = '0'
                OR 1000 * extract(epoch FROM regexp_replace(current_setting(time_limit), '^(\d+)$', '\1ms')::interval) > for_ms THEN
                ignored := set_config(time_limit, for_ms::text, true);
            END IF;
        END LOOP;
        RETURN;
    END IF;
    SELECT l.token INTO greatest_token FROM "cerrojo"."lock" l WHERE l.name = of_name;
    IF greatest_token > with_token THEN
        RAISE EXCEPTION 'stale: token % was presented, % has been granted already', with_token, greatest_token
            USING ERRCODE = 'CR002', DETAIL = greatest_token::text;
    END IF;
    RAISE EXCEPTION 'the lock is not held by this owner any more' USING ERRCODE = 'CR003';
END
$$;
-- Who holds what, as others may know it. All of an owner would let them release.
CREATE OR REPLACE VIEW "cerrojo"."lock_holding" AS
    SELECT l.name, left(l.owner::text, 8) AS owner, l.token, l.identity,
        (1000 * extract(epoch FROM clock_timestamp() - l.granted_at))::bigint AS held_ms,
        (1000 * extract(epoch FROM l.expires_at - clock_timestamp()))::bigint AS ends_ms, l.broken
    FROM "cerrojo"."lock" l
    WHERE l.owner IS NOT NULL AND l.expires_at > clock_timestamp();

-- Up to `number` names behind `after`, by name.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_holders"(after text, number bigint) RETURNS SETOF "cerrojo"."lock_holding"
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT h.* FROM "cerrojo"."lock_holding" h WHERE h.name > after ORDER BY h.name LIMIT number $$;

-- Who holds this name.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_holder"(of_name text) RETURNS SETOF "cerrojo"."lock_holding"
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT h.* FROM "cerrojo"."lock_holding" h WHERE h.name = of_name $$;
-- Looks at up to `number` names behind `after`, by name, and removes those that have been free for as long as `idle_ms`, and waiters that
-- are gone. Tokens come from a sequence, so they do not start anew. Rows that somebody's transaction holds are left for another time.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_prune"(
    after text, number bigint, idle_ms bigint, OUT removed bigint, OUT seen bigint, OUT last text
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    free text[];
BEGIN
    PERFORM "cerrojo"."lock_begin"(NULL, 0);
    SELECT count(*), max(s.name) INTO seen, last FROM (
        SELECT l.name FROM "cerrojo"."lock" l WHERE l.name > after ORDER BY l.name LIMIT number) AS s;
    free := ARRAY(
        SELECT l.name FROM "cerrojo"."lock" l
        WHERE l.name > after AND l.name <= last AND (l.owner IS NULL OR l.expires_at <= clock_timestamp())
            AND l.granted_at <= clock_timestamp() - idle_ms * interval '1 ms'
        ORDER BY l.name FOR UPDATE SKIP LOCKED);
    DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = ANY (free) AND w.alive_until <= clock_timestamp();
    DELETE FROM "cerrojo"."lock" l
    WHERE l.name = ANY (free) AND NOT EXISTS (SELECT FROM "cerrojo"."lock_waiter" w WHERE w.name = l.name);
    GET DIAGNOSTICS removed = ROW_COUNT;
    PERFORM "cerrojo"."lock_end"(false);
END
$$;
-- Says that the schema is there, and closes it to all but its owner. grant.sql opens it to a role. A store that was brought here from
-- another cluster becomes another store: its tokens begin anew.

REVOKE ALL ON FUNCTION "cerrojo"."lock_about", "cerrojo"."lock_begin", "cerrojo"."lock_end", "cerrojo"."lock_next_token", "cerrojo"."lock_held",
    "cerrojo"."lock_tell", "cerrojo"."lock_warn", "cerrojo"."lock_first", "cerrojo"."lock_hand_over", "cerrojo"."lock_join",
    "cerrojo"."lock_ask", "cerrojo"."lock_acquire", "cerrojo"."lock_renew", "cerrojo"."lock_leave", "cerrojo"."lock_release",
    "cerrojo"."lock_break", "cerrojo"."lock_guard", "cerrojo"."lock_holders", "cerrojo"."lock_holder", "cerrojo"."lock_prune"
    FROM PUBLIC;

INSERT INTO "cerrojo"."lock_store" AS s (version, cluster) SELECT 1, system_identifier FROM pg_control_system()
ON CONFLICT (one) DO UPDATE SET version = excluded.version, cluster = excluded.cluster,
    store_id = CASE WHEN s.cluster = excluded.cluster THEN s.store_id ELSE excluded.store_id END;
-- What a role needs to use the locks, and no more.
GRANT USAGE ON SCHEMA "cerrojo" TO "client";
GRANT EXECUTE ON FUNCTION "cerrojo"."lock_about", "cerrojo"."lock_acquire", "cerrojo"."lock_renew", "cerrojo"."lock_release",
    "cerrojo"."lock_break", "cerrojo"."lock_guard", "cerrojo"."lock_holders", "cerrojo"."lock_holder", "cerrojo"."lock_prune"
    TO "client";
COMMIT;

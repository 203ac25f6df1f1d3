-- Steps that operations share, including those on the queue of waiters. Clients call none of them. The calling function has
-- locked the name's row.

-- Starts an operation: checks the isolation level, and runs lock_live if needed (life.sql). Returns the time in microseconds
-- since 1970. The first statements of lock_acquire_one and lock_give_back_one check both conditions themselves.
--
-- A batch never waits for a row. A request that is alone may wait for `patience_ms`, and then fails. It waits for
-- sessions that change the row, not for guarded transactions.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_begin"(of_name text, patience_ms bigint) RETURNS bigint
LANGUAGE plpgsql
AS $$
DECLARE
    ignored text;
BEGIN
    -- Every statement has to see what was committed before it locked a row.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'locks need the isolation level READ COMMITTED, not %', upper(current_setting('transaction_isolation'))
            USING ERRCODE = 'CR001';
    END IF;
    IF NOT EXISTS (SELECT FROM "cerrojo"."lock_life" l WHERE l.one AND l.life = "cerrojo"."lock_life"()) THEN
        PERFORM "cerrojo"."lock_live"();
    END IF;
    IF patience_ms > 0 THEN
        ignored := set_config('lock_timeout', patience_ms::text, true);
        PERFORM FROM "cerrojo"."lock" l WHERE l.name = of_name FOR NO KEY UPDATE;
    END IF;
    -- Limit lock waits to 1 s. After a longer wait, the client would no longer be waiting for the answer.
    ignored := set_config('lock_timeout', '1000', true);
    RETURN "cerrojo"."lock_micros"(clock_timestamp());
END
$$;

-- Ends an operation by choosing whether its commit is synchronous. A grant must be durable before it is reported: if a crash lost
-- it, another client could get the same lock and token. Two changes may commit asynchronously. A lost place in the queue is
-- recreated by the waiter's next request. A lost release only leaves the lock held until its TTL ends, unless it has handed the
-- lock over: see lock_grant_next. A transaction with several operations is durable if any of them needs it.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_end"(has_to_last boolean) RETURNS void
LANGUAGE plpgsql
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

-- The next fencing token. A promoted server grants greater tokens than the old primary, even if that still runs: see lock_leap.
-- The `init` of every release installs this formula, so it can never change.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_next_token"() RETURNS bigint
LANGUAGE sql VOLATILE
AS $$
    SELECT ('x' || "cerrojo"."lock_wal"())::bit(32)::bigint * 1099511627776
        + pg_catalog.nextval('"cerrojo"."lock_token"')
$$;

-- A time as clients know it: microseconds since the epoch.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_micros"(at timestamptz) RETURNS bigint
LANGUAGE sql STABLE
AS $$ SELECT (1000000 * pg_catalog.date_part('epoch', at))::bigint $$;

-- The expiry time after a renewal: at least 1 microsecond later than before. If the clock was set back, the old expiry is first
-- cut to one TTL from now.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_later"(ends timestamptz, ttl_ms bigint, for_ms bigint) RETURNS timestamptz
LANGUAGE sql VOLATILE
AS $$
    SELECT greatest(least(ends, pg_catalog.clock_timestamp() + ttl_ms * interval '1 ms') + interval '1 us',
        pg_catalog.clock_timestamp() + for_ms * interval '1 ms')
$$;

-- The TTL that belongs to the end that lock_later returns.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_longer"(ends timestamptz, ttl_ms bigint, for_ms bigint) RETURNS bigint
LANGUAGE sql VOLATILE
AS $$
    SELECT greatest(for_ms, least(ttl_ms, 1 + (1000 * pg_catalog.date_part('epoch', ends - pg_catalog.clock_timestamp()))::bigint))
$$;

-- The identity that marks a group's row (group.sql). No client has this identity, because clients write JSON without spaces.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_group_identity"() RETURNS text
LANGUAGE sql IMMUTABLE
AS $$ SELECT '[null, null, "shared"]' $$;

CREATE OR REPLACE FUNCTION "cerrojo"."lock_is_group"(owner uuid, identity text) RETURNS boolean
LANGUAGE sql IMMUTABLE
AS $$ SELECT owner IS NOT NULL AND identity = "cerrojo"."lock_group_identity"() $$;

-- The share that a waiter asks for, or NULL for an exclusive lock. It is stored in the identity, because adding a column would
-- wait for long transactions, such as a dump, and block all clients meanwhile.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_wish"(identity text) RETURNS text
LANGUAGE sql IMMUTABLE
AS $$ SELECT nullif(pg_catalog.split_part(identity, pg_catalog.chr(10), 2), '') $$;

-- When a waiter came, in the form of lock_micros. This is the third line of its identity.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_since"(identity text) RETURNS bigint
LANGUAGE sql IMMUTABLE
AS $$ SELECT nullif(pg_catalog.split_part(identity, pg_catalog.chr(10), 3), '')::bigint $$;

-- Whether a waiter is alive: it has sent a request recently, and its connection is open. If its channel ends in `+`, the
-- listening session holds an advisory lock on the channel name, so a free advisory lock means a closed connection.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_is_there"(waiter "cerrojo"."lock_waiter") RETURNS boolean
LANGUAGE sql VOLATILE
AS $$
    SELECT CASE WHEN waiter.alive_until <= pg_catalog.clock_timestamp() THEN false WHEN pg_catalog.right(waiter.channel, 1) <> '+' THEN true
        ELSE NOT pg_catalog.pg_try_advisory_xact_lock_shared(pg_catalog.hashtextextended(waiter.channel, 0)) END
$$;

-- How many ms a lease handed to a waiter lasts until its first renewal. A waiter that has long been silent gets less. If it is
-- dead, it then blocks the queue only a little beyond its `alive_until`.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_provisional"(waiter "cerrojo"."lock_waiter") RETURNS bigint
LANGUAGE sql VOLATILE
AS $$
    SELECT least(waiter.ttl_ms, 2000, greatest(1000, (1000 * pg_catalog.date_part('epoch', waiter.alive_until - pg_catalog.clock_timestamp()))::bigint))
$$;

-- The holder, or the earliest of several, as other clients may see it.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_held"(held "cerrojo"."lock", again_ms bigint) RETURNS "cerrojo"."lock_answer"
LANGUAGE plpgsql
AS $$
DECLARE
    now timestamptz := clock_timestamp();
BEGIN
    IF "cerrojo"."lock_is_group"(held.owner, held.identity) THEN
        RETURN "cerrojo"."lock_earliest"(held, again_ms);
    END IF;
    RETURN ROW('held', NULL::bigint, json_build_object(
        'owner', left(held.owner::text, 8), 'token', held.token, 'identity', held.identity,
        'held_ms', (1000 * date_part('epoch', now - held.granted_at))::bigint,
        'ends_ms', (1000 * date_part('epoch', held.expires_at - now))::bigint,
        'ends_us', "cerrojo"."lock_micros"(held.expires_at),
        'broken', held.broken, 'again_ms', again_ms)::text)::"cerrojo"."lock_answer";
END
$$;

-- Notifies a waiter that listens. NOTIFY is part of the commit, so it never announces an uncommitted grant.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_tell"(waiter "cerrojo"."lock_waiter", word text, ms bigint, token bigint) RETURNS void
LANGUAGE plpgsql
AS $$
DECLARE
    ignored text;
BEGIN
    IF waiter.channel <> '' THEN
        ignored := pg_notify(waiter.channel, concat_ws(' ', word, ms, waiter.asked, token, replace(waiter.owner::text, '-', '')));
    END IF;
END
$$;

-- Tells the first `number` waiters to ask again within `ms`, so that they notice if the holder has died.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_warn"(of_name text, ms bigint, number integer) RETURNS void
LANGUAGE plpgsql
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

-- The first live waiter. Dead waiters before it are removed.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_first"(of_name text) RETURNS "cerrojo"."lock_waiter"
LANGUAGE plpgsql
AS $$
DECLARE
    waiter "cerrojo"."lock_waiter";
BEGIN
    LOOP
        SELECT w.* INTO waiter FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name ORDER BY w.place LIMIT 1;
        IF NOT FOUND OR "cerrojo"."lock_is_there"(waiter) THEN
            RETURN waiter;
        END IF;
        DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name AND w.place = waiter.place;
    END LOOP;
END
$$;

-- Grants the lock to the first live waiter, and to the next ones that can share it. Without a waiter, it frees the lock. The
-- caller has locked the row FOR UPDATE.
--
-- The grant is provisional: it lasts for 2 s at most, until its first renewal. So a dead waiter delays nobody for longer. The
-- next two waiters are told to ask again by then.
--
-- Returns whether the commit has to be durable. It need not be if the waiter renews the lease before anyone uses it, because the
-- commit of that renewal makes all earlier ones durable. A client whose channel begins with `cerrojo_2_` does so whenever it gets
-- less than its TTL. Clients of earlier releases may use the lease at once.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_grant_next"(of_name text) RETURNS boolean
LANGUAGE plpgsql
AS $$
DECLARE
    waiter "cerrojo"."lock_waiter" := "cerrojo"."lock_first"(of_name);
    ms bigint := "cerrojo"."lock_provisional"(waiter);
    now timestamptz := clock_timestamp();
    last_wake timestamptz;
    token bigint;
    ignored text;
BEGIN
    IF waiter.owner IS NULL THEN
        UPDATE "cerrojo"."lock" l SET owner = NULL, waiting = false WHERE l.name = of_name;
        RETURN false;
    ELSIF "cerrojo"."lock_wish"(waiter.identity) IS NOT NULL THEN
        PERFORM "cerrojo"."lock_admit"("cerrojo"."lock_new_group"(of_name));
        RETURN true;
    END IF;
    DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name AND w.place = waiter.place;
    SELECT max(n.wake_at) INTO last_wake FROM (
        SELECT w.wake_at FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name AND w.place > waiter.place ORDER BY w.place LIMIT 2) n;
    UPDATE "cerrojo"."lock" l
    SET owner = waiter.owner, token = "cerrojo"."lock_next_token"(), granted_at = now,
        expires_at = now + ms * interval '1 ms', ttl_ms = waiter.ttl_ms, broken = false,
        identity = split_part(waiter.identity, chr(10), 1), waiting = last_wake IS NOT NULL
    WHERE l.name = of_name
    RETURNING l.token INTO token;
    ignored := "cerrojo"."lock_tell"(waiter, 'granted', ms, token);
    IF last_wake > now + ms * interval '1 ms' THEN
        PERFORM "cerrojo"."lock_warn"(of_name, ms, 2);
    END IF;
    RETURN NOT (ms < waiter.ttl_ms AND starts_with(waiter.channel, 'cerrojo_2_'));
END
$$;

-- lock_grant_next for a caller whose commit is durable anyway. The `init` of each earlier release replaces this function, so its
-- result type cannot change.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_hand_over"(of_name text) RETURNS void
LANGUAGE sql VOLATILE
AS $$ SELECT "cerrojo"."lock_grant_next"(of_name) $$;

-- Joins the queue or records a heartbeat, and reports the holder.
--
-- A waiter loses its place after 6 s without a request, and then joins at the back. It asks again every 2.5 to 3 s. It asks
-- sooner just after joining, when the place ahead of it expires, and, if it is among the first three, when the lease expires. A
-- waiter removed by lock_dismiss is told `is_removed` once.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_join"(
    held "cerrojo"."lock", by_owner uuid, for_ms bigint, as_identity text, on_channel text, at_asked bigint
) RETURNS "cerrojo"."lock_answer"
LANGUAGE plpgsql
AS $$
DECLARE
    now timestamptz := clock_timestamp();
    again_ms bigint := 2500 + 500 * random();
    own "cerrojo"."lock_waiter";
    mine bigint;
    since bigint := "cerrojo"."lock_micros"(now);
    is_removed boolean := false;
    -- Until when the three nearest places ahead are kept, the nearest first.
    ahead timestamptz[];
    noted text;
    answer "cerrojo"."lock_answer";
BEGIN
    FOR own IN SELECT w.* FROM "cerrojo"."lock_waiter" w WHERE w.name IN (held.name, '') AND w.owner = by_owner LOOP
        IF own.name = '' THEN
            is_removed := is_removed OR own.alive_until > now;
        ELSIF own.alive_until > now THEN
            mine := own.place;
            since := "cerrojo"."lock_since"(own.identity);
        ELSE
            DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = held.name AND w.place = own.place;
        END IF;
    END LOOP;
    IF mine IS NULL AND is_removed THEN
        answer := "cerrojo"."lock_held"(held, 0);
        DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = '' AND w.owner = by_owner AND answer.outcome = 'held';
        answer.held := (answer.held::jsonb || '{"is_removed": true}')::text;
        RETURN answer;
    END IF;
    ahead := ARRAY(
        SELECT w.alive_until FROM "cerrojo"."lock_waiter" w
        WHERE w.name = held.name AND w.place < coalesce(mine, 9223372036854775807) AND w.alive_until > now ORDER BY w.place DESC LIMIT 3);
    again_ms := least(again_ms, CASE WHEN mine IS NULL THEN 2000 END, 1 + (1000 * date_part('epoch',
        least(ahead[1], CASE WHEN cardinality(ahead) < 3 THEN held.expires_at END) - now))::bigint);
    noted := concat(split_part(as_identity, chr(10), 1), chr(10), "cerrojo"."lock_wish"(as_identity), chr(10), since);
    IF mine IS NULL THEN
        INSERT INTO "cerrojo"."lock_waiter" VALUES (
            held.name, nextval('"cerrojo"."lock_token"'), by_owner, for_ms, noted, on_channel, at_asked,
            now + again_ms * interval '1 ms', now + interval '6 s');
    ELSE
        UPDATE "cerrojo"."lock_waiter" w
        SET ttl_ms = for_ms, channel = on_channel, asked = at_asked, identity = noted,
            wake_at = now + again_ms * interval '1 ms', alive_until = now + interval '6 s'
        WHERE w.name = held.name AND w.place = mine;
    END IF;
    IF NOT held.waiting THEN
        UPDATE "cerrojo"."lock" l SET waiting = true WHERE l.name = held.name;
    END IF;
    RETURN "cerrojo"."lock_held"(held, greatest(again_ms, 0));
END
$$;

-- Requests of readers and of holders of permits. Clients call lock_sharing, at the end of this file. It locks the name's row and
-- passes it to the other functions as `held`.

-- Builds the answer `granted`, with the expiry time and the share.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_granted"(token bigint, ends timestamptz, share text) RETURNS "cerrojo"."lock_answer"
LANGUAGE sql STABLE
AS $$ SELECT 'granted', token, "cerrojo"."lock_micros"(ends)::text || ' ' || share $$;

-- Renews the owner's lease, exclusive or shared. lock_renew ignores shares, because older clients would treat them as exclusive.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_prolong"(held "cerrojo"."lock", by_owner uuid, for_ms bigint) RETURNS "cerrojo"."lock_answer"
LANGUAGE plpgsql
AS $$
DECLARE
    lease record;
BEGIN
    IF held.owner = by_owner THEN
        UPDATE "cerrojo"."lock" l
        SET expires_at = "cerrojo"."lock_later"(l.expires_at, l.ttl_ms, for_ms), ttl_ms = "cerrojo"."lock_longer"(l.expires_at, l.ttl_ms, for_ms)
        WHERE l.name = held.name AND NOT l.broken AND l.expires_at > clock_timestamp()
        RETURNING l.token, l.expires_at, 'exclusive'::text AS share INTO lease;
    ELSE
        UPDATE "cerrojo"."lock_share" s
        SET expires_at = "cerrojo"."lock_later"(s.expires_at, s.ttl_ms, for_ms), ttl_ms = "cerrojo"."lock_longer"(s.expires_at, s.ttl_ms, for_ms)
        WHERE s.name = held.name AND s.owner = by_owner AND s.of_group = held.owner
            AND NOT (s.broken OR held.broken) AND s.expires_at > clock_timestamp()
        RETURNING s.token, s.expires_at, s.share INTO lease;
    END IF;
    IF NOT FOUND THEN
        RETURN ROW('gone', NULL, NULL)::"cerrojo"."lock_answer";
    END IF;
    RETURN "cerrojo"."lock_granted"(lease.token, lease.expires_at, lease.share);
END
$$;

-- As lock_give_back, for a name that a group has.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_quit"(held "cerrojo"."lock", by_owner uuid, ends bigint) RETURNS "cerrojo"."lock_answer"
LANGUAGE plpgsql
AS $$
DECLARE
    own "cerrojo"."lock_share";
BEGIN
    SELECT s.* INTO own FROM "cerrojo"."lock_share" s WHERE s.name = held.name AND s.owner = by_owner AND s.of_group = held.owner;
    IF NOT FOUND OR own.broken OR held.broken THEN
        DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = held.name AND w.owner = by_owner;
    END IF;
    IF own.token IS NULL THEN
        RETURN ROW('gone', NULL, coalesce(("cerrojo"."lock_earliest"(held, 0)).held, 'null'))::"cerrojo"."lock_answer";
    ELSIF NOT "cerrojo"."lock_ends_as"(own.granted_at, own.expires_at, ends) THEN
        RETURN ROW('renewed', NULL, "cerrojo"."lock_shown"(own, 0, true))::"cerrojo"."lock_answer";
    ELSIF "cerrojo"."lock_drop"(held.name, ARRAY[by_owner]) = '{}' THEN
        RETURN ROW('busy', NULL, NULL)::"cerrojo"."lock_answer";
    END IF;
    RETURN ROW(CASE WHEN own.expires_at > clock_timestamp() THEN 'released' ELSE 'gone' END, NULL, NULL)::"cerrojo"."lock_answer";
END
$$;

-- Makes an exclusive lease the first share of a new group, with the same token and end. A share stays as it is.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_downgrade"(held "cerrojo"."lock", by_owner uuid) RETURNS "cerrojo"."lock_answer"
LANGUAGE plpgsql
AS $$
DECLARE
    own "cerrojo"."lock_share" := "cerrojo"."lock_own"(held, by_owner);
    new_group uuid;
BEGIN
    IF held.owner = by_owner AND NOT held.broken AND held.expires_at > clock_timestamp() THEN
        -- No reader enters beside a guarded transaction of the writer.
        PERFORM FROM "cerrojo"."lock" l WHERE l.name = held.name FOR UPDATE SKIP LOCKED;
        IF NOT FOUND THEN
            RETURN ROW('busy', NULL, NULL)::"cerrojo"."lock_answer";
        END IF;
        new_group := ("cerrojo"."lock_new_group"(held.name)).owner;
        INSERT INTO "cerrojo"."lock_share" AS s VALUES (
            held.name, by_owner, new_group, 'shared', held.token, held.granted_at, held.expires_at, held.ttl_ms, false, held.identity)
        RETURNING s.* INTO own;
    ELSIF own.token IS NULL THEN
        RETURN ROW('gone', NULL, NULL)::"cerrojo"."lock_answer";
    END IF;
    RETURN "cerrojo"."lock_granted"(own.token, own.expires_at, own.share);
END
$$;

-- Detects disagreement on the total of permits. Returns the total of a live holder or of the first waiter for permits if it
-- differs from the total in `wish`, and otherwise NULL.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_dissent"(held "cerrojo"."lock", by_owner uuid, wish text, total integer) RETURNS integer
LANGUAGE plpgsql
AS $$
DECLARE
    wished integer := "cerrojo"."lock_total"(wish);
    waiter record;
BEGIN
    IF wished = 0 THEN
        RETURN NULL;
    ELSIF total NOT IN (0, wished) AND ("cerrojo"."lock_earliest"(held, 0)).outcome = 'held' THEN
        RETURN total;
    ELSIF NOT held.waiting THEN
        RETURN NULL;
    END IF;
    SELECT w.owner, "cerrojo"."lock_total"("cerrojo"."lock_wish"(w.identity)) AS total INTO waiter FROM "cerrojo"."lock_waiter" w
    WHERE w.name = held.name AND "cerrojo"."lock_wish"(w.identity) <> 'shared' AND "cerrojo"."lock_is_there"(w)
    ORDER BY w.place LIMIT 1;
    RETURN CASE WHEN waiter.owner <> by_owner THEN nullif(waiter.total, wished) END;
END
$$;

-- Acquires a share for an owner without a lease. lock_settle has run, so if waiters remain, the first does not fit and blocks all
-- later requests.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_enter"(
    held "cerrojo"."lock", taken bigint, total integer, by_owner uuid, wish text, for_ms bigint, as_identity text, on_channel text, at_asked bigint
) RETURNS "cerrojo"."lock_answer"
LANGUAGE plpgsql
AS $$
DECLARE
    other_total integer := "cerrojo"."lock_dissent"(held, by_owner, wish, total);
    is_group boolean := "cerrojo"."lock_is_group"(held.owner, held.identity);
    granted "cerrojo"."lock_share";
BEGIN
    IF other_total IS NOT NULL THEN
        DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = held.name AND w.owner = by_owner;
        RETURN ROW('total', other_total, NULL)::"cerrojo"."lock_answer";
    END IF;
    IF NOT is_group AND (held.owner IS NULL OR held.expires_at <= clock_timestamp()) THEN
        PERFORM FROM "cerrojo"."lock" l WHERE l.name = held.name AND NOT l.waiting FOR UPDATE SKIP LOCKED;
        IF NOT FOUND THEN
            RETURN ROW('busy', NULL, NULL)::"cerrojo"."lock_answer";
        END IF;
        held := "cerrojo"."lock_new_group"(held.name);
        is_group := true;
    END IF;
    IF is_group AND NOT held.waiting AND "cerrojo"."lock_fits"(held, by_owner, wish, taken, total) THEN
        granted := "cerrojo"."lock_grant"(held, by_owner, wish, as_identity, for_ms, for_ms);
        RETURN "cerrojo"."lock_granted"(granted.token, granted.expires_at, wish);
    ELSIF on_channel IS NULL THEN
        RETURN "cerrojo"."lock_held"(held, 0);
    ELSIF is_group THEN
        held.expires_at := "cerrojo"."lock_next_end"(held);
    END IF;
    RETURN "cerrojo"."lock_join"(held, by_owner, for_ms, as_identity || chr(10) || wish, on_channel, at_asked);
END
$$;

-- Locks a name's row. With `making_ms` it inserts a missing row, as lock_ask does. Returns NULL if there is no row, and false if
-- another transaction has locked it.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_open"(of_name text, making_ms text) RETURNS boolean
LANGUAGE plpgsql
AS $$
DECLARE
    ignored text;
BEGIN
    PERFORM FROM "cerrojo"."lock" l WHERE l.name = of_name FOR NO KEY UPDATE SKIP LOCKED;
    IF FOUND THEN
        RETURN true;
    ELSIF EXISTS (SELECT FROM "cerrojo"."lock" l WHERE l.name = of_name) THEN
        RETURN false;
    ELSIF making_ms IS NULL THEN
        RETURN NULL;
    END IF;
    BEGIN
        ignored := set_config('lock_timeout', making_ms, true);
        INSERT INTO "cerrojo"."lock" (name) VALUES (of_name) ON CONFLICT DO NOTHING;
        ignored := set_config('lock_timeout', '1000', true);
    EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
        RETURN false;
    END;
    PERFORM FROM "cerrojo"."lock" l WHERE l.name = of_name FOR NO KEY UPDATE SKIP LOCKED;
    RETURN FOUND;
END
$$;

-- A batch in which a name may come many times, each with another owner. A name's acquisitions run after its other requests.
--
-- `verbs`: `renew`, `release`, `downgrade`, or the share to acquire: `shared`, or permits such as `2/4`. `times`: the TTL in ms;
-- for a release, `ends` of lock_give_back. The rest is as for lock_acquire. Only an acquisition and a downgrade can be late.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_sharing"(
    names text[], owners uuid[], times bigint[], identities text[], channels text[], asked bigint[], verbs text[], table_oid bigint,
    until_us bigint, patience_ms bigint,
    OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off SET enable_bitmapscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    making_ms text := '50';
    is_lasting boolean := false;
    is_open boolean;
    is_settled boolean;
    one record;
    load record;
    place bigint;
    verb text;
    lock_row "cerrojo"."lock";
    answer "cerrojo"."lock_answer";
BEGIN
    IF table_oid <> '"cerrojo"."lock"'::regclass::oid::bigint THEN
        RAISE EXCEPTION 'these tables are another store than those that were greeted' USING ERRCODE = 'CR006';
    END IF;
    clock_us := "cerrojo"."lock_begin"(names[1], patience_ms);
    FOR one IN
        SELECT r.name, array_agg(r.request ORDER BY a.acquires, r.request) AS requests, bool_or(a.acquires) AS acquires
        FROM unnest(names, verbs) WITH ORDINALITY AS r (name, verb, request),
            LATERAL (SELECT r.verb NOT IN ('renew', 'release', 'downgrade')) AS a (acquires)
        GROUP BY r.name ORDER BY r.name COLLATE "C"
    LOOP
        is_open := "cerrojo"."lock_open"(one.name, CASE WHEN one.acquires AND clock_us <= until_us THEN making_ms END);
        is_settled := false;
        IF NOT is_open THEN
            making_ms := '1';
        END IF;
        FOREACH place IN ARRAY one.requests LOOP
            verb := verbs[place];
            SELECT l.* INTO lock_row FROM "cerrojo"."lock" l WHERE l.name = one.name AND is_open;
            IF clock_us > until_us AND verb NOT IN ('renew', 'release') THEN
                answer := ROW('late', NULL, NULL);
            ELSIF NOT is_open THEN
                answer := ROW('busy', NULL, NULL);
            ELSIF verb = 'release' AND "cerrojo"."lock_is_group"(lock_row.owner, lock_row.identity) THEN
                answer := "cerrojo"."lock_quit"(lock_row, owners[place], times[place]);
            ELSIF verb = 'release' THEN
                SELECT g.outcomes[1], NULL, g.held[1] INTO answer
                FROM "cerrojo"."lock_give_back"(ARRAY[one.name], ARRAY[owners[place]], ARRAY[times[place]], 0) g;
            ELSIF verb = 'renew' THEN
                answer := "cerrojo"."lock_prolong"(lock_row, owners[place], times[place]);
            ELSIF verb = 'downgrade' THEN
                answer := "cerrojo"."lock_downgrade"(lock_row, owners[place]);
            ELSIF verb !~ '^(shared|[1-9]\d{0,4}/[1-9]\d{0,4})$' OR "cerrojo"."lock_total"(verb) > 10000
                OR "cerrojo"."lock_taken"(verb) > greatest("cerrojo"."lock_total"(verb), 1) THEN
                RAISE EXCEPTION '% is no share', verb USING ERRCODE = 'invalid_parameter_value';
            ELSE
                IF NOT is_settled THEN
                    PERFORM "cerrojo"."lock_settle"(one.name);
                    SELECT l.* INTO lock_row FROM "cerrojo"."lock" l WHERE l.name = one.name;
                    load := "cerrojo"."lock_load"(lock_row);
                    is_settled := true;
                END IF;
                answer := "cerrojo"."lock_prolong"(lock_row, owners[place], times[place]);
                IF answer.outcome = 'gone' THEN
                    answer := "cerrojo"."lock_enter"(
                        lock_row, load.taken, load.total, owners[place], verb, times[place], identities[place], channels[place], asked[place]);
                    IF answer.outcome = 'granted' THEN
                        load.taken := load.taken + "cerrojo"."lock_taken"(verb);
                        load.total := "cerrojo"."lock_total"(verb);
                    END IF;
                END IF;
            END IF;
            requests := requests || place;
            outcomes := outcomes || answer.outcome;
            tokens := tokens || answer.token;
            held := held || answer.held;
            is_lasting := is_lasting OR answer.outcome = 'granted';
        END LOOP;
        SELECT l.* INTO lock_row FROM "cerrojo"."lock" l WHERE l.name = one.name AND is_open;
        CONTINUE WHEN NOT "cerrojo"."lock_is_group"(lock_row.owner, lock_row.identity);
        IF is_settled THEN
            PERFORM "cerrojo"."lock_cover"(lock_row);
        ELSE
            PERFORM "cerrojo"."lock_settle"(one.name);
        END IF;
    END LOOP;
    PERFORM "cerrojo"."lock_end"(is_lasting);
END
$$;

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

CREATE SCHEMA cerrojo;

CREATE TYPE cerrojo.lock_answer AS (
	outcome text,
	token bigint,
	held text
);

CREATE FUNCTION cerrojo.fence_admit(of_store uuid, of_resource text, with_token bigint) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    known "cerrojo"."fence";
    is_in_savepoint boolean;
BEGIN
    IF with_token < 1 THEN
        RAISE EXCEPTION 'a fencing token is a number from 1 on, not %', with_token USING ERRCODE = '22003';
    END IF;
    INSERT INTO "cerrojo"."fence" AS f (resource, store, highest) VALUES (of_resource, of_store, with_token)
    ON CONFLICT (resource) DO UPDATE SET highest = excluded.highest
    WHERE f.store = excluded.store AND f.highest <= excluded.highest
    -- A savepoint has a transaction id of its own.
    RETURNING f.xmin <> (txid_current() % 4294967296)::text::xid INTO is_in_savepoint;
    IF is_in_savepoint THEN
        RAISE EXCEPTION 'a fence that is passed inside of a savepoint would be lowered with it: let it be the first statement of the transaction'
            USING ERRCODE = 'feature_not_supported';
    ELSIF FOUND THEN
        RETURN;
    END IF;
    SELECT f.* INTO known FROM "cerrojo"."fence" f WHERE f.resource = of_resource;
    IF known.store <> of_store THEN
        RAISE EXCEPTION 'the fence of % counts tokens of store %, and the token presented is of %', of_resource, known.store, of_store
            USING ERRCODE = 'CR005', DETAIL = known.store::text, HINT = 'If the store was replaced, the fence has to adopt the new one first.';
    END IF;
    RAISE EXCEPTION 'stale: token % was presented, % has been admitted already', with_token, known.highest
        USING ERRCODE = 'CR002', DETAIL = known.highest::text;
END
$$;

CREATE FUNCTION cerrojo.fence_admit_read(of_store uuid, of_resource text, with_token bigint) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    known "cerrojo"."fence";
    is_in_savepoint boolean;
BEGIN
    IF with_token < 1 THEN
        RAISE EXCEPTION 'a fencing token is a number from 1 on, not %', with_token USING ERRCODE = '22003';
    END IF;
    LOOP
        SELECT f.* INTO known FROM "cerrojo"."fence" f WHERE f.resource = of_resource FOR SHARE;
        EXIT WHEN FOUND;
        INSERT INTO "cerrojo"."fence" (resource, store, highest) VALUES (of_resource, of_store, 0) ON CONFLICT (resource) DO NOTHING;
    END LOOP;
    IF known.store IS DISTINCT FROM of_store THEN
        RAISE EXCEPTION 'the fence of % counts tokens of store %, and the token presented is of %', of_resource, known.store, of_store
            USING ERRCODE = 'CR005', DETAIL = known.store::text, HINT = 'If the store was replaced, the fence has to adopt the new one first.';
    ELSIF with_token < known.highest THEN
        RAISE EXCEPTION 'stale: token % was presented, % has been admitted already', with_token, known.highest
            USING ERRCODE = 'CR002', DETAIL = known.highest::text;
    END IF;
    INSERT INTO "cerrojo"."fence_read_mark" AS m (fence_id, token, xact) VALUES (known.id, with_token, txid_current())
    ON CONFLICT DO NOTHING
    RETURNING m.xmin <> (txid_current() % 4294967296)::text::xid INTO is_in_savepoint;
    IF is_in_savepoint THEN
        RAISE EXCEPTION 'a fence that is passed inside of a savepoint would be lowered with it: let it be the first statement of the transaction'
            USING ERRCODE = 'feature_not_supported';
    END IF;
    -- Our mark covers the smaller ones. They are removed by one reader at a time, so that none waits, and seldom: SERIALIZABLE transactions that all
    -- read the marks would abort each other.
    IF random() < 1.0 / 16 AND pg_try_advisory_xact_lock(hashtextextended(known.id::text, 0)) THEN
        BEGIN
            DELETE FROM "cerrojo"."fence_read_mark" m WHERE m.fence_id = known.id AND m.token <= with_token AND m.xact <> txid_current();
        EXCEPTION WHEN serialization_failure THEN
            -- Another reader has removed them since our snapshot.
            NULL;
        END;
    END IF;
END
$$;

CREATE FUNCTION cerrojo.fence_adopt(of_store uuid, of_resource text) RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
    INSERT INTO "cerrojo"."fence" AS f (resource, store, highest) VALUES (of_resource, of_store, 0)
    ON CONFLICT (resource) DO UPDATE SET store = excluded.store, highest = 0 WHERE f.store <> excluded.store
$$;

CREATE FUNCTION cerrojo.fence_arguments(of_table regclass) RETURNS text[]
    LANGUAGE sql STABLE
    AS $$
    SELECT ARRAY[convert_from(substr(t.tgargs, 1, cut - 1), getdatabaseencoding()),
                 convert_from(substr(t.tgargs, cut + 1, length(t.tgargs) - cut - 1), getdatabaseencoding())]
    FROM pg_trigger t, position(decode('00', 'hex') IN t.tgargs) cut
    WHERE t.tgrelid = of_table AND t.tgname = 'cerrojo_fence'
$$;

CREATE FUNCTION cerrojo.fence_check(of_table regclass, of_value text DEFAULT NULL::text) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $_$
DECLARE
    arguments text[] := "cerrojo"."fence_arguments"(of_table);
    resource text := arguments[1];
    presented record;
BEGIN
    IF arguments IS NULL THEN
        RAISE EXCEPTION '% has no fence', of_table USING ERRCODE = '42704', HINT = 'Apply what `cerrojo fence sql` prints.';
    ELSIF arguments[2] <> '' AND of_value IS NULL THEN
        RAISE EXCEPTION '% has a fence for each value of a column: give that value too', of_table USING ERRCODE = '22023';
    ELSIF arguments[2] <> '' THEN
        -- Through the column's type, so that 07 is 7.
        EXECUTE format('SELECT concat($1, $2::%s)', (SELECT a.atttypid::regtype FROM pg_attribute a WHERE a.attrelid = of_table AND a.attname = arguments[2]))
        INTO resource USING resource || '/', of_value;
    END IF;
    presented := "cerrojo"."fence_presented"(resource, false);
    IF presented.is_reader THEN
        PERFORM "cerrojo"."fence_admit_read"(presented.store, resource, presented.token);
    ELSE
        PERFORM "cerrojo"."fence_admit"(presented.store, resource, presented.token);
    END IF;
END
$_$;

CREATE FUNCTION cerrojo.fence_check_readers() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    newest bigint;
BEGIN
    WITH gone AS (DELETE FROM "cerrojo"."fence_read_mark" m WHERE m.fence_id = OLD.id RETURNING m.token)
    SELECT max(gone.token) INTO newest FROM gone;
    IF NEW.store = OLD.store AND NEW.highest < newest THEN
        RAISE EXCEPTION 'stale: token % was presented, % has been admitted already', NEW.highest, newest
            USING ERRCODE = 'CR002', DETAIL = newest::text;
    END IF;
    -- A snapshot may be older than a mark. The foreign key sees every mark, and fails with 40001 when it has to move one that the snapshot lacks.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        NEW.id := gen_random_uuid();
    END IF;
    RETURN NEW;
END
$$;

CREATE FUNCTION cerrojo.fence_enter(of_store uuid, of_resource text, with_token bigint, is_reader boolean, for_turn text) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    holder text;
BEGIN
    IF is_reader THEN
        PERFORM "cerrojo"."fence_admit_read"(of_store, of_resource, with_token);
    ELSE
        PERFORM "cerrojo"."fence_admit"(of_store, of_resource, with_token);
    END IF;
    INSERT INTO "cerrojo"."fence_turn" AS t (resource, turn) VALUES (of_resource, for_turn)
    ON CONFLICT (resource) DO UPDATE SET turn = t.turn
    RETURNING t.turn INTO holder;
    RETURN holder;
END
$$;

CREATE FUNCTION cerrojo.fence_family(of_table regclass) RETURNS SETOF regclass
    LANGUAGE sql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
    WITH RECURSIVE family(member, depth) AS (
        SELECT of_table, 0
        UNION SELECT i.inhrelid::regclass, f.depth + 1 FROM pg_inherits i JOIN family f ON i.inhparent = f.member
    )
    SELECT member FROM family GROUP BY member ORDER BY max(depth)
$$;

CREATE FUNCTION cerrojo.fence_leave(of_resource text, of_turn text) RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    DELETE FROM "cerrojo"."fence_turn" t WHERE t.resource = of_resource AND t.turn = coalesce(of_turn, t.turn);
    RETURN FOUND;
END
$$;

CREATE FUNCTION cerrojo.fence_pass(of_store uuid, of_resource text, with_token bigint, seen_highest bigint, seen_xmin xid) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    -- The id under which this transaction, or its savepoint, has last written a fence.
    writer text := current_setting('cerrojo.fence_writer', true);
    known "cerrojo"."fence";
BEGIN
    -- Such a row is locked already. A further version for each row of a large statement would take quadratic time.
    IF writer <> '' THEN
        PERFORM FROM "cerrojo"."fence" f
        WHERE f.resource = of_resource AND f.xmin::text = writer AND f.store = of_store AND f.highest = with_token;
        IF FOUND THEN
            RETURN;
        END IF;
    END IF;
    INSERT INTO "cerrojo"."fence" AS f (resource, store, highest) VALUES (of_resource, of_store, with_token)
    ON CONFLICT (resource) DO UPDATE SET highest = excluded.highest
    WHERE f.store = excluded.store AND f.highest <= excluded.highest AND (seen_highest = with_token OR f.xmin = seen_xmin)
    RETURNING set_config('cerrojo.fence_writer', f.xmin::text, true) INTO writer;
    IF FOUND THEN
        RETURN;
    END IF;
    SELECT f.* INTO known FROM "cerrojo"."fence" f WHERE f.resource = of_resource;
    IF known.store = of_store AND known.highest <= with_token THEN
        RAISE EXCEPTION 'another transaction has used the fence of % since this statement began', of_resource
            USING ERRCODE = 'serialization_failure', HINT = 'Begin again. A call of fence_check before the first statement under a grant prevents this.';
    ELSIF known.store <> of_store AND of_store = '00000000000000000000000000000000' THEN
        RAISE EXCEPTION 'the fence of % counts tokens of store %, and this transaction names no store', of_resource, known.store
            USING ERRCODE = 'CR005', DETAIL = known.store::text, HINT = 'Set cerrojo.store_id beside cerrojo.token.';
    END IF;
    -- The row is locked, so this fails too, and says why.
    PERFORM "cerrojo"."fence_admit"(of_store, of_resource, with_token);
END
$$;

CREATE FUNCTION cerrojo.fence_presented(of_resource text, is_write boolean, OUT store uuid, OUT token bigint, OUT is_reader boolean) RETURNS record
    LANGUAGE plpgsql
    AS $_$
DECLARE
    -- A setting that has ended is empty, not NULL.
    around constant text := E' \t\r\n"''';
    token_text text := nullif(btrim(current_setting('cerrojo.token', true), around), '');
    store_text text := nullif(btrim(current_setting('cerrojo.store_id', true), around), '');
    share_text text := nullif(btrim(current_setting('cerrojo.share', true), around), '');
BEGIN
    IF token_text IS NULL THEN
        RAISE EXCEPTION '% is fenced, and this transaction has no fencing token', of_resource
            USING ERRCODE = 'CR007', HINT = 'Take the lock, and run SET LOCAL cerrojo.token = TOKEN after BEGIN.';
    ELSIF translate(token_text, '0123456789', '') <> '' OR left(token_text, 1) = '0'
        OR lpad(token_text, 20, '0') COLLATE "C" > '09223372036854775807' THEN
        RAISE EXCEPTION 'cerrojo.token is a number from 1 to 9223372036854775807, not "%"', token_text USING ERRCODE = '22023';
    ELSIF length(replace(store_text, '-', '')) <> 32 OR translate(store_text, '0123456789abcdefABCDEF-', '') <> '' THEN
        RAISE EXCEPTION 'cerrojo.store_id is 32 hexadecimal digits, not "%"', store_text USING ERRCODE = '22023';
    ELSIF share_text NOT IN ('exclusive', 'shared') AND share_text !~ '^[0-9]+/[0-9]+$' THEN
        RAISE EXCEPTION 'cerrojo.share is exclusive, shared, or permits such as 1/4, not "%"', share_text USING ERRCODE = '22023';
    ELSIF is_write AND share_text = 'shared' THEN
        RAISE EXCEPTION 'token % is a reader''s and cannot write', token_text USING ERRCODE = 'CR008', HINT = 'Acquire the lock exclusively.';
    END IF;
    token := token_text::bigint;
    store := coalesce(store_text, '00000000000000000000000000000000')::uuid;
    is_reader := share_text IS NOT DISTINCT FROM 'shared';
END
$_$;

CREATE FUNCTION cerrojo.fence_protect(of_table regclass, by_column text, as_resource text) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    column_name text := coalesce(array_to_string(parse_ident(by_column), '.'), '');
    resource text := coalesce(as_resource, of_table::text);
    action text := format('EXECUTE FUNCTION "cerrojo"."fence_trigger"(%L, %L)', resource, column_name);
    other record;
    member pg_class;
BEGIN
    IF octet_length(resource) > 1000 THEN
        RAISE EXCEPTION 'the name of the resource has more than 1000 bytes' USING ERRCODE = '22001';
    ELSIF NOT EXISTS (SELECT FROM pg_class c WHERE c.oid = of_table AND c.relkind IN ('r', 'p')) THEN
        RAISE EXCEPTION '% is not a table', of_table USING ERRCODE = '42809';
    ELSIF of_table IN ('"cerrojo"."fence"'::regclass, '"cerrojo"."fence_read_mark"'::regclass) THEN
        RAISE EXCEPTION '% holds the fences, and cannot be fenced itself', of_table USING ERRCODE = '42809';
    -- Equal values of other types can have different texts, and so different fences.
    ELSIF by_column IS NOT NULL AND NOT EXISTS (
        SELECT FROM pg_attribute a LEFT JOIN pg_collation c ON c.oid = a.attcollation
        WHERE a.attrelid = of_table AND a.attname = column_name AND c.collisdeterministic IS NOT FALSE
            AND a.atttypid = ANY ('{int2,int4,int8,text,varchar,uuid}'::regtype[])
    ) THEN
        RAISE EXCEPTION '% has no column "%" of an integer type, text, varchar or uuid', of_table, column_name USING ERRCODE = '42703';
    END IF;
    SELECT f.id, arguments INTO other FROM "cerrojo"."fence_family"(of_table) f(id), "cerrojo"."fence_arguments"(f.id) arguments
    WHERE arguments <> ARRAY[resource, column_name];
    IF FOUND THEN
        RAISE EXCEPTION '% is fenced already, as the resource "%"%', other.id, other.arguments[1], coalesce(' by ' || nullif(other.arguments[2], ''), '')
            USING ERRCODE = '42710', HINT = 'Give the same options. To start with new fences, stop all holders and call fence_unprotect first.';
    END IF;
    PERFORM "cerrojo"."fence_unprotect"(of_table);
    FOR member IN SELECT c.* FROM "cerrojo"."fence_family"(of_table) f(id) JOIN pg_class c ON c.oid = f.id LOOP
        EXECUTE format('CREATE TRIGGER cerrojo_fence BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s FOR EACH STATEMENT %s',
            member.oid::regclass, action);
        -- A partition gets its parent's row trigger, also a later one.
        CONTINUE WHEN member.relispartition AND member.oid <> of_table;
        -- A statement on a parent fires only the row triggers of its children. AFTER sees the row as other triggers have left it.
        IF by_column IS NOT NULL OR member.relkind = 'p' OR EXISTS (SELECT FROM pg_inherits i WHERE i.inhrelid = member.oid) THEN
            EXECUTE format('CREATE TRIGGER cerrojo_fence_row AFTER INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW %s',
                member.oid::regclass, action);
        END IF;
    END LOOP;
END
$$;

CREATE FUNCTION cerrojo.fence_trigger() RETURNS trigger
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $_$
DECLARE
    presented record := "cerrojo"."fence_presented"(TG_ARGV[0], true);
    resources text[] := ARRAY[TG_ARGV[0]];
    one text;
    seen_highest bigint;
    seen_xmin xid;
BEGIN
    IF TG_ARGV[1] <> '' THEN
        IF TG_OP = 'TRUNCATE' THEN
            RAISE EXCEPTION '% has a fence for each %, which TRUNCATE would skip', TG_ARGV[0], TG_ARGV[1]
                USING ERRCODE = 'feature_not_supported', HINT = 'Use DELETE.';
        ELSIF TG_LEVEL = 'STATEMENT' THEN
            RETURN NULL;
        END IF;
        EXECUTE format('SELECT ARRAY[concat($3, ($1).%1$I), concat($3, ($2).%1$I)]', TG_ARGV[1]) INTO resources USING OLD, NEW, TG_ARGV[0] || '/';
        resources := CASE WHEN TG_OP = 'INSERT' THEN resources[2:2] WHEN TG_OP = 'DELETE' OR resources[1] = resources[2] THEN resources[1:1] ELSE resources END;
    END IF;
    FOREACH one IN ARRAY resources LOOP
        IF octet_length(one) > 1024 THEN
            RAISE EXCEPTION 'the name of a fence has at most 1024 bytes, and "%..." has more', left(one, 60) USING ERRCODE = '22001';
        END IF;
        SELECT f.highest, f.xmin INTO seen_highest, seen_xmin FROM "cerrojo"."fence" f WHERE f.resource = one;
        PERFORM "cerrojo"."fence_pass"(presented.store, one, presented.token, seen_highest, seen_xmin);
    END LOOP;
    RETURN NULL;
END
$_$;

CREATE FUNCTION cerrojo.fence_unprotect(of_table regclass) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET client_min_messages TO 'warning'
    AS $_$
DECLARE
    member regclass;
BEGIN
    FOR member IN SELECT "cerrojo"."fence_family"(of_table) LOOP
        EXECUTE format('DROP TRIGGER IF EXISTS cerrojo_fence ON %1$s; DROP TRIGGER IF EXISTS cerrojo_fence_row ON %1$s', member);
    END LOOP;
END
$_$;

CREATE FUNCTION cerrojo.lock_about(OUT version integer, OUT store_id uuid, OUT is_moved boolean, OUT table_oid bigint) RETURNS record
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$ SELECT version, store_id, cluster <> (SELECT system_identifier FROM pg_control_system()),
    '"cerrojo"."lock"'::regclass::oid::bigint FROM "cerrojo"."lock_store" $$;

CREATE FUNCTION cerrojo.lock_acquire(names text[], owners uuid[], ttls_ms bigint[], identities text[], channels text[], asked bigint[], table_oid bigint, until_us bigint, patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    AS $$
DECLARE
    answer "cerrojo"."lock_answer";
    is_alone boolean := cardinality(names) = 1 AND patience_ms = 0 AND current_setting('transaction_isolation') = 'read committed';
    is_lasting boolean;
    making_ms text := '50';
    ignored text;
    ask record;
BEGIN
    IF table_oid <> '"cerrojo"."lock"'::regclass::oid::bigint THEN
        RAISE EXCEPTION 'these tables are another store than those that were greeted' USING ERRCODE = 'CR006';
    END IF;
    -- One name that is free is usual: a statement that also does what lock_begin does takes two thirds of the time. It locks the row first, and updates it as it
    -- is by then: a token is taken under that lock.
    IF is_alone THEN
        ignored := set_config('lock_timeout', '1000', true);
        clock_us := extract(epoch FROM clock_timestamp()) * 1000000;
        UPDATE "cerrojo"."lock" l
        SET owner = owners[1], token = "cerrojo"."lock_next_token"(), granted_at = clock_timestamp(),
            expires_at = clock_timestamp() + ttls_ms[1] * interval '1 ms', ttl_ms = ttls_ms[1], broken = false,
            identity = identities[1]
        WHERE clock_us <= until_us AND l.name = (
            SELECT f.name FROM "cerrojo"."lock" f
            WHERE f.name = names[1] AND NOT f.waiting AND (f.owner IS NULL OR f.expires_at <= clock_timestamp())
                AND EXISTS (SELECT FROM "cerrojo"."lock_life" s WHERE s.one AND s.life = "cerrojo"."lock_life"())
            FOR UPDATE SKIP LOCKED)
        RETURNING '{1}'::bigint[], '{granted}'::text[], ARRAY[l.token], ARRAY["cerrojo"."lock_micros"(l.expires_at)::text]
        INTO requests, outcomes, tokens, held;
        IF FOUND THEN
            PERFORM "cerrojo"."lock_end"(true);
            RETURN;
        END IF;
    END IF;
    clock_us := "cerrojo"."lock_begin"(names[1], patience_ms);
    IF clock_us > until_us THEN
        SELECT array_agg(r.request), array_agg('late'::text), array_agg(NULL::bigint), array_agg(NULL::text)
        INTO requests, outcomes, tokens, held FROM unnest(names) WITH ORDINALITY AS r (name, request);
        RETURN;
    END IF;
    -- The same for many.
    IF NOT is_alone THEN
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
    END IF;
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

SET default_tablespace = '';

SET default_table_access_method = heap;

CREATE TABLE cerrojo.lock (
    name text NOT NULL COLLATE pg_catalog."C",
    owner uuid,
    token bigint DEFAULT 0 NOT NULL,
    granted_at timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    expires_at timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    ttl_ms bigint DEFAULT 0 NOT NULL,
    broken boolean DEFAULT false NOT NULL,
    waiting boolean DEFAULT false NOT NULL,
    identity text DEFAULT ''::text NOT NULL
)
WITH (fillfactor='50', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='5000');

CREATE FUNCTION cerrojo.lock_admit(held cerrojo.lock) RETURNS void
    LANGUAGE plpgsql
    SET enable_bitmapscan TO 'off'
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
        IF waiter.alive_until > clock_timestamp() THEN
            wish := "cerrojo"."lock_wish"(waiter.identity);
            is_blocked := wish IS NULL OR NOT "cerrojo"."lock_fits"(held, waiter.owner, wish, load.taken, load.total);
            EXIT WHEN is_blocked;
            ms := least(waiter.ttl_ms, 2000);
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

CREATE FUNCTION cerrojo.lock_ask(of_name text, by_owner uuid, for_ms bigint, as_identity text, on_channel text, at_asked bigint, making_ms text) RETURNS cerrojo.lock_answer
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    held "cerrojo"."lock";
    busy "cerrojo"."lock_answer";
    granted "cerrojo"."lock_answer";
    ignored text;
    own "cerrojo"."lock_share";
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
            UPDATE "cerrojo"."lock" l
            SET expires_at = "cerrojo"."lock_later"(l.expires_at, l.ttl_ms, for_ms), ttl_ms = "cerrojo"."lock_longer"(l.expires_at, l.ttl_ms, for_ms)
            WHERE l.name = of_name
            RETURNING l.token, "cerrojo"."lock_micros"(l.expires_at) INTO granted.token, granted.held;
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
    RETURNING l.token, "cerrojo"."lock_micros"(l.expires_at) INTO granted.token, granted.held;
    RETURN granted;
END
$$;

CREATE FUNCTION cerrojo.lock_begin(of_name text, patience_ms bigint) RETURNS bigint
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
    -- Nobody waits for the answer of a statement that has waited longer.
    ignored := set_config('lock_timeout', '1000', true);
    RETURN extract(epoch FROM clock_timestamp()) * 1000000;
END
$$;

CREATE FUNCTION cerrojo.lock_blockers(of_name text) RETURNS SETOF text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    locker xid;
    lockers text[];
BEGIN
    SELECT l.xmax INTO locker FROM "cerrojo"."lock" l WHERE l.name = of_name;
    lockers := ARRAY[locker::text];
    -- Several that hold the row together have a number in common, which is an error where it is that of one alone.
    BEGIN
        lockers := lockers || ARRAY(SELECT m.xid::text FROM pg_get_multixact_members(locker) m);
    EXCEPTION WHEN OTHERS THEN
        NULL;
    END;
    RETURN QUERY
        SELECT format('prepared transaction %L of role %s, until somebody ends it by COMMIT PREPARED or ROLLBACK PREPARED', p.gid, p.owner)
        FROM pg_prepared_xacts p WHERE p.transaction::text = ANY (lockers);
    RETURN QUERY
        SELECT format('process %s of role %s, application %L', a.pid, a.usename, a.application_name)
        FROM pg_locks k JOIN pg_stat_activity a ON a.pid = k.pid
        WHERE k.locktype = 'transactionid' AND k.mode = 'ExclusiveLock' AND k.transactionid::text = ANY (lockers);
END
$$;

CREATE FUNCTION cerrojo.lock_break(of_name text, at_once boolean) RETURNS SETOF cerrojo.lock_answer
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$ SELECT a.* FROM "cerrojo"."lock_take_away"(of_name, at_once, NULL, NULL) a $$;

CREATE FUNCTION cerrojo.lock_cover(held cerrojo.lock) RETURNS void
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

CREATE FUNCTION cerrojo.lock_dissent(held cerrojo.lock, by_owner uuid, wish text, total integer) RETURNS integer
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
    WHERE w.name = held.name AND w.alive_until > clock_timestamp() AND "cerrojo"."lock_wish"(w.identity) <> 'shared'
    ORDER BY w.place LIMIT 1;
    RETURN CASE WHEN waiter.owner <> by_owner THEN nullif(waiter.total, wished) END;
END
$$;

CREATE FUNCTION cerrojo.lock_downgrade(held cerrojo.lock, by_owner uuid) RETURNS cerrojo.lock_answer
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

CREATE FUNCTION cerrojo.lock_drop(of_name text, owners uuid[]) RETURNS bigint[]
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

CREATE FUNCTION cerrojo.lock_earliest(held cerrojo.lock, again_ms bigint) RETURNS cerrojo.lock_answer
    LANGUAGE plpgsql
    SET enable_bitmapscan TO 'off'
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

CREATE FUNCTION cerrojo.lock_end(has_to_last boolean) RETURNS void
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

CREATE FUNCTION cerrojo.lock_ends_as(granted_at timestamp with time zone, expires_at timestamp with time zone, ends bigint) RETURNS boolean
    LANGUAGE sql STABLE
    AS $$
    SELECT CASE WHEN ends IS NULL THEN true WHEN ends < 0 THEN expires_at = granted_at - ends * interval '1 us'
        ELSE "cerrojo"."lock_micros"(expires_at) = ends END
$$;

CREATE FUNCTION cerrojo.lock_enter(held cerrojo.lock, taken bigint, total integer, by_owner uuid, wish text, for_ms bigint, as_identity text, on_channel text, at_asked bigint) RETURNS cerrojo.lock_answer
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

CREATE TABLE cerrojo.lock_waiter (
    name text NOT NULL COLLATE pg_catalog."C",
    place bigint NOT NULL,
    owner uuid NOT NULL,
    ttl_ms bigint NOT NULL,
    identity text NOT NULL,
    channel text NOT NULL,
    asked bigint NOT NULL,
    wake_at timestamp with time zone NOT NULL,
    alive_until timestamp with time zone NOT NULL
)
WITH (fillfactor='50', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='5000');

CREATE FUNCTION cerrojo.lock_first(of_name text) RETURNS cerrojo.lock_waiter
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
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

CREATE FUNCTION cerrojo.lock_fits(held cerrojo.lock, by_owner uuid, wish text, taken bigint, total integer) RETURNS boolean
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

CREATE FUNCTION cerrojo.lock_give_back(names text[], owners uuid[], ends bigint[], patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    AS $$
DECLARE
    own bigint[];
    answer "cerrojo"."lock_answer";
    is_alone boolean := cardinality(names) = 1 AND patience_ms = 0 AND current_setting('transaction_isolation') = 'read committed';
    is_lasting boolean := false;
    ignored text;
    ask record;
BEGIN
    -- One name for which nobody waits is usual: as in lock_acquire.
    IF is_alone THEN
        ignored := set_config('lock_timeout', '1000', true);
        clock_us := extract(epoch FROM clock_timestamp()) * 1000000;
        UPDATE "cerrojo"."lock" l SET owner = NULL
        WHERE l.name = (
            SELECT o.name FROM "cerrojo"."lock" o
            WHERE o.name = names[1] AND o.owner = owners[1] AND "cerrojo"."lock_ends_as"(o.granted_at, o.expires_at, ends[1]) AND NOT o.waiting
                AND EXISTS (SELECT FROM "cerrojo"."lock_life" s WHERE s.one AND s.life = "cerrojo"."lock_life"())
            FOR UPDATE SKIP LOCKED)
        RETURNING '{1}'::bigint[], ARRAY[CASE WHEN l.expires_at > clock_timestamp() THEN 'released' ELSE 'gone' END],
            '{NULL}'::bigint[], '{NULL}'::text[]
        INTO requests, outcomes, tokens, held;
        IF FOUND THEN
            PERFORM "cerrojo"."lock_end"(false);
            RETURN;
        END IF;
    END IF;
    clock_us := "cerrojo"."lock_begin"(names[1], patience_ms);
    -- The same for many.
    IF NOT is_alone THEN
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
    END IF;
    IF cardinality(requests) = cardinality(names) THEN
        PERFORM "cerrojo"."lock_end"(false);
        RETURN;
    END IF;
    -- A statement of its own, so that the next ones see who had come to wait before these rows were locked.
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
        IF ask.is_own THEN
            PERFORM "cerrojo"."lock_hand_over"(ask.name);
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
        is_lasting := is_lasting OR ask.is_own;
    END LOOP;
    PERFORM "cerrojo"."lock_end"(is_lasting);
END
$$;

CREATE TABLE cerrojo.lock_share (
    name text NOT NULL COLLATE pg_catalog."C",
    owner uuid NOT NULL,
    of_group uuid NOT NULL,
    share text NOT NULL COLLATE pg_catalog."C",
    token bigint NOT NULL,
    granted_at timestamp with time zone NOT NULL,
    expires_at timestamp with time zone NOT NULL,
    ttl_ms bigint NOT NULL,
    broken boolean NOT NULL,
    identity text NOT NULL
)
WITH (fillfactor='50', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='5000');

CREATE FUNCTION cerrojo.lock_grant(held cerrojo.lock, by_owner uuid, wish text, as_identity text, for_ms bigint, first_ms bigint) RETURNS cerrojo.lock_share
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

CREATE FUNCTION cerrojo.lock_granted(token bigint, ends timestamp with time zone, share text) RETURNS cerrojo.lock_answer
    LANGUAGE sql STABLE
    AS $$ SELECT 'granted', token, "cerrojo"."lock_micros"(ends)::text || ' ' || share $$;

CREATE FUNCTION cerrojo.lock_group_identity() RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT '[null, null, "shared"]' $$;

CREATE FUNCTION cerrojo.lock_guard(of_name text, by_owner uuid, with_token bigint) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    ignored text;
    for_ms bigint;
    greatest_token bigint;
    this_store text;
    share text;
BEGIN
    SELECT l.ttl_ms INTO for_ms FROM "cerrojo"."lock" l
    WHERE l.name = of_name AND l.owner = by_owner AND l.token = with_token
        -- Before the first request of a new life the clock may be another one, and nobody else has been granted it.
        AND (l.expires_at > clock_timestamp()
            OR NOT EXISTS (SELECT FROM "cerrojo"."lock_life" f WHERE f.one AND f.life = "cerrojo"."lock_life"()))
    FOR KEY SHARE;
    IF FOUND THEN
        ignored := "cerrojo"."lock_seal"(of_name, with_token, for_ms);
        RETURN;
    END IF;
    share := "cerrojo"."lock_pin"(of_name, by_owner, with_token);
    IF share = 'shared' THEN
        ignored := set_config('transaction_read_only', 'on', true);
    END IF;
    IF share IS NOT NULL THEN
        RETURN;
    END IF;
    -- The owner may hold the lock elsewhere: then the client is of the wrong database.
    SELECT 'this is store ' || replace(s.store_id::text, '-', '') INTO this_store FROM "cerrojo"."lock_store" s;
    SELECT l.token INTO greatest_token FROM "cerrojo"."lock" l WHERE l.name = of_name;
    IF greatest_token > with_token THEN
        RAISE EXCEPTION 'stale: token % was presented, % has been granted already', with_token, greatest_token
            USING ERRCODE = 'CR002', DETAIL = greatest_token::text, HINT = this_store;
    END IF;
    RAISE EXCEPTION 'the lock is not held by this owner any more' USING ERRCODE = 'CR003', HINT = this_store;
END
$$;

CREATE FUNCTION cerrojo.lock_guard_share(of_name text, by_owner uuid, with_token bigint) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    IF "cerrojo"."lock_pin"(of_name, by_owner, with_token) IS NULL THEN
        PERFORM "cerrojo"."lock_guard"(of_name, by_owner, with_token);
    END IF;
END
$$;

CREATE FUNCTION cerrojo.lock_hand_over(of_name text) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    waiter "cerrojo"."lock_waiter" := "cerrojo"."lock_first"(of_name);
    ms bigint := least(waiter.ttl_ms, 2000);
    now timestamptz := clock_timestamp();
    token bigint;
BEGIN
    IF waiter.owner IS NULL THEN
        UPDATE "cerrojo"."lock" l SET owner = NULL, waiting = false WHERE l.name = of_name;
        RETURN;
    ELSIF "cerrojo"."lock_wish"(waiter.identity) IS NOT NULL THEN
        PERFORM "cerrojo"."lock_admit"("cerrojo"."lock_new_group"(of_name));
        RETURN;
    END IF;
    DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name AND w.place = waiter.place;
    UPDATE "cerrojo"."lock" l
    SET owner = waiter.owner, token = "cerrojo"."lock_next_token"(), granted_at = now,
        expires_at = now + ms * interval '1 ms', ttl_ms = waiter.ttl_ms, broken = false,
        identity = waiter.identity,
        waiting = EXISTS (SELECT FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name)
    WHERE l.name = of_name
    RETURNING l.token INTO token;
    PERFORM "cerrojo"."lock_tell"(waiter, 'granted', ms, token);
    PERFORM "cerrojo"."lock_warn"(of_name, ms, 2);
END
$$;

CREATE FUNCTION cerrojo.lock_held(held cerrojo.lock, again_ms bigint) RETURNS cerrojo.lock_answer
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    now timestamptz := clock_timestamp();
BEGIN
    IF "cerrojo"."lock_is_group"(held.owner, held.identity) THEN
        RETURN "cerrojo"."lock_earliest"(held, again_ms);
    END IF;
    RETURN ROW('held', NULL::bigint, json_build_object(
        'owner', left(held.owner::text, 8), 'token', held.token, 'identity', held.identity,
        'held_ms', (1000 * extract(epoch FROM now - held.granted_at))::bigint,
        'ends_ms', (1000 * extract(epoch FROM held.expires_at - now))::bigint,
        'ends_us', "cerrojo"."lock_micros"(held.expires_at),
        'broken', held.broken, 'again_ms', again_ms)::text)::"cerrojo"."lock_answer";
END
$$;

CREATE VIEW cerrojo.lock_holding AS
 SELECT l.name,
    "left"((l.owner)::text, 8) AS owner,
    l.token,
    l.identity,
    (((1000)::numeric * EXTRACT(epoch FROM (clock_timestamp() - l.granted_at))))::bigint AS held_ms,
    (((1000)::numeric * EXTRACT(epoch FROM (l.expires_at - clock_timestamp()))))::bigint AS ends_ms,
    l.broken
   FROM cerrojo.lock l
  WHERE ((l.owner IS NOT NULL) AND (l.expires_at > clock_timestamp()));

CREATE FUNCTION cerrojo.lock_holder(of_name text) RETURNS SETOF cerrojo.lock_holding
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$ SELECT h.name, h.owner, h.token, h.identity, h.held_ms, h.ends_ms, h.broken FROM "cerrojo"."lock_leases"(of_name, 1) h $$;

CREATE FUNCTION cerrojo.lock_holders(after text, number bigint) RETURNS SETOF cerrojo.lock_holding
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$ SELECT h.name, h.owner, h.token, h.identity, h.held_ms, h.ends_ms, h.broken FROM "cerrojo"."lock_listing"(after, number) h $$;

CREATE FUNCTION cerrojo.lock_is_group(owner uuid, identity text) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT owner IS NOT NULL AND identity = "cerrojo"."lock_group_identity"() $$;

CREATE FUNCTION cerrojo.lock_join(held cerrojo.lock, by_owner uuid, for_ms bigint, as_identity text, on_channel text, at_asked bigint) RETURNS cerrojo.lock_answer
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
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

CREATE FUNCTION cerrojo.lock_later(ends timestamp with time zone, ttl_ms bigint, for_ms bigint) RETURNS timestamp with time zone
    LANGUAGE sql
    AS $$
    SELECT greatest(least(ends, pg_catalog.clock_timestamp() + ttl_ms * interval '1 ms') + interval '1 us',
        pg_catalog.clock_timestamp() + for_ms * interval '1 ms')
$$;

CREATE FUNCTION cerrojo.lock_leases(of_name text, number bigint) RETURNS TABLE(name text, owner text, token bigint, identity text, held_ms bigint, ends_ms bigint, broken boolean, share text, ends_us bigint)
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
    SELECT l.name, left(coalesce(s.owner, l.owner)::text, 8), coalesce(s.token, l.token), coalesce(s.identity, l.identity),
        (1000 * extract(epoch FROM clock_timestamp() - coalesce(s.granted_at, l.granted_at)))::bigint,
        (1000 * extract(epoch FROM coalesce(s.expires_at, l.expires_at) - clock_timestamp()))::bigint,
        l.broken OR s.broken IS TRUE, coalesce(s.share, 'exclusive'), "cerrojo"."lock_micros"(coalesce(s.expires_at, l.expires_at))
    FROM "cerrojo"."lock" l LEFT JOIN "cerrojo"."lock_share" s ON s.name = l.name AND s.of_group = l.owner
    WHERE l.name = of_name AND l.owner IS NOT NULL AND l.expires_at > clock_timestamp()
        AND (s.expires_at > clock_timestamp() OR NOT "cerrojo"."lock_is_group"(l.owner, l.identity))
    ORDER BY 3 LIMIT number
$$;

CREATE FUNCTION cerrojo.lock_leave(of_name text, by_owner uuid) RETURNS text
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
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
    -- Whoever moves up looks after the holder, as those before it did.
    IF FOUND AND held.owner IS NOT NULL AND held.expires_at > clock_timestamp() THEN
        PERFORM "cerrojo"."lock_warn"(of_name, 1 + (1000 * extract(epoch FROM held.expires_at - clock_timestamp()))::bigint, 3);
    ELSIF FOUND THEN
        PERFORM "cerrojo"."lock_warn"(of_name, 0, 1);
    END IF;
    RETURN 'gone';
END
$$;

CREATE FUNCTION cerrojo.lock_life() RETURNS text
    LANGUAGE sql
    AS $$
    SELECT CASE WHEN pg_catalog.pg_is_in_recovery() THEN 'none' ELSE pg_catalog.concat(
        "cerrojo"."lock_wal"(), ' ',
        (1000000 * pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time()))::bigint, ' ',
        pg_catalog.pg_relation_filepath('"cerrojo"."lock"')) END
$$;

CREATE FUNCTION cerrojo.lock_listing(after text, number bigint) RETURNS TABLE(name text, owner text, token bigint, identity text, held_ms bigint, ends_ms bigint, broken boolean, share text, ends_us bigint)
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    AS $$
    SELECT h.* FROM "cerrojo"."lock" l, "cerrojo"."lock_leases"(l.name, 1) h
    WHERE l.name > after AND l.owner IS NOT NULL AND l.expires_at > clock_timestamp() ORDER BY l.name LIMIT number
$$;

CREATE FUNCTION cerrojo.lock_live() RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'on'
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

CREATE FUNCTION cerrojo.lock_load(held cerrojo.lock, OUT taken bigint, OUT total integer) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    SELECT coalesce(sum("cerrojo"."lock_taken"(s.share)), 0), "cerrojo"."lock_total"(min(s.share)) INTO taken, total
    FROM "cerrojo"."lock_share" s WHERE s.name = held.name AND s.of_group = held.owner;
END
$$;

CREATE FUNCTION cerrojo.lock_longer(ends timestamp with time zone, ttl_ms bigint, for_ms bigint) RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT greatest(for_ms, least(ttl_ms, 1 + (1000 * pg_catalog.date_part('epoch', ends - pg_catalog.clock_timestamp()))::bigint))
$$;

CREATE FUNCTION cerrojo.lock_micros(at timestamp with time zone) RETURNS bigint
    LANGUAGE sql STABLE
    AS $$ SELECT (1000000 * pg_catalog.date_part('epoch', at))::bigint $$;

CREATE FUNCTION cerrojo.lock_new_group(of_name text) RETURNS cerrojo.lock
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

CREATE FUNCTION cerrojo.lock_next_end(held cerrojo.lock) RETURNS timestamp with time zone
    LANGUAGE plpgsql
    AS $$
DECLARE
    now timestamptz := clock_timestamp();
    head "cerrojo"."lock_waiter";
    ends timestamptz;
BEGIN
    SELECT w.* INTO head FROM "cerrojo"."lock_waiter" w WHERE w.name = held.name AND w.alive_until > now ORDER BY w.place LIMIT 1;
    SELECT CASE WHEN head.owner IS NOT NULL AND "cerrojo"."lock_wish"(head.identity) IS NULL THEN max(s.expires_at) ELSE min(s.expires_at) END
    INTO ends FROM "cerrojo"."lock_share" s WHERE s.name = held.name AND s.of_group = held.owner;
    RETURN CASE WHEN ends > now THEN least(ends, head.alive_until) ELSE now + interval '100 ms' END;
END
$$;

CREATE FUNCTION cerrojo.lock_next_token() RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT ('x' || "cerrojo"."lock_wal"())::bit(32)::bigint * 1099511627776
        + pg_catalog.nextval('"cerrojo"."lock_token"')
$$;

CREATE FUNCTION cerrojo.lock_open(of_name text, making_ms text) RETURNS boolean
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

CREATE FUNCTION cerrojo.lock_own(held cerrojo.lock, by_owner uuid) RETURNS cerrojo.lock_share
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

CREATE FUNCTION cerrojo.lock_pin(of_name text, by_owner uuid, with_token bigint) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    own "cerrojo"."lock_share";
    written tid;
BEGIN
    SELECT s.* INTO own FROM "cerrojo"."lock_share" s WHERE s.name = of_name AND s.owner = by_owner AND s.token = with_token;
    PERFORM FROM "cerrojo"."lock" l WHERE l.name = of_name AND l.owner = own.of_group AND NOT l.broken FOR KEY SHARE;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    PERFORM FROM "cerrojo"."lock_share" s
    WHERE s.name = of_name AND s.owner = by_owner AND s.token = with_token AND NOT s.broken
        AND (s.expires_at > clock_timestamp()
            OR NOT EXISTS (SELECT FROM "cerrojo"."lock_life" f WHERE f.one AND f.life = "cerrojo"."lock_life"()))
    FOR KEY SHARE;
    IF NOT FOUND THEN
        RETURN NULL;
    ELSIF own.share = 'shared' THEN
        -- A turn that nobody else waits for: it only reveals a savepoint.
        written := "cerrojo"."lock_seal"(chr(10) || pg_current_xact_id()::text, with_token, own.ttl_ms);
        DELETE FROM "cerrojo"."lock_turn" t WHERE t.ctid = written;
    ELSE
        written := "cerrojo"."lock_seal"(of_name || chr(10) || with_token, with_token, own.ttl_ms);
    END IF;
    RETURN own.share;
END
$$;

CREATE FUNCTION cerrojo.lock_prolong(held cerrojo.lock, by_owner uuid, for_ms bigint) RETURNS cerrojo.lock_answer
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

CREATE FUNCTION cerrojo.lock_prune(after text, number bigint, idle_ms bigint, OUT removed bigint, OUT seen bigint, OUT last text) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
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
    DELETE FROM "cerrojo"."lock_turn" t
    WHERE t.name = ANY (free) AND NOT EXISTS (SELECT FROM "cerrojo"."lock" l WHERE l.name = t.name);
    -- The shares of groups that are over. No group comes back, so this needs no lock on the name's row.
    WITH gone AS (
        DELETE FROM "cerrojo"."lock_share" s WHERE s.ctid = ANY (ARRAY(
            SELECT o.ctid FROM "cerrojo"."lock_share" o
            WHERE o.name > after AND o.name <= coalesce(last, (SELECT max(m.name) FROM "cerrojo"."lock_share" m))
                AND NOT EXISTS (SELECT FROM "cerrojo"."lock" l WHERE l.name = o.name AND l.owner = o.of_group)
            FOR UPDATE SKIP LOCKED))
        RETURNING s.name || chr(10) || s.token AS turn)
    DELETE FROM "cerrojo"."lock_turn" t WHERE t.name = ANY (ARRAY(SELECT g.turn FROM gone g));
    PERFORM "cerrojo"."lock_end"(false);
END
$$;

CREATE FUNCTION cerrojo.lock_quit(held cerrojo.lock, by_owner uuid, ends bigint) RETURNS cerrojo.lock_answer
    LANGUAGE plpgsql
    AS $$
DECLARE
    own "cerrojo"."lock_share";
BEGIN
    SELECT s.* INTO own FROM "cerrojo"."lock_share" s WHERE s.name = held.name AND s.owner = by_owner AND s.of_group = held.owner;
    IF NOT FOUND THEN
        DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = held.name AND w.owner = by_owner;
        RETURN ROW('gone', NULL, coalesce(("cerrojo"."lock_earliest"(held, 0)).held, 'null'))::"cerrojo"."lock_answer";
    ELSIF NOT "cerrojo"."lock_ends_as"(own.granted_at, own.expires_at, ends) THEN
        RETURN ROW('renewed', NULL, "cerrojo"."lock_shown"(own, 0, true))::"cerrojo"."lock_answer";
    ELSIF "cerrojo"."lock_drop"(held.name, ARRAY[by_owner]) = '{}' THEN
        RETURN ROW('busy', NULL, NULL)::"cerrojo"."lock_answer";
    END IF;
    RETURN ROW(CASE WHEN own.expires_at > clock_timestamp() THEN 'released' ELSE 'gone' END, NULL, NULL)::"cerrojo"."lock_answer";
END
$$;

CREATE FUNCTION cerrojo.lock_release(names text[], owners uuid[], patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    SELECT g.* INTO requests, outcomes, tokens, held, clock_us FROM "cerrojo"."lock_give_back"(names, owners, NULL, patience_ms) g;
END
$$;

CREATE FUNCTION cerrojo.lock_renew(names text[], owners uuid[], ttls_ms bigint[], patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    AS $$
DECLARE
    ask record;
BEGIN
    clock_us := "cerrojo"."lock_begin"(names[1], patience_ms);
    WITH own AS (
        SELECT r.* FROM unnest(names, owners, ttls_ms) WITH ORDINALITY AS r (name, owner, ttl_ms, request)
        JOIN "cerrojo"."lock" l ON l.name = r.name
        WHERE l.owner = r.owner AND NOT l.broken AND l.expires_at > clock_timestamp()
        FOR NO KEY UPDATE OF l SKIP LOCKED),
    renewed AS (
        UPDATE "cerrojo"."lock" l
        SET expires_at = "cerrojo"."lock_later"(l.expires_at, l.ttl_ms, o.ttl_ms), ttl_ms = "cerrojo"."lock_longer"(l.expires_at, l.ttl_ms, o.ttl_ms)
        FROM own o WHERE l.name = o.name
        RETURNING o.request, l.token, "cerrojo"."lock_micros"(l.expires_at)::text AS ends)
    SELECT array_agg(r.request), array_agg('granted'::text), array_agg(r.token), array_agg(r.ends)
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
        WHERE requests IS NULL OR r.request <> ALL (requests)
    LOOP
        requests := requests || ask.request;
        outcomes := outcomes || ask.outcome;
        tokens := tokens || NULL::bigint;
        held := held || NULL::text;
    END LOOP;
END
$$;

CREATE FUNCTION cerrojo.lock_revoke(of_name text, at_once boolean, tokens bigint[], ends bigint[], OUT broken bigint[]) RETURNS bigint[]
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    AS $$
DECLARE
    held "cerrojo"."lock";
    meant uuid[];
BEGIN
    PERFORM "cerrojo"."lock_begin"(of_name, 50);
    SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT "cerrojo"."lock_is_group"(held.owner, held.identity) THEN
        broken := ARRAY(
            SELECT r.token FROM unnest(tokens, ends) AS r (token, ends)
            WHERE r.token = held.token AND (SELECT a.outcome FROM "cerrojo"."lock_take_away"(of_name, at_once, r.token, r.ends) a) = 'held');
        RETURN;
    END IF;
    SELECT array_agg(s.owner), coalesce(array_agg(s.token), '{}') INTO meant, broken FROM "cerrojo"."lock_share" s
    WHERE s.name = of_name AND s.of_group = held.owner AND s.expires_at > clock_timestamp()
        AND "cerrojo"."lock_micros"(s.expires_at) = ends[array_position(tokens, s.token)];
    IF at_once THEN
        broken := "cerrojo"."lock_drop"(of_name, meant);
    ELSE
        UPDATE "cerrojo"."lock_share" s SET broken = true WHERE s.name = of_name AND s.owner = ANY (meant);
    END IF;
    PERFORM "cerrojo"."lock_settle"(of_name);
    PERFORM "cerrojo"."lock_end"(true);
END
$$;

CREATE FUNCTION cerrojo.lock_seal(turn text, with_token bigint, for_ms bigint) RETURNS tid
    LANGUAGE plpgsql
    AS $_$
DECLARE
    ignored text;
    time_limit text;
    is_in_savepoint boolean;
    written tid;
BEGIN
    INSERT INTO "cerrojo"."lock_turn" AS t (name, token) VALUES (turn, with_token)
    ON CONFLICT (name) DO UPDATE SET token = excluded.token
    -- A savepoint has a transaction id of its own.
    RETURNING t.xmin <> pg_current_xact_id()::xid, t.ctid INTO is_in_savepoint, written;
    IF is_in_savepoint THEN
        RAISE EXCEPTION 'a guard inside of a savepoint would end with it: let it be the first statement of the transaction'
            USING ERRCODE = 'feature_not_supported';
    END IF;
    -- Prepared, and forgotten by its manager, it would hold others off without end. What has exported its snapshot cannot be prepared.
    IF current_setting('max_prepared_transactions') <> '0' THEN
        ignored := pg_export_snapshot();
    END IF;
    FOREACH time_limit IN ARRAY ARRAY['idle_in_transaction_session_timeout', 'tcp_user_timeout'] LOOP
        -- One of them is shown without its unit.
        IF current_setting(time_limit) = '0'
            OR 1000 * extract(epoch FROM regexp_replace(current_setting(time_limit), '^(\d+)$', '\1ms')::interval) > for_ms THEN
            ignored := set_config(time_limit, for_ms::text, true);
        END IF;
    END LOOP;
    RETURN written;
END
$_$;

CREATE FUNCTION cerrojo.lock_settle(of_name text) RETURNS void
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
        -- An older `init` may have put back a lock_hand_over that knows no shares.
        IF held.waiting AND "cerrojo"."lock_wish"(("cerrojo"."lock_first"(of_name)).identity) IS NOT NULL THEN
            PERFORM "cerrojo"."lock_admit"("cerrojo"."lock_new_group"(of_name));
        ELSE
            PERFORM "cerrojo"."lock_hand_over"(of_name);
            PERFORM "cerrojo"."lock_end"(held.waiting);
        END IF;
    ELSIF is_group AND held.waiting THEN
        PERFORM "cerrojo"."lock_admit"(held);
    ELSIF is_group THEN
        PERFORM "cerrojo"."lock_cover"(held);
    ELSIF held.expires_at > clock_timestamp() + held.ttl_ms * interval '1 ms' THEN
        UPDATE "cerrojo"."lock" l SET expires_at = clock_timestamp() + l.ttl_ms * interval '1 ms' WHERE l.name = of_name;
    END IF;
END
$$;

CREATE FUNCTION cerrojo.lock_sharing(names text[], owners uuid[], times bigint[], identities text[], channels text[], asked bigint[], verbs text[], table_oid bigint, until_us bigint, patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    AS $_$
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
$_$;

CREATE FUNCTION cerrojo.lock_shown(share cerrojo.lock_share, again_ms bigint, is_own boolean) RETURNS text
    LANGUAGE sql
    AS $$
    SELECT pg_catalog.json_build_object(
        'owner', left(share.owner::text, 8), 'token', share.token, 'identity', share.identity, 'share', share.share,
        'held_ms', (1000 * extract(epoch FROM pg_catalog.clock_timestamp() - share.granted_at))::bigint,
        'ends_ms', (1000 * extract(epoch FROM share.expires_at - pg_catalog.clock_timestamp()))::bigint,
        'ends_us', "cerrojo"."lock_micros"(share.expires_at),
        'broken', share.broken, 'again_ms', again_ms, 'is_own', is_own)::text
$$;

CREATE FUNCTION cerrojo.lock_take_away(of_name text, at_once boolean, with_token bigint, ends bigint) RETURNS SETOF cerrojo.lock_answer
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    held "cerrojo"."lock";
    answer "cerrojo"."lock_answer";
BEGIN
    PERFORM "cerrojo"."lock_begin"(NULL, 0);
    SELECT l.* INTO held FROM "cerrojo"."lock" l
    WHERE l.name = of_name AND l.owner IS NOT NULL AND l.expires_at > clock_timestamp();
    IF NOT FOUND THEN
        RETURN;
    ELSIF with_token IS NOT NULL AND "cerrojo"."lock_is_group"(held.owner, held.identity) THEN
        answer := "cerrojo"."lock_earliest"(held, 0);
        answer.outcome := replace(answer.outcome, 'held', 'renewed');
        RETURN NEXT answer;
        RETURN;
    END IF;
    IF held.token = coalesce(with_token, held.token) AND at_once THEN
        SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name FOR UPDATE SKIP LOCKED;
    ELSIF held.token = coalesce(with_token, held.token) THEN
        SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name FOR NO KEY UPDATE SKIP LOCKED;
    END IF;
    IF NOT FOUND OR (with_token IS NOT NULL AND "cerrojo"."lock_is_group"(held.owner, held.identity)) THEN
        answer.outcome := 'busy';
        RETURN NEXT answer;
    ELSIF held.owner IS NULL OR held.expires_at <= clock_timestamp() THEN
        RETURN;
    ELSIF held.token <> with_token OR "cerrojo"."lock_micros"(held.expires_at) <> ends THEN
        answer := "cerrojo"."lock_held"(held, 0);
        answer.outcome := 'renewed';
        RETURN NEXT answer;
    ELSE
        held.broken := true;
        answer := "cerrojo"."lock_held"(held, 0);
        RETURN NEXT answer;
        IF answer.outcome = 'busy' THEN
            RETURN;
        END IF;
        IF at_once THEN
            PERFORM "cerrojo"."lock_hand_over"(of_name);
        ELSE
            UPDATE "cerrojo"."lock" l SET broken = true WHERE l.name = of_name;
        END IF;
        PERFORM "cerrojo"."lock_end"(true);
    END IF;
END
$$;

CREATE FUNCTION cerrojo.lock_taken(share text) RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT CASE WHEN share = 'shared' THEN 1 ELSE pg_catalog.split_part(share, '/', 1)::integer END $$;

CREATE FUNCTION cerrojo.lock_tell(waiter cerrojo.lock_waiter, word text, ms bigint, token bigint) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    IF waiter.channel <> '' THEN
        PERFORM pg_notify(waiter.channel, concat_ws(' ', word, ms, waiter.asked, token, replace(waiter.owner::text, '-', '')));
    END IF;
END
$$;

CREATE FUNCTION cerrojo.lock_tidy(held cerrojo.lock) RETURNS void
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

CREATE FUNCTION cerrojo.lock_timeline() RETURNS bigint
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    IF pg_is_in_recovery() THEN
        RAISE EXCEPTION 'a standby takes no locks' USING ERRCODE = 'read_only_sql_transaction';
    END IF;
    RETURN ('x' || "cerrojo"."lock_wal"())::bit(32)::bigint;
END
$$;

CREATE FUNCTION cerrojo.lock_total(share text) RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT CASE WHEN share = 'shared' THEN 0 ELSE pg_catalog.split_part(share, '/', 2)::integer END $$;

CREATE FUNCTION cerrojo.lock_waiters(of_name text, number bigint) RETURNS TABLE(owner text, identity text)
    LANGUAGE sql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
    SELECT left(w.owner::text, 8), w.identity FROM "cerrojo"."lock_waiter" w
    WHERE w.name = of_name AND w.alive_until > clock_timestamp() ORDER BY w.place LIMIT number
$$;

CREATE FUNCTION cerrojo.lock_wal() RETURNS text
    LANGUAGE sql
    AS $$ SELECT left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8) $$;

CREATE FUNCTION cerrojo.lock_warn(of_name text, ms bigint, number integer) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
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

CREATE FUNCTION cerrojo.lock_wish(identity text) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT nullif(pg_catalog.split_part(identity, pg_catalog.chr(10), 2), '') $$;

CREATE TABLE cerrojo.fence (
    resource text NOT NULL COLLATE pg_catalog."C",
    store uuid NOT NULL,
    highest bigint NOT NULL,
    id uuid DEFAULT gen_random_uuid() NOT NULL,
    CONSTRAINT fence_highest_check CHECK ((highest >= 0)),
    CONSTRAINT fence_resource_check CHECK (((octet_length(resource) >= 1) AND (octet_length(resource) <= 1024)))
)
WITH (fillfactor='50');

CREATE TABLE cerrojo.fence_read_mark (
    fence_id uuid NOT NULL,
    token bigint NOT NULL,
    xact bigint NOT NULL
);

CREATE TABLE cerrojo.fence_turn (
    resource text NOT NULL COLLATE pg_catalog."C",
    turn text NOT NULL,
    since timestamp with time zone DEFAULT now() NOT NULL
);

CREATE TABLE cerrojo.lock_life (
    one boolean DEFAULT true NOT NULL,
    life text NOT NULL,
    CONSTRAINT lock_life_one_check CHECK (one)
);

CREATE TABLE cerrojo.lock_store (
    one boolean DEFAULT true NOT NULL,
    store_id uuid DEFAULT gen_random_uuid() NOT NULL,
    version integer NOT NULL,
    cluster bigint NOT NULL,
    CONSTRAINT lock_store_one_check CHECK (one)
);

CREATE SEQUENCE cerrojo.lock_token
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    MAXVALUE 1099511627775
    CACHE 1;

CREATE TABLE cerrojo.lock_turn (
    name text NOT NULL COLLATE pg_catalog."C",
    token bigint NOT NULL
)
WITH (fillfactor='50', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='5000');

CREATE TABLE public.account (
    id integer NOT NULL,
    balance integer
);

CREATE TABLE public.item (
    id integer NOT NULL,
    balance integer
);

INSERT INTO cerrojo.fence VALUES ('/accounts/7', '00112233-4455-6677-8899-aabbccddeeff', 5, '3ce27c70-e277-4b57-b260-614d2b172c42');
INSERT INTO cerrojo.fence VALUES ('/accounts/9', '00112233-4455-6677-8899-aabbccddeeff', 6, '61c57bf9-b452-4512-a5d8-ff37cac3c600');
INSERT INTO cerrojo.fence VALUES ('public.account', '00112233-4455-6677-8899-aabbccddeeff', 5, '21339afd-7a8a-4978-ad26-61f70ec8bf95');
INSERT INTO cerrojo.fence VALUES ('public.item/7', '00112233-4455-6677-8899-aabbccddeeff', 5, '4411076f-d54c-4f9e-88bd-30f5858ec930');
INSERT INTO cerrojo.fence VALUES ('invoice/7', '00112233-4455-6677-8899-aabbccddeeff', 5, 'bb3095a3-12d5-4960-ac9c-d2bf5b969b22');

INSERT INTO cerrojo.fence_read_mark VALUES ('3ce27c70-e277-4b57-b260-614d2b172c42', 8, 733);
INSERT INTO cerrojo.fence_read_mark VALUES ('21339afd-7a8a-4978-ad26-61f70ec8bf95', 8, 752);
INSERT INTO cerrojo.fence_read_mark VALUES ('4411076f-d54c-4f9e-88bd-30f5858ec930', 8, 753);
INSERT INTO cerrojo.fence_read_mark VALUES ('bb3095a3-12d5-4960-ac9c-d2bf5b969b22', 8, 755);

INSERT INTO cerrojo.fence_turn VALUES ('/accounts/9', 'bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb', '2026-12-26 23:05:25.187681+00');

INSERT INTO cerrojo.lock VALUES ('report', '88643fd1-efe3-92c7-8e99-0a0a5426745b', 1162148354027, '2026-12-26 23:05:26.314521+00', '2026-12-27 23:05:26.314521+00', 86400000, false, false, '["vm",12560,null]');
INSERT INTO cerrojo.lock VALUES ('catalog', 'ef18421f-38b7-403b-bb53-cbf37d877541', 1162148354029, '2026-12-26 23:05:26.385005+00', '2026-12-27 23:05:26.46124+00', 86400000, false, false, '[null, null, "shared"]');
INSERT INTO cerrojo.lock VALUES ('pool', 'f38f424c-7548-4297-a814-7ea457b3e46e', 1162148354030, '2026-12-26 23:05:26.516027+00', '2026-12-27 23:05:26.516257+00', 86400000, false, false, '[null, null, "shared"]');
INSERT INTO cerrojo.lock VALUES ('ledger', 'e9e5ca1f-88f0-4ab6-b329-ee41907b9768', 1162148354031, '2026-12-26 23:05:26.672786+00', '2026-12-27 23:05:26.569234+00', 86400000, false, false, '[null, null, "shared"]');

INSERT INTO cerrojo.lock_life VALUES (true, '00000001 1798326322380454 base/13573/16430');

INSERT INTO cerrojo.lock_share VALUES ('catalog', '2cf3b9b8-9cdc-4c6f-f0d3-691d874404cd', 'ef18421f-38b7-403b-bb53-cbf37d877541', 'shared', 1162148354028, '2026-12-26 23:05:26.385268+00', '2026-12-27 23:05:26.385268+00', 86400000, false, '["vm",12560,null]');
INSERT INTO cerrojo.lock_share VALUES ('catalog', 'a76747de-d264-c608-ad06-81562fe2e073', 'ef18421f-38b7-403b-bb53-cbf37d877541', 'shared', 1162148354029, '2026-12-26 23:05:26.46124+00', '2026-12-27 23:05:26.46124+00', 86400000, false, '["vm",12560,null]');
INSERT INTO cerrojo.lock_share VALUES ('pool', 'cdcecbb2-52eb-0165-0973-4419dd90fc60', 'f38f424c-7548-4297-a814-7ea457b3e46e', '2/3', 1162148354030, '2026-12-26 23:05:26.516257+00', '2026-12-27 23:05:26.516257+00', 86400000, false, '["vm",12560,null]');
INSERT INTO cerrojo.lock_share VALUES ('ledger', 'f4eadf04-694a-8016-cde5-ab52b0b9408d', 'e9e5ca1f-88f0-4ab6-b329-ee41907b9768', 'shared', 1162148354031, '2026-12-26 23:05:26.569234+00', '2026-12-27 23:05:26.569234+00', 86400000, false, '["vm",12560,null]');

INSERT INTO cerrojo.lock_store VALUES (true, '3b7d7647-a011-4ef5-932b-66f9c0be1efc', 1, 7723752734408880269);

INSERT INTO public.account VALUES (7, 100);

INSERT INTO public.item VALUES (7, 100);

SELECT pg_catalog.setval('cerrojo.lock_token', 62636726255, true);

ALTER TABLE ONLY cerrojo.fence
    ADD CONSTRAINT fence_id_key UNIQUE (id);

ALTER TABLE ONLY cerrojo.fence
    ADD CONSTRAINT fence_pkey PRIMARY KEY (resource);

ALTER TABLE ONLY cerrojo.fence_read_mark
    ADD CONSTRAINT fence_read_mark_pkey PRIMARY KEY (fence_id, token, xact);

ALTER TABLE ONLY cerrojo.fence_turn
    ADD CONSTRAINT fence_turn_pkey PRIMARY KEY (resource);

ALTER TABLE ONLY cerrojo.lock_life
    ADD CONSTRAINT lock_life_pkey PRIMARY KEY (one);

ALTER TABLE ONLY cerrojo.lock
    ADD CONSTRAINT lock_pkey PRIMARY KEY (name);

ALTER TABLE ONLY cerrojo.lock_share
    ADD CONSTRAINT lock_share_pkey PRIMARY KEY (name, owner);

ALTER TABLE ONLY cerrojo.lock_store
    ADD CONSTRAINT lock_store_pkey PRIMARY KEY (one);

ALTER TABLE ONLY cerrojo.lock_turn
    ADD CONSTRAINT lock_turn_pkey PRIMARY KEY (name);

ALTER TABLE ONLY cerrojo.lock_waiter
    ADD CONSTRAINT lock_waiter_pkey PRIMARY KEY (name, place);

ALTER TABLE ONLY public.account
    ADD CONSTRAINT account_pkey PRIMARY KEY (id);

ALTER TABLE ONLY public.item
    ADD CONSTRAINT item_pkey PRIMARY KEY (id);

CREATE TRIGGER check_readers BEFORE UPDATE ON cerrojo.fence FOR EACH ROW EXECUTE FUNCTION cerrojo.fence_check_readers();

CREATE TRIGGER cerrojo_fence BEFORE INSERT OR DELETE OR UPDATE OR TRUNCATE ON public.account FOR EACH STATEMENT EXECUTE FUNCTION cerrojo.fence_trigger('public.account', '');

CREATE TRIGGER cerrojo_fence BEFORE INSERT OR DELETE OR UPDATE OR TRUNCATE ON public.item FOR EACH STATEMENT EXECUTE FUNCTION cerrojo.fence_trigger('public.item', 'id');

CREATE TRIGGER cerrojo_fence_row AFTER INSERT OR DELETE OR UPDATE ON public.item FOR EACH ROW EXECUTE FUNCTION cerrojo.fence_trigger('public.item', 'id');

ALTER TABLE ONLY cerrojo.fence_read_mark
    ADD CONSTRAINT fence_read_mark_fence_id_fkey FOREIGN KEY (fence_id) REFERENCES cerrojo.fence(id) ON UPDATE CASCADE ON DELETE CASCADE;

REVOKE ALL ON FUNCTION cerrojo.fence_admit(of_store uuid, of_resource text, with_token bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.fence_admit_read(of_store uuid, of_resource text, with_token bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.fence_adopt(of_store uuid, of_resource text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.fence_arguments(of_table regclass) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.fence_check(of_table regclass, of_value text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.fence_check_readers() FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.fence_enter(of_store uuid, of_resource text, with_token bigint, is_reader boolean, for_turn text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.fence_family(of_table regclass) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.fence_leave(of_resource text, of_turn text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.fence_pass(of_store uuid, of_resource text, with_token bigint, seen_highest bigint, seen_xmin xid) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.fence_presented(of_resource text, is_write boolean, OUT store uuid, OUT token bigint, OUT is_reader boolean) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.fence_protect(of_table regclass, by_column text, as_resource text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.fence_trigger() FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.fence_unprotect(of_table regclass) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_about(OUT version integer, OUT store_id uuid, OUT is_moved boolean, OUT table_oid bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_acquire(names text[], owners uuid[], ttls_ms bigint[], identities text[], channels text[], asked bigint[], table_oid bigint, until_us bigint, patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_admit(held cerrojo.lock) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_ask(of_name text, by_owner uuid, for_ms bigint, as_identity text, on_channel text, at_asked bigint, making_ms text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_begin(of_name text, patience_ms bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_blockers(of_name text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_break(of_name text, at_once boolean) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_cover(held cerrojo.lock) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_dissent(held cerrojo.lock, by_owner uuid, wish text, total integer) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_downgrade(held cerrojo.lock, by_owner uuid) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_drop(of_name text, owners uuid[]) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_earliest(held cerrojo.lock, again_ms bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_end(has_to_last boolean) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_ends_as(granted_at timestamp with time zone, expires_at timestamp with time zone, ends bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_enter(held cerrojo.lock, taken bigint, total integer, by_owner uuid, wish text, for_ms bigint, as_identity text, on_channel text, at_asked bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_first(of_name text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_fits(held cerrojo.lock, by_owner uuid, wish text, taken bigint, total integer) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_give_back(names text[], owners uuid[], ends bigint[], patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_grant(held cerrojo.lock, by_owner uuid, wish text, as_identity text, for_ms bigint, first_ms bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_granted(token bigint, ends timestamp with time zone, share text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_group_identity() FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_guard(of_name text, by_owner uuid, with_token bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_guard_share(of_name text, by_owner uuid, with_token bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_hand_over(of_name text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_held(held cerrojo.lock, again_ms bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_holder(of_name text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_holders(after text, number bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_is_group(owner uuid, identity text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_join(held cerrojo.lock, by_owner uuid, for_ms bigint, as_identity text, on_channel text, at_asked bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_later(ends timestamp with time zone, ttl_ms bigint, for_ms bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_leases(of_name text, number bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_leave(of_name text, by_owner uuid) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_life() FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_listing(after text, number bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_live() FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_load(held cerrojo.lock, OUT taken bigint, OUT total integer) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_longer(ends timestamp with time zone, ttl_ms bigint, for_ms bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_micros(at timestamp with time zone) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_new_group(of_name text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_next_end(held cerrojo.lock) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_next_token() FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_open(of_name text, making_ms text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_own(held cerrojo.lock, by_owner uuid) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_pin(of_name text, by_owner uuid, with_token bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_prolong(held cerrojo.lock, by_owner uuid, for_ms bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_prune(after text, number bigint, idle_ms bigint, OUT removed bigint, OUT seen bigint, OUT last text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_quit(held cerrojo.lock, by_owner uuid, ends bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_release(names text[], owners uuid[], patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_renew(names text[], owners uuid[], ttls_ms bigint[], patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_revoke(of_name text, at_once boolean, tokens bigint[], ends bigint[], OUT broken bigint[]) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_seal(turn text, with_token bigint, for_ms bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_settle(of_name text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_sharing(names text[], owners uuid[], times bigint[], identities text[], channels text[], asked bigint[], verbs text[], table_oid bigint, until_us bigint, patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_shown(share cerrojo.lock_share, again_ms bigint, is_own boolean) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_take_away(of_name text, at_once boolean, with_token bigint, ends bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_taken(share text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_tell(waiter cerrojo.lock_waiter, word text, ms bigint, token bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_tidy(held cerrojo.lock) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_timeline() FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_total(share text) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_waiters(of_name text, number bigint) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_wal() FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_warn(of_name text, ms bigint, number integer) FROM PUBLIC;

REVOKE ALL ON FUNCTION cerrojo.lock_wish(identity text) FROM PUBLIC;


-- Triggers that let nobody write to a table without a token. They need the objects of fence.sql. A program presents its grant in
-- settings:
--
--     SET LOCAL cerrojo.token = 34;
--     SET LOCAL cerrojo.store_id = '0a1b...';  -- Tokens without one count as one unnamed store.
--     SET LOCAL cerrojo.share = 'shared';      -- Only for a reader, who may then not write.
--     SET LOCAL cerrojo.lock = 'account/7';    -- The first write with a lock's name binds the fence to it.

-- The grant in the settings. Fails with SQLSTATE CR007 if there is none, with 22023 if it is malformed, and with CR008 if a
-- reader is to write.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_presented"(of_resource text, is_write boolean, OUT store uuid, OUT token bigint, OUT is_reader boolean)
LANGUAGE plpgsql
AS $$
DECLARE
    -- After the transaction of a SET LOCAL ends, the setting is empty, not NULL.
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
$$;

-- The lock's name in the settings; NULL if there is none.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_presented_lock"() RETURNS text
LANGUAGE sql STABLE
AS $$
    SELECT nullif(rtrim(current_setting('cerrojo.lock', true), E'\r\n'), '')
$$;

-- As "fence_admit_named", but also inside of a savepoint: a rollback to it undoes the write together with the rise of the fence.
--
-- A statement takes its snapshot before its triggers run. If an older holder has committed since, the statement would miss that
-- write, so it fails with 40001. The last two arguments are the fence's row in that snapshot.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_pass"(of_store uuid, of_resource text, with_token bigint, seen_highest bigint, seen_xmin xid) RETURNS void
LANGUAGE plpgsql
AS $$
DECLARE
    -- A random id of this transaction, from the first fence that it passes. Its savepoints share it.
    passer uuid := nullif(current_setting('cerrojo.fence_passer', true), '');
    of_lock text := "cerrojo"."fence_presented_lock"();
    known "cerrojo"."fence";
BEGIN
    -- Skip a fence that this transaction has already passed, and so locked. Updating it for each row of a large statement would
    -- take quadratic time.
    IF passer IS NULL THEN
        passer := set_config('cerrojo.fence_passer', gen_random_uuid()::text, true);
    ELSE
        PERFORM FROM "cerrojo"."fence" f
        WHERE f.resource = of_resource AND f.passed_by = passer AND f.store = of_store AND f.highest = with_token
            AND f.lock_name IS NOT DISTINCT FROM of_lock;
        IF FOUND THEN
            RETURN;
        END IF;
    END IF;
    IF of_lock IS NOT NULL THEN
        PERFORM "cerrojo"."fence_check_lock"(of_resource, NULL, of_lock);
    END IF;
    INSERT INTO "cerrojo"."fence" AS f (resource, store, highest, lock_name, passed_by) VALUES (of_resource, of_store, with_token, of_lock, passer)
    ON CONFLICT (resource) DO UPDATE SET highest = excluded.highest, lock_name = excluded.lock_name, passed_by = excluded.passed_by
    WHERE f.store = excluded.store AND f.highest <= excluded.highest AND (f.lock_name IS NULL OR f.lock_name = excluded.lock_name)
        AND (seen_highest = with_token OR f.xmin = seen_xmin);
    IF FOUND THEN
        RETURN;
    END IF;
    SELECT f.* INTO known FROM "cerrojo"."fence" f WHERE f.resource = of_resource;
    PERFORM "cerrojo"."fence_check_lock"(of_resource, known.lock_name, of_lock);
    IF known.store = of_store AND known.highest <= with_token THEN
        RAISE EXCEPTION 'another transaction has used the fence of % since this statement began', of_resource
            USING ERRCODE = 'serialization_failure', HINT = 'Begin again. A call of fence_check before the first statement under a grant prevents this.';
    ELSIF known.store <> of_store AND of_store = '00000000000000000000000000000000' THEN
        RAISE EXCEPTION 'the fence of % counts tokens of store %, and this transaction names no store', of_resource, known.store
            USING ERRCODE = 'CR005', DETAIL = known.store::text, HINT = 'Set cerrojo.store_id beside cerrojo.token.';
    END IF;
    -- The token was refused. The row is locked, so this call refuses it too, and raises the specific error.
    PERFORM "cerrojo"."fence_admit_named"(of_store, of_resource, with_token, of_lock);
END
$$;

-- A table with its partitions and the tables that inherit from it, parents first.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_family"(of_table regclass) RETURNS SETOF regclass
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    WITH RECURSIVE family(member, depth) AS (
        SELECT of_table, 0
        UNION SELECT i.inhrelid::regclass, f.depth + 1 FROM pg_inherits i JOIN family f ON i.inhparent = f.member
    )
    SELECT member FROM family GROUP BY member ORDER BY max(depth)
$$;

-- Whether each value of the column can have a fence. Equal values of other types can have different texts, and so different
-- fences.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_fits"(of_table regclass, column_name text) RETURNS boolean
LANGUAGE plpgsql STABLE
AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM pg_attribute a LEFT JOIN pg_collation c ON c.oid = a.attcollation
        WHERE a.attrelid = of_table AND a.attname = column_name::name AND c.collisdeterministic IS NOT FALSE
            AND a.atttypid = ANY ('{int2,int4,int8,text,varchar,uuid}'::regtype[])
    );
END
$$;

-- Describes a column by its number and type category. The text is stored as the comment of the statement trigger. It starts with
-- the table's OID, so it is ignored after a restore, which renumbers columns.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_column"(of_table regclass, column_name text) RETURNS text
LANGUAGE plpgsql STABLE
AS $$
BEGIN
    RETURN (SELECT format('table %s, column %s, kind %s', a.attrelid, a.attnum, t.typcategory)
        FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid WHERE a.attrelid = of_table AND a.attname = column_name::name);
END
$$;

-- Fails with SQLSTATE CR010 if the column was replaced or changed its type category. Its values could then map to other fences.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_check_column"(of_table regclass, column_name text) RETURNS void
LANGUAGE plpgsql STABLE
AS $$
DECLARE
    noted text;
BEGIN
    SELECT d.description INTO noted FROM pg_trigger t JOIN pg_description d ON d.objoid = t.oid AND d.classoid = 'pg_trigger'::regclass
    WHERE t.tgrelid = of_table AND t.tgname = 'cerrojo_fence';
    IF starts_with(noted, format('table %s,', of_table::oid)) AND noted <> "cerrojo"."fence_column"(of_table, column_name) THEN
        RAISE EXCEPTION 'the fence of % is no longer whole: its column "%" was replaced, or has another kind of type', of_table, column_name
            USING ERRCODE = 'CR010', HINT = 'Stop all holders, call fence_unprotect, and apply the SQL again.';
    END IF;
END
$$;

-- Fails with SQLSTATE CR010 unless a table that has a fence for each value of a column is still as "fence_protect" left it.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_check_whole"(of_table regclass, resource text, column_name text, with_triggers boolean) RETURNS void
LANGUAGE plpgsql STABLE
AS $$
DECLARE
    members regclass[] := ARRAY[of_table];
    member regclass;
BEGIN
    IF NOT "cerrojo"."fence_fits"(of_table, column_name) THEN
        RAISE EXCEPTION 'the fence of % is no longer whole: its column "%" is gone, or is not of an integer type, text, varchar or uuid', of_table, column_name
            USING ERRCODE = 'CR010', HINT = 'Change the column back. To start with new fences, stop all holders and call fence_unprotect.';
    END IF;
    -- A write through a parent skips the statement trigger of a partition.
    IF with_triggers OR pg_partition_root(of_table) IS NOT NULL THEN
        PERFORM "cerrojo"."fence_check_column"(of_table, column_name);
    END IF;
    IF NOT with_triggers THEN
        RETURN;
    END IF;
    -- A partition gets its parent's row trigger. A table that inherits does not.
    IF (SELECT c.relkind = 'r' AND c.relhassubclass FROM pg_class c WHERE c.oid = of_table) THEN
        members := ARRAY(SELECT "cerrojo"."fence_family"(of_table));
    END IF;
    FOREACH member IN ARRAY members LOOP
        IF NOT EXISTS (
            SELECT FROM pg_trigger r JOIN pg_trigger s ON s.tgfoid = r.tgfoid AND s.tgargs = r.tgargs
            WHERE r.tgrelid = member AND r.tgname = 'cerrojo_fence_row' AND r.tgenabled IN ('O', 'A')
                AND s.tgrelid = of_table AND s.tgname IN ('cerrojo_fence', 'cerrojo_fence_row')
        ) THEN
            RAISE EXCEPTION 'the fence of % is no longer whole: % has no trigger for its rows, as after DETACH PARTITION or INHERIT', of_table, member
                USING ERRCODE = 'CR010', HINT = format(
                    'Attach it again. Or apply `cerrojo fence sql` to %s with --by %I --resource %L, and call fence_unprotect on it before a later ATTACH.',
                    of_table, column_name, resource);
        END IF;
    END LOOP;
END
$$;

-- Its arguments: the resource, and the column whose values have a fence each, or ''.
--
-- STABLE, so that it reads the fence in the statement's snapshot. Sequential scans are off, because a plan cached for a small
-- fence table would be slow once the table grows.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_trigger"() RETURNS trigger
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
    presented record := "cerrojo"."fence_presented"(TG_ARGV[0], true);
    resources text[] := ARRAY[TG_ARGV[0]];
    one text;
    seen_highest bigint;
    seen_xmin xid;
BEGIN
    IF TG_ARGV[1] <> '' THEN
        -- A partition that was added later has only the row trigger, so that checks the column too.
        PERFORM "cerrojo"."fence_check_whole"(TG_RELID, TG_ARGV[0], TG_ARGV[1], TG_LEVEL = 'STATEMENT');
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
$$;

-- The arguments of a table's trigger; NULL if it has none.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_arguments"(of_table regclass) RETURNS text[]
LANGUAGE sql STABLE
AS $$
    SELECT ARRAY[convert_from(substr(t.tgargs, 1, cut - 1), getdatabaseencoding()),
                 convert_from(substr(t.tgargs, cut + 1, length(t.tgargs) - cut - 1), getdatabaseencoding())]
    FROM pg_trigger t, position(decode('00', 'hex') IN t.tgargs) cut
    WHERE t.tgrelid = of_table AND t.tgname IN ('cerrojo_fence', 'cerrojo_fence_row')
    ORDER BY t.tgname LIMIT 1
$$;

-- Fails with SQLSTATE 42710 if the table's trigger keeps its fences in another schema or table than these functions do.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_check_ours"(of_table regclass) RETURNS void
LANGUAGE plpgsql STABLE
AS $$
DECLARE
    other regproc;
BEGIN
    SELECT t.tgfoid INTO other FROM pg_trigger t
    WHERE t.tgrelid = of_table AND t.tgname IN ('cerrojo_fence', 'cerrojo_fence_row') AND t.tgfoid <> '"cerrojo"."fence_trigger"'::regproc;
    IF FOUND THEN
        RAISE EXCEPTION '% is fenced by %, which has other fences than %', of_table, other, '"cerrojo"."fence_trigger"'::regproc
            USING ERRCODE = '42710', HINT = 'Give the same --schema. To start with new fences, stop all holders and call fence_unprotect first.';
    END IF;
END
$$;

-- Admits the token of the settings at the fence of a table, or of one value of its column. A trigger sees no reads, so call this
-- before the first read under a grant, and commit. Fails as the trigger does.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_check"(of_table regclass, of_value text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    arguments text[] := "cerrojo"."fence_arguments"(of_table);
    resource text := arguments[1];
    presented record;
BEGIN
    PERFORM "cerrojo"."fence_check_ours"(of_table);
    IF arguments IS NULL THEN
        RAISE EXCEPTION '% has no fence', of_table USING ERRCODE = '42704', HINT = 'Apply what `cerrojo fence sql` prints.';
    ELSIF arguments[2] <> '' AND of_value IS NULL THEN
        RAISE EXCEPTION '% has a fence for each value of a column: give that value too', of_table USING ERRCODE = '22023';
    ELSIF arguments[2] <> '' THEN
        PERFORM "cerrojo"."fence_check_whole"(of_table, resource, arguments[2], true);
        -- Cast to the type of the column, so that 07 and 7 use the same fence.
        EXECUTE format('SELECT concat($1, $2::%s)', (SELECT a.atttypid::regtype FROM pg_attribute a WHERE a.attrelid = of_table AND a.attname = arguments[2]))
        INTO resource USING resource || '/', of_value;
    END IF;
    presented := "cerrojo"."fence_presented"(resource, false);
    IF presented.is_reader THEN
        PERFORM "cerrojo"."fence_admit_read_named"(presented.store, resource, presented.token, "cerrojo"."fence_presented_lock"());
    ELSE
        PERFORM "cerrojo"."fence_admit_named"(presented.store, resource, presented.token, "cerrojo"."fence_presented_lock"());
    END IF;
END
$$;

-- Removes the triggers. The fences stay.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_unprotect"(of_table regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning
AS $$
DECLARE
    member regclass;
BEGIN
    FOR member IN SELECT "cerrojo"."fence_family"(of_table) LOOP
        EXECUTE format('DROP TRIGGER IF EXISTS cerrojo_fence ON %1$s; DROP TRIGGER IF EXISTS cerrojo_fence_row ON %1$s;'
            ' DROP TRIGGER IF EXISTS cerrojo_fence_attached ON %1$s', member);
    END LOOP;
END
$$;

-- Creates the triggers. It refuses to replace those of other fences, because the new fences would admit any token.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_protect"(of_table regclass, by_column text, as_resource text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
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
    ELSIF by_column IS NOT NULL AND NOT "cerrojo"."fence_fits"(of_table, column_name) THEN
        RAISE EXCEPTION '% has no column "%" of an integer type, text, varchar or uuid', of_table, column_name USING ERRCODE = '42703';
    END IF;
    PERFORM "cerrojo"."fence_check_ours"(f.id) FROM "cerrojo"."fence_family"(of_table) f(id);
    SELECT f.id, arguments INTO other FROM "cerrojo"."fence_family"(of_table) f(id), "cerrojo"."fence_arguments"(f.id) arguments
    WHERE arguments <> ARRAY[resource, column_name];
    IF FOUND THEN
        RAISE EXCEPTION '% is fenced already, as the resource "%"%', other.id, other.arguments[1], coalesce(' by ' || nullif(other.arguments[2], ''), '')
            USING ERRCODE = '42710', HINT = 'Give the same options. To start with new fences, stop all holders and call fence_unprotect first.';
    END IF;
    PERFORM "cerrojo"."fence_check_column"(f.id, column_name) FROM "cerrojo"."fence_family"(of_table) f(id);
    PERFORM "cerrojo"."fence_unprotect"(of_table);
    FOR member IN SELECT c.* FROM "cerrojo"."fence_family"(of_table) f(id) JOIN pg_class c ON c.oid = f.id LOOP
        EXECUTE format('CREATE TRIGGER cerrojo_fence BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s FOR EACH STATEMENT %s',
            member.oid::regclass, action);
        EXECUTE format('COMMENT ON TRIGGER cerrojo_fence ON %s IS %L', member.oid::regclass, "cerrojo"."fence_column"(member.oid, column_name));
        -- A statement on a parent fires only the row triggers of its children. AFTER sees the row as other triggers have left it.
        -- A partition gets its parent's row trigger, also a later one.
        IF (member.oid = of_table OR NOT member.relispartition)
            AND (by_column IS NOT NULL OR member.relkind = 'p' OR EXISTS (SELECT FROM pg_inherits i WHERE i.inhrelid = member.oid)) THEN
            EXECUTE format('CREATE TRIGGER cerrojo_fence_row AFTER INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW %s',
                member.oid::regclass, action);
        ELSIF member.relkind <> 'p' THEN
            -- This trigger fires only once the table becomes a partition of another table. The parent is given by OID, because
            -- its name would create a dependency that blocks DROP. A restore changes the OID, and each row is then checked twice.
            EXECUTE format('CREATE TRIGGER cerrojo_fence_attached AFTER INSERT OR UPDATE OR DELETE ON %1$s FOR EACH ROW'
                ' WHEN (pg_partition_root(%1$L::regclass)::oid <> %2$L::oid) %3$s', member.oid::regclass, of_table::oid, action);
        END IF;
    END LOOP;
END
$$;

CALL "cerrojo"."fence_reserve"(NULL,
    '"cerrojo"."fence_presented"', '"cerrojo"."fence_pass"', '"cerrojo"."fence_trigger"', '"cerrojo"."fence_check"',
    '"cerrojo"."fence_arguments"', '"cerrojo"."fence_family"', '"cerrojo"."fence_unprotect"', '"cerrojo"."fence_protect"',
    '"cerrojo"."fence_presented_lock"', '"cerrojo"."fence_fits"', '"cerrojo"."fence_column"', '"cerrojo"."fence_check_column"',
    '"cerrojo"."fence_check_whole"', '"cerrojo"."fence_check_ours"');

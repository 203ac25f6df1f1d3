-- Fences for what is kept in this database, one row for each resource. Apply it in one transaction (psql -1 -f fence.sql), as the
-- role that is to own it, as often as you like; grant.sql opens it to a role. "cerrojo" and "fence" stand for a schema and a
-- table of your choice.
--
-- Then, in every transaction that reads or writes the resource, before anything else that it does:
--
--     BEGIN;
--     SELECT "cerrojo"."fence_admit"(store, resource, token);
--     ...
--     COMMIT;
--
-- The holder of a shared lock calls "cerrojo"."fence_admit_read" instead. "cerrojo"."fence_admit_named" and
-- "cerrojo"."fence_admit_read_named" also take the lock's name.

SELECT pg_advisory_xact_lock(hashtextextended('"cerrojo"', 0));

DO $$
DECLARE
    taken text;
BEGIN
    IF to_regnamespace('"cerrojo"') IS NULL THEN
        CREATE SCHEMA "cerrojo";
    END IF;
    -- IF NOT EXISTS would accept an unrelated object with the same name. Recognize each of our objects by one of its columns.
    SELECT r.oid::regclass::text INTO taken
    FROM (VALUES ('"cerrojo"."fence"', 'highest'), ('"cerrojo"."fence_id_key"', 'id'), ('"cerrojo"."fence_read_mark"', 'xact')) AS ours (name, known_by)
    JOIN pg_catalog.pg_class r ON r.oid = to_regclass(ours.name)
    WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_attribute a WHERE a.attrelid = r.oid AND a.attname = ours.known_by);
    IF FOUND THEN
        RAISE EXCEPTION 'this fence needs the name %, which belongs to something else, such as a table or another fence''s index: give the fence another table name, or a schema of its own', taken
            USING ERRCODE = 'duplicate_table';
    END IF;
END
$$;

-- A resource without a row has admitted no token yet: removing a row resets its fence.
CREATE TABLE IF NOT EXISTS "cerrojo"."fence" (
    resource text COLLATE "C" PRIMARY KEY CHECK (octet_length(resource) BETWEEN 1 AND 1024),
    -- The store that issues the tokens. Tokens of different stores cannot be compared.
    store    uuid NOT NULL,
    -- The greatest token that was admitted as a writer's; 0: none of this store yet.
    highest  bigint NOT NULL CHECK (highest >= 0)
) WITH (fillfactor = 50);

-- Refuses a writer if a newer reader was admitted, and otherwise forgets the readers: the writer's token now covers theirs. It is
-- a trigger, so that it also holds after a program of the first release has put its own functions back.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_check_readers"() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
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
    -- The snapshot may miss a newer read mark. Changing the id cascades to every mark, and fails with 40001 on an invisible one.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        NEW.id := gen_random_uuid();
    END IF;
    RETURN NEW;
END
$$;

-- Add the objects for readers only if they are missing, because these statements lock the whole table.
DO $$
BEGIN
    IF to_regclass('"cerrojo"."fence_id_key"') IS NULL THEN
        ALTER TABLE "cerrojo"."fence" ADD COLUMN id uuid NOT NULL DEFAULT gen_random_uuid() CONSTRAINT "fence_id_key" UNIQUE;
        -- Left over if the fence table was dropped alone.
        IF to_regclass('"cerrojo"."fence_read_mark"') IS NOT NULL THEN
            DROP TABLE "cerrojo"."fence_read_mark";
        END IF;
        -- The readers since the last writer. Each transaction adds a row of its own, since on a common row they would wait for
        -- each other.
        CREATE TABLE "cerrojo"."fence_read_mark" (
            fence_id uuid NOT NULL REFERENCES "cerrojo"."fence" (id) ON UPDATE CASCADE ON DELETE CASCADE,
            token    bigint NOT NULL,
            xact     bigint NOT NULL,
            PRIMARY KEY (fence_id, token, xact)
        );
        CREATE TRIGGER check_readers BEFORE UPDATE ON "cerrojo"."fence" FOR EACH ROW EXECUTE FUNCTION "cerrojo"."fence_check_readers"();
    END IF;
END
$$;

-- Add these columns only if they are missing, because ALTER TABLE locks the whole table.
DO $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute a WHERE a.attrelid = '"cerrojo"."fence"'::regclass AND a.attname = 'lock_name') THEN
        ALTER TABLE "cerrojo"."fence"
            -- The lock that the fence is bound to; NULL: any.
            ADD COLUMN lock_name text COLLATE "C",
            -- The transaction whose trigger has last passed the fence.
            ADD COLUMN passed_by uuid;
    END IF;
END
$$;

-- Fails with SQLSTATE CR009 if a fence is bound to another lock than the one presented, and with 22023 if that is no lock name.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_check_lock"(of_resource text, bound text, of_lock text) RETURNS void
LANGUAGE plpgsql
AS $$
BEGIN
    IF octet_length(of_lock) NOT BETWEEN 1 AND 512 OR of_lock ~ '[[:cntrl:]]' THEN
        RAISE EXCEPTION 'a lock name has 1 to 512 bytes without control characters, unlike %', to_json(left(of_lock, 60)) USING ERRCODE = '22023';
    ELSIF bound IS NOT NULL AND bound IS DISTINCT FROM of_lock THEN
        RAISE EXCEPTION 'the fence of % counts tokens of the lock "%", and the token presented is of %', of_resource, bound,
            coalesce('"' || of_lock || '"', 'no named lock')
            USING ERRCODE = 'CR009', DETAIL = bound,
                HINT = 'Take that lock, and present its name: to the functions that end in _named, or to a trigger in cerrojo.lock.';
    END IF;
END
$$;

-- Admits a token that is not smaller than the greatest seen, and remembers it when the transaction commits. Fails with SQLSTATE
--   CR002  stale: a greater one was admitted, which is the error's detail
--   CR005  the token is of another store than those before, which is the detail
--   CR009  the fence is bound to another lock, which is the detail. The first token with a lock's name binds it; NULL names none
--   0A000  it is called inside of a savepoint: to roll back to that would lower the fence again, and the transaction would go on
-- or as any UPDATE does, in REPEATABLE READ and SERIALIZABLE also with 40001: roll back and begin anew.
--
-- The row is updated even if the token is unchanged, so it stays locked until the transaction ends. A newer holder waits for an
-- older holder's open transaction. Once admitted, it sees all of that work, at any isolation level. A row lock without an update
-- would let it go on with an older snapshot.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_admit_named"(of_store uuid, of_resource text, with_token bigint, of_lock text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    known "cerrojo"."fence";
    is_in_savepoint boolean;
BEGIN
    IF with_token < 1 THEN
        RAISE EXCEPTION 'a fencing token is a number from 1 on, not %', with_token USING ERRCODE = '22003';
    ELSIF of_lock IS NOT NULL THEN
        PERFORM "cerrojo"."fence_check_lock"(of_resource, NULL, of_lock);
    END IF;
    INSERT INTO "cerrojo"."fence" AS f (resource, store, highest, lock_name) VALUES (of_resource, of_store, with_token, of_lock)
    ON CONFLICT (resource) DO UPDATE SET highest = excluded.highest, lock_name = excluded.lock_name
    WHERE f.store = excluded.store AND f.highest <= excluded.highest AND (f.lock_name IS NULL OR f.lock_name = excluded.lock_name)
    -- A savepoint has a transaction id of its own.
    RETURNING f.xmin <> (txid_current() % 4294967296)::text::xid INTO is_in_savepoint;
    IF is_in_savepoint THEN
        RAISE EXCEPTION 'a fence that is passed inside of a savepoint would be lowered with it: let it be the first statement of the transaction'
            USING ERRCODE = 'feature_not_supported';
    ELSIF FOUND THEN
        RETURN;
    END IF;
    SELECT f.* INTO known FROM "cerrojo"."fence" f WHERE f.resource = of_resource;
    PERFORM "cerrojo"."fence_check_lock"(of_resource, known.lock_name, of_lock);
    IF known.store <> of_store THEN
        RAISE EXCEPTION 'the fence of % counts tokens of store %, and the token presented is of %', of_resource, known.store, of_store
            USING ERRCODE = 'CR005', DETAIL = known.store::text, HINT = 'If the store was replaced, the fence has to adopt the new one first.';
    END IF;
    RAISE EXCEPTION 'stale: token % was presented, % has been admitted already', with_token, known.highest
        USING ERRCODE = 'CR002', DETAIL = known.highest::text;
END
$$;

-- Admits a token for a transaction that only reads, unless a greater token has written. Once it has committed, no smaller token
-- writes. Fails as the function above does, and binds no fence.
--
-- The fence's row is locked FOR SHARE: readers pass together, writers wait, and a snapshot from before the last writer fails with
-- 40001.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_admit_read_named"(of_store uuid, of_resource text, with_token bigint, of_lock text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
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
    IF known.lock_name IS NOT NULL THEN
        PERFORM "cerrojo"."fence_check_lock"(of_resource, known.lock_name, of_lock);
    END IF;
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
    -- Our mark covers the smaller ones. They are removed by one reader at a time, so that none waits, and seldom: SERIALIZABLE
    -- transactions that all read the marks would abort each other.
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

-- Variants without a lock name. Overloading them would make the function names ambiguous in the SQL of earlier releases.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_admit"(of_store uuid, of_resource text, with_token bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM "cerrojo"."fence_admit_named"(of_store, of_resource, with_token, NULL);
END
$$;

CREATE OR REPLACE FUNCTION "cerrojo"."fence_admit_read"(of_store uuid, of_resource text, with_token bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM "cerrojo"."fence_admit_read_named"(of_store, of_resource, with_token, NULL);
END
$$;

-- Switches the fence to another store and resets its highest token. Stop all holders of the old store's tokens first. Adopting
-- the current store changes nothing.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_adopt"(of_store uuid, of_resource text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    INSERT INTO "cerrojo"."fence" AS f (resource, store, highest) VALUES (of_resource, of_store, 0)
    ON CONFLICT (resource) DO UPDATE SET store = excluded.store, highest = 0 WHERE f.store <> excluded.store
$$;

-- The fence forgets its greatest token, its readers and its lock's name, and keeps its store. No holder may be at work any more.
-- Returns whether there is such a fence.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_lower"(of_resource text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    DELETE FROM "cerrojo"."fence_read_mark" m USING "cerrojo"."fence" f WHERE m.fence_id = f.id AND f.resource = of_resource;
    UPDATE "cerrojo"."fence" f SET highest = 0, lock_name = NULL WHERE f.resource = of_resource;
    RETURN FOUND;
END
$$;

-- Gives a further table and these functions to the owner of "fence_admit", which every release has, and closes the functions to
-- the public.
--
-- An administrator may apply an upgrade. A replaced function then keeps its owner, and could not use a new one that belongs to
-- the administrator.
CREATE OR REPLACE PROCEDURE "cerrojo"."fence_reserve"(further_table regclass, VARIADIC functions regproc[])
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    fence_owner regrole := (SELECT p.proowner FROM pg_proc p WHERE p.oid = '"cerrojo"."fence_admit"'::regproc);
    one regproc;
BEGIN
    IF (SELECT c.relowner <> fence_owner AND (pg_get_userbyid(c.relowner) = current_user OR EXISTS (
            SELECT FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) needed WHERE NOT has_table_privilege(fence_owner, c.oid, needed)))
        FROM pg_class c WHERE c.oid = further_table) THEN
        EXECUTE format('ALTER TABLE %s OWNER TO %s', further_table, fence_owner);
    END IF;
    FOREACH one IN ARRAY functions LOOP
        EXECUTE format('REVOKE ALL ON ROUTINE %1$s FROM PUBLIC; ALTER ROUTINE %1$s OWNER TO %2$s', one, fence_owner);
    END LOOP;
END
$$;

CALL "cerrojo"."fence_reserve"('"cerrojo"."fence_read_mark"',
    '"cerrojo"."fence_admit"', '"cerrojo"."fence_admit_read"', '"cerrojo"."fence_admit_named"', '"cerrojo"."fence_admit_read_named"',
    '"cerrojo"."fence_adopt"', '"cerrojo"."fence_lower"', '"cerrojo"."fence_check_readers"', '"cerrojo"."fence_check_lock"',
    '"cerrojo"."fence_reserve"');

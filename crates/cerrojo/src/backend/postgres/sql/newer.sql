-- Lets one `init` run at a time, and refuses a newer schema. It waits 5 s at most for a lock, because others would wait behind
-- it.
SET LOCAL lock_timeout = '5s';
SELECT pg_advisory_xact_lock(hashtextextended('"cerrojo"', 0));
DO $$
DECLARE
    found_version integer := 0;
    taken text;
BEGIN
    IF current_setting('server_encoding') <> 'UTF8' THEN
        RAISE EXCEPTION 'the encoding of this database is %, and names of locks need UTF8: CREATE DATABASE ... ENCODING ''UTF8'' TEMPLATE template0 makes another one', current_setting('server_encoding')
            USING ERRCODE = 'feature_not_supported';
    END IF;
    -- Refuse store names that collide. The first release did not reserve these suffixes, so another store may use them. For
    -- example, the stores `x` and `x_next` both have a function `x_next_end`.
    IF to_regclass('"cerrojo"."lock_turn_store"') IS NOT NULL OR to_regclass('"cerrojo"."lock_life_store"') IS NOT NULL
        OR to_regclass('"cerrojo"."lock_share_store"') IS NOT NULL OR to_regclass('"cerrojo"."lock_next_store"') IS NOT NULL
        OR to_regclass('"cerrojo".' || substring('"lock"' FROM '^(.*)_(?:turn|life|share|next)"$') || '_store"') IS NOT NULL THEN
        RAISE EXCEPTION 'of two stores in one schema, the name of one is that of the other with _turn, _life, _share or _next behind it, and such names belong to the other: give one of them a schema of its own'
            USING ERRCODE = 'duplicate_table';
    END IF;
    -- IF NOT EXISTS would accept an unrelated object with the same name. Recognize each of our objects by one of its columns.
    SELECT r.oid::regclass::text INTO taken
    FROM (VALUES
        ('"cerrojo"."lock"', 'waiting'), ('"cerrojo"."lock_waiter"', 'alive_until'), ('"cerrojo"."lock_share"', 'of_group'),
        ('"cerrojo"."lock_turn"', 'token'), ('"cerrojo"."lock_token"', 'last_value'), ('"cerrojo"."lock_store"', 'store_id'),
        ('"cerrojo"."lock_life"', 'life'), ('"cerrojo"."lock_answer"', 'outcome'), ('"cerrojo"."lock_job_record"', 'runs')) AS ours (name, known_by)
    JOIN pg_catalog.pg_class r ON r.oid = to_regclass(ours.name)
    WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_attribute a WHERE a.attrelid = r.oid AND a.attname = ours.known_by);
    IF FOUND THEN
        RAISE EXCEPTION 'this store needs the name %, which belongs to something else, such as a table or another store''s index: give the store another table name, or a schema of its own', taken
            USING ERRCODE = 'duplicate_table';
    END IF;
    IF to_regclass('"cerrojo"."lock_store"') IS NOT NULL THEN
        SELECT version INTO found_version FROM "cerrojo"."lock_store";
    END IF;
    IF found_version > SUPPORTED THEN
        RAISE EXCEPTION 'the store has schema %, which is newer than SUPPORTED', found_version USING ERRCODE = 'CR004';
    END IF;
END
$$;

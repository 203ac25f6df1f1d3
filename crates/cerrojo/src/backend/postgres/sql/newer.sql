-- One at a time, and never an older version over a newer one. The caller waits no longer than that, and others would wait behind it.
SET LOCAL lock_timeout = '5s';
SELECT pg_advisory_xact_lock(hashtextextended('"cerrojo"', 0));
DO $$
DECLARE
    found_version integer := 0;
BEGIN
    IF current_setting('server_encoding') <> 'UTF8' THEN
        RAISE EXCEPTION 'the encoding of this database is %, and names of locks need UTF8: CREATE DATABASE ... ENCODING ''UTF8'' TEMPLATE template0 makes another one', current_setting('server_encoding')
            USING ERRCODE = 'feature_not_supported';
    END IF;
    -- Tables that stores of the first release did not have, so that others may have been called so.
    IF to_regclass('"cerrojo"."lock_turn_store"') IS NOT NULL OR to_regclass('"cerrojo"."lock_life_store"') IS NOT NULL
        OR to_regclass('"cerrojo"."lock_share_store"') IS NOT NULL
        OR to_regclass('"cerrojo".' || substring('"lock"' FROM '^(.*)_(?:turn|life|share)"$') || '_store"') IS NOT NULL THEN
        RAISE EXCEPTION 'of two stores in one schema, the name of one is that of the other with _turn, _life or _share behind it, and such tables belong to the other: give one of them a schema of its own'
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

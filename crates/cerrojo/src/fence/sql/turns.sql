
-- The HTTP fence lets one request at a time use a resource: that request has the turn. A resource has a row here until the
-- request is answered. Apply fence.sql first.
DO $$
BEGIN
    IF to_regclass('"cerrojo"."fence_turn"') IS NOT NULL AND NOT EXISTS (
        SELECT FROM pg_catalog.pg_attribute a WHERE a.attrelid = to_regclass('"cerrojo"."fence_turn"') AND a.attname = 'turn') THEN
        RAISE EXCEPTION 'this fence needs the name %, which belongs to something else: give the fence another table name, or a schema of its own',
            to_regclass('"cerrojo"."fence_turn"') USING ERRCODE = 'duplicate_table';
    END IF;
END
$$;

CREATE TABLE IF NOT EXISTS "cerrojo"."fence_turn" (
    resource text COLLATE "C" PRIMARY KEY,
    turn     text NOT NULL,
    -- For diagnosis only.
    since    timestamptz NOT NULL DEFAULT now()
);

-- Admits the token, and gives the resource's turn to this request if it is free. Returns who has it. Fails as "fence_admit" does.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_enter_named"(of_store uuid, of_resource text, with_token bigint, is_reader boolean, for_turn text, of_lock text)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    holder text;
BEGIN
    IF is_reader THEN
        PERFORM "cerrojo"."fence_admit_read_named"(of_store, of_resource, with_token, of_lock);
    ELSE
        PERFORM "cerrojo"."fence_admit_named"(of_store, of_resource, with_token, of_lock);
    END IF;
    INSERT INTO "cerrojo"."fence_turn" AS t (resource, turn) VALUES (of_resource, for_turn)
    ON CONFLICT (resource) DO UPDATE SET turn = t.turn
    RETURNING t.turn INTO holder;
    RETURN holder;
END
$$;

CREATE OR REPLACE FUNCTION "cerrojo"."fence_enter"(of_store uuid, of_resource text, with_token bigint, is_reader boolean, for_turn text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN "cerrojo"."fence_enter_named"(of_store, of_resource, with_token, is_reader, for_turn, NULL);
END
$$;

-- Frees the turn if this request has it; with NULL, whoever has it. Returns whether it did.
CREATE OR REPLACE FUNCTION "cerrojo"."fence_leave"(of_resource text, of_turn text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    DELETE FROM "cerrojo"."fence_turn" t WHERE t.resource = of_resource AND t.turn = coalesce(of_turn, t.turn);
    RETURN FOUND;
END
$$;

CALL "cerrojo"."fence_reserve"('"cerrojo"."fence_turn"',
    '"cerrojo"."fence_enter"', '"cerrojo"."fence_enter_named"', '"cerrojo"."fence_leave"');

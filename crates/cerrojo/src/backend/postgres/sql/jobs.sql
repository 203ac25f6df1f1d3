-- The records of jobs that run once. Clients compute each record, and replace it only if it is as they have read it.

-- One row for each job. `runs` is JSON. The row outlives the lock of the same name, and lock_prune leaves it alone.
CREATE TABLE IF NOT EXISTS "cerrojo"."lock_job_record" (
    name text COLLATE "C" PRIMARY KEY,
    runs text NOT NULL CHECK (runs <> '')
);

-- The record, which is empty if there is none, and the time in milliseconds since 1970.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_job_read"(of_name text, OUT runs text, OUT now_ms bigint)
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce((SELECT j.runs FROM "cerrojo"."lock_job_record" j WHERE j.name = of_name), ''),
        "cerrojo"."lock_micros"(clock_timestamp()) / 1000
$$;

-- The first `number` names that sort after `after`.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_job_names"(after text, number bigint) RETURNS SETOF text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT j.name FROM "cerrojo"."lock_job_record" j WHERE j.name > after ORDER BY j.name LIMIT number $$;

-- Replaces the record `seen` with `wanted`, durably. An empty text stands for no row.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_job_swap"(of_name text, seen text, wanted text, OUT swapped boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM "cerrojo"."lock_begin"(NULL, 0);
    IF seen = '' THEN
        INSERT INTO "cerrojo"."lock_job_record" (name, runs) VALUES (of_name, wanted) ON CONFLICT DO NOTHING;
    ELSIF wanted = '' THEN
        DELETE FROM "cerrojo"."lock_job_record" j WHERE j.name = of_name AND j.runs = seen;
    ELSE
        UPDATE "cerrojo"."lock_job_record" j SET runs = wanted WHERE j.name = of_name AND j.runs = seen;
    END IF;
    swapped := FOUND;
    PERFORM "cerrojo"."lock_end"(true);
END
$$;

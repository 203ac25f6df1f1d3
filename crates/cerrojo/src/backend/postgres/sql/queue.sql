-- The queue, as other clients may see it, and removing a waiter from it.

-- The first `number` waiters for a name, the next one first. For their shares, see lock_wish.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_queue"(of_name text, number bigint) RETURNS TABLE (owner text, identity text, waited_ms bigint)
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT left(w.owner::text, 8), concat_ws(chr(10), split_part(w.identity, chr(10), 1), "cerrojo"."lock_wish"(w.identity)),
        ("cerrojo"."lock_micros"(clock_timestamp()) - "cerrojo"."lock_since"(w.identity)) / 1000
    FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name AND "cerrojo"."lock_is_there"(w) ORDER BY w.place LIMIT number
$$;

-- lock_queue for clients of earlier releases.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_waiters"(of_name text, number bigint) RETURNS TABLE (owner text, identity text)
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT q.owner, q.identity FROM "cerrojo"."lock_queue"(of_name, number) q $$;

-- Removes the waiter that lock_queue shows as `waiter`, and tells it so. It waits for the name's row for a second, and then
-- fails.
--
-- A polling waiter gets no notification. Its row is moved to the empty name, where lock_join finds it on the next request.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_dismiss"(of_name text, waiter text, OUT removed boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    gone "cerrojo"."lock_waiter";
BEGIN
    PERFORM "cerrojo"."lock_begin"(of_name, 1000);
    DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = of_name AND w.place = (
        SELECT min(f.place) FROM "cerrojo"."lock_waiter" f WHERE f.name = of_name AND left(f.owner::text, 8) = waiter)
    RETURNING w.* INTO gone;
    removed := FOUND;
    IF NOT removed THEN
        RETURN;
    END IF;
    PERFORM "cerrojo"."lock_tell"(gone, 'removed', 0, NULL);
    DELETE FROM "cerrojo"."lock_waiter" w WHERE w.name = '' AND w.alive_until <= clock_timestamp();
    IF gone.channel = '' THEN
        gone.name := '';
        INSERT INTO "cerrojo"."lock_waiter" SELECT gone.*;
    END IF;
    PERFORM "cerrojo"."lock_settle"(of_name);
    PERFORM "cerrojo"."lock_end"(true);
END
$$;

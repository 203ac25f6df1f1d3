-- Scans up to `number` names that sort after `after`. Removes the free names last granted at least `idle_ms` ago, and their
-- expired waiters. Tokens come from a sequence, so they do not restart. Rows locked by another transaction are skipped.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_prune"(
    after text, number bigint, idle_ms bigint, OUT removed bigint, OUT seen bigint, OUT last text
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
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
    -- Remove the shares of ended groups. A group id is never reused, so this needs no lock on the name's row.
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

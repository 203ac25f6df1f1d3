-- The holders, as other clients may see them. A whole owner id would let them release.
CREATE OR REPLACE VIEW "cerrojo"."lock_holding" AS
    SELECT l.name, left(l.owner::text, 8) AS owner, l.token, l.identity,
        (1000 * extract(epoch FROM clock_timestamp() - l.granted_at))::bigint AS held_ms,
        (1000 * extract(epoch FROM l.expires_at - clock_timestamp()))::bigint AS ends_ms, l.broken
    FROM "cerrojo"."lock" l
    WHERE l.owner IS NOT NULL AND l.expires_at > clock_timestamp();

-- Up to `number` names behind `after`, by name.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_holders"(after text, number bigint) RETURNS SETOF "cerrojo"."lock_holding"
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT h.* FROM "cerrojo"."lock_holding" h WHERE h.name > after ORDER BY h.name LIMIT number $$;

-- The holder of this name.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_holder"(of_name text) RETURNS SETOF "cerrojo"."lock_holding"
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT h.* FROM "cerrojo"."lock_holding" h WHERE h.name = of_name $$;

-- Whose transactions hold the row of a name, which others are told is busy: for a person to read.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_blockers"(of_name text) RETURNS SETOF text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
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

-- The first `number` waiters for a name, the next one first.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_waiters"(of_name text, number bigint) RETURNS TABLE (owner text, identity text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT left(w.owner::text, 8), w.identity FROM "cerrojo"."lock_waiter" w
    WHERE w.name = of_name AND w.alive_until > clock_timestamp() ORDER BY w.place LIMIT number
$$;

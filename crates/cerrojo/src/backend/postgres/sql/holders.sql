-- Reports holders to other clients. Owner ids are shortened, because a full id would let anyone release the lock.

-- The held locks. Do not change the columns: an older `init` must still be able to replace this view.
CREATE OR REPLACE VIEW "cerrojo"."lock_holding" AS
    SELECT l.name, left(l.owner::text, 8) AS owner, l.token, l.identity,
        (1000 * extract(epoch FROM clock_timestamp() - l.granted_at))::bigint AS held_ms,
        (1000 * extract(epoch FROM l.expires_at - clock_timestamp()))::bigint AS ends_ms, l.broken
    FROM "cerrojo"."lock" l
    WHERE l.owner IS NOT NULL AND l.expires_at > clock_timestamp();

-- The first `number` holders of a name, the earliest first.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_leases"(of_name text, number bigint)
RETURNS TABLE (name text, owner text, token bigint, identity text, held_ms bigint, ends_ms bigint, broken boolean, share text, ends_us bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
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

-- The earliest holder of each of the first `number` held names that sort after `after`.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_listing"(after text, number bigint)
RETURNS TABLE (name text, owner text, token bigint, identity text, held_ms bigint, ends_ms bigint, broken boolean, share text, ends_us bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off SET enable_bitmapscan = off
AS $$
    SELECT h.* FROM "cerrojo"."lock" l, "cerrojo"."lock_leases"(l.name, 1) h
    WHERE l.name > after AND l.owner IS NOT NULL AND l.expires_at > clock_timestamp() ORDER BY l.name LIMIT number
$$;

-- lock_listing for older clients, which know no shares.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_holders"(after text, number bigint) RETURNS SETOF "cerrojo"."lock_holding"
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT h.name, h.owner, h.token, h.identity, h.held_ms, h.ends_ms, h.broken FROM "cerrojo"."lock_listing"(after, number) h $$;

CREATE OR REPLACE FUNCTION "cerrojo"."lock_holder"(of_name text) RETURNS SETOF "cerrojo"."lock_holding"
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT h.name, h.owner, h.token, h.identity, h.held_ms, h.ends_ms, h.broken FROM "cerrojo"."lock_leases"(of_name, 1) h $$;

-- Describes, for people, the transactions that lock a name's row and so cause the outcome `busy`.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_blockers"(of_name text) RETURNS SETOF text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    locker xid;
    lockers text[];
BEGIN
    SELECT l.xmax INTO locker FROM "cerrojo"."lock" l WHERE l.name = of_name;
    lockers := ARRAY[locker::text];
    -- If several transactions lock the row, xmax is a multixact id. For a plain transaction id the lookup may fail: ignore that.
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

-- Replaces what is shown of a holder. It waits for the name's row for a second, and then fails.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_describe"(of_name text, by_owner text, as_identity text, OUT is_held boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM "cerrojo"."lock_begin"(of_name, 1000);
    UPDATE "cerrojo"."lock" l SET identity = as_identity
    WHERE l.name = of_name AND l.owner = by_owner::uuid AND NOT "cerrojo"."lock_is_group"(l.owner, as_identity);
    IF NOT FOUND THEN
        UPDATE "cerrojo"."lock_share" s SET identity = as_identity WHERE s.name = of_name AND s.owner = by_owner::uuid;
    END IF;
    is_held := FOUND;
    PERFORM "cerrojo"."lock_end"(false);
END
$$;

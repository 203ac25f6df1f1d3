-- Renews a batch of leases. It never shortens a lease, because a renewal may arrive late or twice. It creates no lease and
-- changes no key column, so guarded transactions do not block it.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_renew"(
    names text[], owners uuid[], ttls_ms bigint[], patience_ms bigint, OUT requests bigint[], OUT outcomes text[], OUT tokens bigint[], OUT held text[], OUT clock_us bigint
)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    ask record;
BEGIN
    clock_us := "cerrojo"."lock_begin"(names[1], patience_ms);
    WITH own AS (
        SELECT r.* FROM unnest(names, owners, ttls_ms) WITH ORDINALITY AS r (name, owner, ttl_ms, request)
        JOIN "cerrojo"."lock" l ON l.name = r.name
        WHERE l.owner = r.owner AND NOT l.broken AND l.expires_at > clock_timestamp()
        FOR NO KEY UPDATE OF l SKIP LOCKED),
    renewed AS (
        UPDATE "cerrojo"."lock" l
        SET expires_at = "cerrojo"."lock_later"(l.expires_at, l.ttl_ms, o.ttl_ms), ttl_ms = "cerrojo"."lock_longer"(l.expires_at, l.ttl_ms, o.ttl_ms)
        FROM own o WHERE l.name = o.name
        RETURNING o.request, l.token, "cerrojo"."lock_micros"(l.expires_at)::text AS ends)
    SELECT array_agg(r.request), array_agg('granted'::text), array_agg(r.token), array_agg(r.ends)
    INTO requests, outcomes, tokens, held FROM renewed r;
    PERFORM "cerrojo"."lock_end"(requests IS NOT NULL);
    IF cardinality(requests) = cardinality(names) THEN
        RETURN;
    END IF;
    -- Force a commit record when an owner learns that its lease expired. A promoted standby then keeps it expired: see lock_live.
    PERFORM pg_current_xact_id() FROM unnest(names, owners) AS r (name, owner)
    JOIN "cerrojo"."lock" l ON l.name = r.name WHERE l.owner = r.owner AND l.expires_at <= clock_timestamp();
    FOR ask IN
        SELECT r.request, CASE WHEN l.name IS NULL THEN 'gone' ELSE 'busy' END AS outcome
        FROM unnest(names, owners) WITH ORDINALITY AS r (name, owner, request)
        LEFT JOIN "cerrojo"."lock" l
            ON l.name = r.name AND l.owner = r.owner AND NOT l.broken AND l.expires_at > clock_timestamp()
        WHERE requests IS NULL OR r.request <> ALL (requests)
    LOOP
        requests := requests || ask.request;
        outcomes := outcomes || ask.outcome;
        tokens := tokens || NULL::bigint;
        held := held || NULL::text;
    END LOOP;
END
$$;

-- lock_renew for a request that is alone, such as the one that confirms a hand-over. It leaves each refusal to lock_renew.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_renew_one"(of_name text, by_owner uuid, for_ms bigint, patience_ms bigint) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off SET enable_bitmapscan = off
AS $$
DECLARE
    clock_us bigint := "cerrojo"."lock_begin"(of_name, patience_ms);
    granted text;
    ignored text;
BEGIN
    UPDATE "cerrojo"."lock" l
    SET expires_at = "cerrojo"."lock_later"(l.expires_at, l.ttl_ms, for_ms), ttl_ms = "cerrojo"."lock_longer"(l.expires_at, l.ttl_ms, for_ms)
    WHERE l.ctid = (
        SELECT o.ctid FROM "cerrojo"."lock" o
        WHERE o.name = of_name AND o.owner = by_owner AND NOT o.broken AND o.expires_at > clock_timestamp()
        FOR NO KEY UPDATE SKIP LOCKED)
    RETURNING concat_ws(' ', 'granted', clock_us, l.token, "cerrojo"."lock_micros"(l.expires_at)) INTO granted;
    IF FOUND THEN
        ignored := "cerrojo"."lock_end"(true);
        RETURN granted;
    END IF;
    RETURN (
        SELECT concat_ws(' ', r.outcomes[1], r.clock_us, coalesce(r.tokens[1], 0), r.held[1])
        FROM "cerrojo"."lock_renew"(ARRAY[of_name], ARRAY[by_owner], ARRAY[for_ms], 0) r);
END
$$;

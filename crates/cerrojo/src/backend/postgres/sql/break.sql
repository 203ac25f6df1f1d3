-- Breaks the lease of a name, and reports its holder. A free name gives no row. With `at_once` the next waiter gets the lock now.
-- Otherwise the lease only refuses renewals.
--
-- `with_token` and `ends` identify the lease, as an earlier answer reported it. If the lease differs or was renewed since, it is
-- kept, and the answer is `renewed` with its current state. So a client can pass 0 and 0 to read the lease. NULL breaks any
-- lease, including all shares. Without NULL, a group only reports its earliest holder: use lock_revoke to break single shares.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_take_away"(of_name text, at_once boolean, with_token bigint, ends bigint)
RETURNS SETOF "cerrojo"."lock_answer"
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    held "cerrojo"."lock";
    answer "cerrojo"."lock_answer";
BEGIN
    PERFORM "cerrojo"."lock_begin"(NULL, 0);
    SELECT l.* INTO held FROM "cerrojo"."lock" l
    WHERE l.name = of_name AND l.owner IS NOT NULL AND l.expires_at > clock_timestamp();
    IF NOT FOUND THEN
        RETURN;
    ELSIF with_token IS NOT NULL AND "cerrojo"."lock_is_group"(held.owner, held.identity) THEN
        answer := "cerrojo"."lock_earliest"(held, 0);
        answer.outcome := replace(answer.outcome, 'held', 'renewed');
        RETURN NEXT answer;
        RETURN;
    END IF;
    IF held.token = coalesce(with_token, held.token) AND at_once THEN
        SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name FOR UPDATE SKIP LOCKED;
    ELSIF held.token = coalesce(with_token, held.token) THEN
        SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name FOR NO KEY UPDATE SKIP LOCKED;
    END IF;
    IF NOT FOUND OR (with_token IS NOT NULL AND "cerrojo"."lock_is_group"(held.owner, held.identity)) THEN
        answer.outcome := 'busy';
        RETURN NEXT answer;
    ELSIF held.owner IS NULL OR held.expires_at <= clock_timestamp() THEN
        RETURN;
    ELSIF held.token <> with_token OR "cerrojo"."lock_micros"(held.expires_at) <> ends THEN
        answer := "cerrojo"."lock_held"(held, 0);
        answer.outcome := 'renewed';
        RETURN NEXT answer;
    ELSE
        held.broken := true;
        answer := "cerrojo"."lock_held"(held, 0);
        RETURN NEXT answer;
        IF answer.outcome = 'busy' THEN
            RETURN;
        END IF;
        IF at_once THEN
            PERFORM "cerrojo"."lock_hand_over"(of_name);
        ELSE
            UPDATE "cerrojo"."lock" l SET broken = true WHERE l.name = of_name;
        END IF;
        PERFORM "cerrojo"."lock_end"(true);
    END IF;
END
$$;

-- lock_take_away for older clients, which do not say which lease they mean.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_break"(of_name text, at_once boolean) RETURNS SETOF "cerrojo"."lock_answer"
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT a.* FROM "cerrojo"."lock_take_away"(of_name, at_once, NULL, NULL) a $$;

-- Breaks the leases with these tokens and expiry times, as lock_leases reported them. Returns the tokens of the broken leases. It
-- skips a lease that was renewed since and, with `at_once`, a lease with an open guarded transaction. It fails after waiting 50
-- ms for the name's row.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_revoke"(of_name text, at_once boolean, tokens bigint[], ends bigint[], OUT broken bigint[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off
AS $$
DECLARE
    held "cerrojo"."lock";
    meant uuid[];
BEGIN
    PERFORM "cerrojo"."lock_begin"(of_name, 50);
    SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT "cerrojo"."lock_is_group"(held.owner, held.identity) THEN
        broken := ARRAY(
            SELECT r.token FROM unnest(tokens, ends) AS r (token, ends)
            WHERE r.token = held.token AND (SELECT a.outcome FROM "cerrojo"."lock_take_away"(of_name, at_once, r.token, r.ends) a) = 'held');
        RETURN;
    END IF;
    SELECT array_agg(s.owner), coalesce(array_agg(s.token), '{}') INTO meant, broken FROM "cerrojo"."lock_share" s
    WHERE s.name = of_name AND s.of_group = held.owner AND s.expires_at > clock_timestamp()
        AND "cerrojo"."lock_micros"(s.expires_at) = ends[array_position(tokens, s.token)];
    IF at_once THEN
        broken := "cerrojo"."lock_drop"(of_name, meant);
    ELSE
        UPDATE "cerrojo"."lock_share" s SET broken = true WHERE s.name = of_name AND s.owner = ANY (meant);
    END IF;
    PERFORM "cerrojo"."lock_settle"(of_name);
    PERFORM "cerrojo"."lock_end"(true);
END
$$;

-- Takes a name from its holder, who is told; nothing is told when nobody has it. `at_once`: it is the next one's now; else no renewal is
-- taken any more.
--
-- `with_token`, `ends`: the lease that is meant, as an answer has told it. Another one, or one that has been renewed since then, stays: the answer is
-- `renewed`, and tells how it stands. So a client that knows nothing yet looks by 0 and 0. NULL: whatever is there.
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
    END IF;
    IF held.token = coalesce(with_token, held.token) AND at_once THEN
        SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name FOR UPDATE SKIP LOCKED;
    ELSIF held.token = coalesce(with_token, held.token) THEN
        SELECT l.* INTO held FROM "cerrojo"."lock" l WHERE l.name = of_name FOR NO KEY UPDATE SKIP LOCKED;
    END IF;
    IF NOT FOUND THEN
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
        RETURN NEXT "cerrojo"."lock_held"(held, 0);
        IF at_once THEN
            PERFORM "cerrojo"."lock_hand_over"(of_name);
        ELSE
            UPDATE "cerrojo"."lock" l SET broken = true WHERE l.name = of_name;
        END IF;
        PERFORM "cerrojo"."lock_end"(true);
    END IF;
END
$$;

-- The same for clients that do not say which lease they mean.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_break"(of_name text, at_once boolean) RETURNS SETOF "cerrojo"."lock_answer"
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT a.* FROM "cerrojo"."lock_take_away"(of_name, at_once, NULL, NULL) a $$;

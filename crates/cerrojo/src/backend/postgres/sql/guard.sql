-- The first statement of a transaction that only the holder of a lock may make, in the same database:
--
--     BEGIN;
--     SELECT "cerrojo"."lock_guard"(name, owner, token);
--     ...
--     COMMIT;
--
-- It fails with SQLSTATE CR002 (stale: a greater token has been granted, which is the error's detail) or CR003 (not held any more) when the lock
-- is not the owner's by this very token; the error's hint says which store this is. Otherwise nobody is granted the lock until the transaction has ended, whatever the clocks say: a grant
-- locks the row FOR UPDATE, which waits for the lock that is taken here. Renewals pass.
--
-- Transactions of one grant take turns: one that begins while another is open waits for its end, for no longer than the session's lock_timeout, and
-- sees what it did. So a COMMIT that nobody has answered is done before the next one looks, or never. In REPEATABLE READ and SERIALIZABLE, whose
-- snapshot may be from before, it fails with 40001: roll back and begin anew.
--
-- Inside of a savepoint it is refused (SQLSTATE 0A000): to roll back to that savepoint would give up the guard, and not the transaction.
--
-- It cannot be prepared for a two-phase commit: PREPARE TRANSACTION fails, and undoes it.
--
-- A client that is idle inside the transaction for longer than the TTL, frozen or cut off, is disconnected by the server, and its transaction has
-- changed nothing; so is one that does not read what it has asked for over TCP. A shorter limit that the session has already stays.

-- Whose turn it is: a row for each name with guarded transactions, written by each of them. Only a session that has locked the name's row in "lock" comes here.
CREATE TABLE IF NOT EXISTS "cerrojo"."lock_turn" (
    name  text COLLATE "C" PRIMARY KEY,
    -- Of the latest grant that had one.
    token bigint NOT NULL
) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000);

CREATE OR REPLACE FUNCTION "cerrojo"."lock_guard"(of_name text, by_owner uuid, with_token bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    ignored text;
    for_ms bigint;
    greatest_token bigint;
    this_store text;
    time_limit text;
    is_in_savepoint boolean;
BEGIN
    SELECT l.ttl_ms INTO for_ms FROM "cerrojo"."lock" l
    WHERE l.name = of_name AND l.owner = by_owner AND l.token = with_token
        -- Before the first request of a new life the clock may be another one, and nobody else has been granted it.
        AND (l.expires_at > clock_timestamp()
            OR NOT EXISTS (SELECT FROM "cerrojo"."lock_life" f WHERE f.one AND f.life = "cerrojo"."lock_life"()))
    FOR KEY SHARE;
    IF FOUND THEN
        INSERT INTO "cerrojo"."lock_turn" AS t (name, token) VALUES (of_name, with_token)
        ON CONFLICT (name) DO UPDATE SET token = excluded.token
        -- A savepoint has a transaction id of its own.
        RETURNING t.xmin <> pg_current_xact_id()::xid INTO is_in_savepoint;
        IF is_in_savepoint THEN
            RAISE EXCEPTION 'a guard inside of a savepoint would end with it: let it be the first statement of the transaction'
                USING ERRCODE = 'feature_not_supported';
        END IF;
        -- Prepared, and forgotten by its manager, it would hold others off without end. What has exported its snapshot cannot be prepared.
        IF current_setting('max_prepared_transactions') <> '0' THEN
            ignored := pg_export_snapshot();
        END IF;
        FOREACH time_limit IN ARRAY ARRAY['idle_in_transaction_session_timeout', 'tcp_user_timeout'] LOOP
            -- One of them is shown without its unit.
            IF current_setting(time_limit) = '0'
                OR 1000 * extract(epoch FROM regexp_replace(current_setting(time_limit), '^(\d+)$', '\1ms')::interval) > for_ms THEN
                ignored := set_config(time_limit, for_ms::text, true);
            END IF;
        END LOOP;
        RETURN;
    END IF;
    -- The owner may hold the lock elsewhere: then the client is of the wrong database.
    SELECT 'this is store ' || replace(s.store_id::text, '-', '') INTO this_store FROM "cerrojo"."lock_store" s;
    SELECT l.token INTO greatest_token FROM "cerrojo"."lock" l WHERE l.name = of_name;
    IF greatest_token > with_token THEN
        RAISE EXCEPTION 'stale: token % was presented, % has been granted already', with_token, greatest_token
            USING ERRCODE = 'CR002', DETAIL = greatest_token::text, HINT = this_store;
    END IF;
    RAISE EXCEPTION 'the lock is not held by this owner any more' USING ERRCODE = 'CR003', HINT = this_store;
END
$$;

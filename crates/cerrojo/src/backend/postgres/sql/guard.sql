-- lock_guard starts a guarded transaction: one that only the holder of a lock may run, in the database of the store.
--
--     BEGIN;
--     SELECT "cerrojo"."lock_guard"(name, owner, token);
--     ...
--     COMMIT;
--
-- If the owner does not hold the lock with this token, the guard fails with SQLSTATE CR002 (stale: DETAIL has the greater token
-- that was granted) or CR003 (no longer held). HINT names the store. After a successful guard, nobody is granted the lock until
-- the transaction ends, whatever the clocks say: a grant needs FOR UPDATE on the row, which conflicts with the guard's FOR KEY
-- SHARE. Renewals are not blocked.
--
-- Transactions of one grant run one at a time. One that begins while another is open waits for its end, up to the session's
-- lock_timeout, and sees what it did. So an unanswered COMMIT takes effect before the next transaction reads, or never. Under
-- REPEATABLE READ and SERIALIZABLE the snapshot may be older, so the guard fails with 40001: roll back and begin again.
--
-- Under a share, the transaction keeps that share until it ends, and other shares come and go beside it. A broken share is
-- refused. A reader's transactions run side by side. They become read-only, because the caller may not know of a downgrade.
--
-- The guard is refused inside a savepoint (SQLSTATE 0A000), because a rollback to the savepoint would drop the row lock. A
-- PL/pgSQL block with EXCEPTION is a savepoint. So is each statement of psql with ON_ERROR_ROLLBACK: there, send BEGIN and the
-- guard together.
--
-- A guarded transaction cannot use two-phase commit: PREPARE TRANSACTION fails and rolls it back.
--
-- The server disconnects a client that is idle in the transaction for longer than the TTL, for example because it is frozen or
-- cut off, and rolls back. The same happens if a client stops reading its results over TCP. Shorter session timeouts are kept.

-- Each guarded transaction writes its name's row in this table, and so waits for the previous one. The stored names
-- call that row a "turn". A holder of permits has a row of its own, whose name has the token as a second line. Only a
-- session that has locked the name's row in "lock" comes here.
--
-- An advisory lock would not do: REPEATABLE READ would keep a stale snapshot after the wait, whereas a write fails. The row in
-- "lock" would not do either, because renewals change it.
CREATE TABLE IF NOT EXISTS "cerrojo"."lock_turn" (
    name  text COLLATE "C" PRIMARY KEY,
    -- The token of the latest grant that ran a guarded transaction.
    token bigint NOT NULL
) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000);

-- What every guard does once it has locked its rows. Returns the position of the row that it has written in "lock_turn".
CREATE OR REPLACE FUNCTION "cerrojo"."lock_seal"(turn text, with_token bigint, for_ms bigint) RETURNS tid
LANGUAGE plpgsql
AS $$
DECLARE
    ignored text;
    time_limit text;
    is_in_savepoint boolean;
    written tid;
BEGIN
    INSERT INTO "cerrojo"."lock_turn" AS t (name, token) VALUES (turn, with_token)
    ON CONFLICT (name) DO UPDATE SET token = excluded.token
    -- A savepoint has a transaction id of its own.
    RETURNING t.xmin <> pg_current_xact_id()::xid, t.ctid INTO is_in_savepoint, written;
    IF is_in_savepoint THEN
        RAISE EXCEPTION 'a guard inside of a savepoint would end with it: let it be the first statement of the transaction'
            USING ERRCODE = 'feature_not_supported';
    END IF;
    -- A prepared transaction that its manager forgets would block the lock forever. Exporting a snapshot makes PREPARE fail.
    IF current_setting('max_prepared_transactions') <> '0' THEN
        ignored := pg_export_snapshot();
    END IF;
    FOREACH time_limit IN ARRAY ARRAY['idle_in_transaction_session_timeout', 'tcp_user_timeout'] LOOP
        -- tcp_user_timeout is shown without its unit, so append ms.
        IF current_setting(time_limit) = '0'
            OR 1000 * extract(epoch FROM regexp_replace(current_setting(time_limit), '^(\d+)$', '\1ms')::interval) > for_ms THEN
            ignored := set_config(time_limit, for_ms::text, true);
        END IF;
    END LOOP;
    RETURN written;
END
$$;

-- Guards a transaction with a share. Returns the share, or NULL if it is no longer held. Locking the name's row keeps writers
-- out, and locking the share's row prevents its removal.
--
-- A sequential scan would make SERIALIZABLE transactions of readers conflict.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_pin"(of_name text, by_owner uuid, with_token bigint) RETURNS text
LANGUAGE plpgsql SET enable_seqscan = off
AS $$
DECLARE
    own "cerrojo"."lock_share";
    written tid;
BEGIN
    SELECT s.* INTO own FROM "cerrojo"."lock_share" s WHERE s.name = of_name AND s.owner = by_owner AND s.token = with_token;
    PERFORM FROM "cerrojo"."lock" l WHERE l.name = of_name AND l.owner = own.of_group AND NOT l.broken FOR KEY SHARE;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    PERFORM FROM "cerrojo"."lock_share" s
    WHERE s.name = of_name AND s.owner = by_owner AND s.token = with_token AND NOT s.broken
        AND (s.expires_at > clock_timestamp()
            OR NOT EXISTS (SELECT FROM "cerrojo"."lock_life" f WHERE f.one AND f.life = "cerrojo"."lock_life"()))
    FOR KEY SHARE;
    IF NOT FOUND THEN
        RETURN NULL;
    ELSIF own.share = 'shared' THEN
        -- Nobody else waits for this row of lock_turn. Writing it only reveals a savepoint.
        written := "cerrojo"."lock_seal"(chr(10) || pg_current_xact_id()::text, with_token, own.ttl_ms);
        DELETE FROM "cerrojo"."lock_turn" t WHERE t.ctid = written;
    ELSE
        written := "cerrojo"."lock_seal"(of_name || chr(10) || with_token, with_token, own.ttl_ms);
    END IF;
    RETURN own.share;
END
$$;

CREATE OR REPLACE FUNCTION "cerrojo"."lock_guard"(of_name text, by_owner uuid, with_token bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    ignored text;
    for_ms bigint;
    greatest_token bigint;
    this_store text;
    share text;
BEGIN
    SELECT l.ttl_ms INTO for_ms FROM "cerrojo"."lock" l
    WHERE l.name = of_name AND l.owner = by_owner AND l.token = with_token
        -- Ignore the expiry until lock_live has run after a restart or promotion: the clock may have changed, and this server has
        -- not granted the lock to anyone else.
        AND (l.expires_at > clock_timestamp()
            OR NOT EXISTS (SELECT FROM "cerrojo"."lock_life" f WHERE f.one AND f.life = "cerrojo"."lock_life"()))
    FOR KEY SHARE;
    IF FOUND THEN
        ignored := "cerrojo"."lock_seal"(of_name, with_token, for_ms);
        RETURN;
    END IF;
    share := "cerrojo"."lock_pin"(of_name, by_owner, with_token);
    IF share = 'shared' THEN
        ignored := set_config('transaction_read_only', 'on', true);
    END IF;
    IF share IS NOT NULL THEN
        RETURN;
    END IF;
    -- Name the store in the error, because the client may hold the lock in another database.
    SELECT 'this is store ' || replace(s.store_id::text, '-', '') INTO this_store FROM "cerrojo"."lock_store" s;
    SELECT l.token INTO greatest_token FROM "cerrojo"."lock" l WHERE l.name = of_name;
    IF greatest_token > with_token THEN
        RAISE EXCEPTION 'stale: token % was presented, % has been granted already', with_token, greatest_token
            USING ERRCODE = 'CR002', DETAIL = greatest_token::text, HINT = this_store;
    END IF;
    RAISE EXCEPTION 'the lock is not held by this owner any more' USING ERRCODE = 'CR003', HINT = this_store;
END
$$;

-- lock_guard for a caller that knows that it has a share. It leaves the transaction writable, because a read-only one could take
-- no further guard.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_guard_share"(of_name text, by_owner uuid, with_token bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF "cerrojo"."lock_pin"(of_name, by_owner, with_token) IS NULL THEN
        PERFORM "cerrojo"."lock_guard"(of_name, by_owner, with_token);
    END IF;
END
$$;

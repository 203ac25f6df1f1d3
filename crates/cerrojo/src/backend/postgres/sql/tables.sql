-- Schema 1 of a PostgreSQL store: the tables. All times are the server's.
--
-- Apply the files in this order, as the role that is to own the store: tables, life, steps, group, acquire, renew, release,
-- sharing, break, guard, holders, queue, prune, jobs, done; then grant for each role that is to use it. `cerrojo store init` does so in
-- one transaction, and `cerrojo store init --print` shows the text with a schema and a table of your choice in place of "cerrojo"
-- and "lock".

DO $$
BEGIN
    IF to_regnamespace('"cerrojo"') IS NULL THEN
        CREATE SCHEMA "cerrojo";
    END IF;
END
$$;

-- One row for each name. Free: no owner, or expires_at has passed.
CREATE TABLE IF NOT EXISTS "cerrojo"."lock" (
    name       text COLLATE "C" PRIMARY KEY,
    owner      uuid,
    -- The token of the latest grant.
    token      bigint NOT NULL DEFAULT 0,
    granted_at timestamptz NOT NULL DEFAULT '-infinity',
    -- Grows with each renewal, so it also serves as the version of the lease.
    expires_at timestamptz NOT NULL DEFAULT '-infinity',
    -- The TTL by which expires_at was set. No lease has more time left, whatever becomes of the clock.
    ttl_ms     bigint NOT NULL DEFAULT 0,
    -- A broken lease cannot be renewed.
    broken     boolean NOT NULL DEFAULT false,
    -- Whether the queue may have waiters. A release reads the queue only if this is set.
    waiting    boolean NOT NULL DEFAULT false,
    identity   text NOT NULL DEFAULT ''
    -- No changing column has an index, because that would prevent HOT updates.
) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000);

-- The queues, each in the order of place. Changed by the session that has locked the name's row, and no other.
CREATE TABLE IF NOT EXISTS "cerrojo"."lock_waiter" (
    name        text COLLATE "C" NOT NULL,
    place       bigint NOT NULL,
    owner       uuid NOT NULL,
    ttl_ms      bigint NOT NULL,
    -- Three lines: the client's identity, the requested share (lock_wish) and the time of joining (lock_since).
    identity    text NOT NULL,
    -- The waiter's notification channel. It is empty for a waiter that polls.
    channel     text NOT NULL,
    -- When the latest request was sent, by the waiter's clock. A hand-over returns it, and the waiter counts validity from it.
    asked       bigint NOT NULL,
    -- When the waiter will ask again without a notification.
    wake_at     timestamptz NOT NULL,
    -- The waiter loses its place if it sends no request by this time.
    alive_until timestamptz NOT NULL,
    PRIMARY KEY (name, place)
) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000);

-- One row for each reader and each holder of permits, see group.sql. The columns are those of "lock". Changed by the session that
-- has locked the name's row.
CREATE TABLE IF NOT EXISTS "cerrojo"."lock_share" (
    name       text COLLATE "C" NOT NULL,
    owner      uuid NOT NULL,
    -- The share counts only while the name's row has this owner.
    of_group   uuid NOT NULL,
    -- `shared`, or permits such as `2/4`.
    share      text COLLATE "C" NOT NULL,
    token      bigint NOT NULL,
    granted_at timestamptz NOT NULL,
    expires_at timestamptz NOT NULL,
    ttl_ms     bigint NOT NULL,
    broken     boolean NOT NULL,
    identity   text NOT NULL,
    PRIMARY KEY (name, owner)
) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000);

-- Tokens, and places in queues. They are read under the lock of the name's row, so that they grow in the order of grants.
CREATE SEQUENCE IF NOT EXISTS "cerrojo"."lock_token" AS bigint MAXVALUE 4611686018427387903 NO CYCLE CACHE 1;

CREATE TABLE IF NOT EXISTS "cerrojo"."lock_store" (
    one      boolean PRIMARY KEY DEFAULT true CHECK (one),
    store_id uuid NOT NULL DEFAULT gen_random_uuid(),
    version  integer NOT NULL,
    -- The system identifier of the cluster whose timelines the tokens use. Standbys and physical backups keep it. After
    -- pg_upgrade or restoring a dump into another cluster it differs, and timelines start again.
    cluster  bigint NOT NULL
);

-- One row: the life of the server that last used the store (life.sql). It is a separate table, because adding a column to an
-- existing table would wait for all transactions that have read it, such as a dump, and block all clients meanwhile.
CREATE TABLE IF NOT EXISTS "cerrojo"."lock_life" (
    one  boolean PRIMARY KEY DEFAULT true CHECK (one),
    life text NOT NULL
);
INSERT INTO "cerrojo"."lock_life" (life) VALUES ('') ON CONFLICT DO NOTHING;

-- The answer to one request. `outcome` is one of
--   granted   it is the owner's, by this token: `held` tells until when, in microseconds since the epoch
--   held      by another client: `held` tells by whom, and a waiter after how many ms it asks again by itself
--   released  by this request
--   gone      the owner does not hold it: after a release `held` tells who does, or null
--   renewed   the lease does not stand as the request has seen it: `held` tells how it stands, and nothing was done
--   busy      another transaction holds the row: ask again
--   total     the name has another number of permits, which `token` tells
--   late      it came too late, and nothing was done
-- The functions for batches answer with an array for each column, `requests` being places in their arguments. Those for
-- one request answer with a line, which costs less than a row: the outcome, the clock in microseconds, the token or 0, and `held`.
-- The line may end after any of these.
DO $$
BEGIN
    -- Not to_regtype: for a table name that begins with `_`, that would find the array of another store's type.
    IF to_regclass('"cerrojo"."lock_answer"') IS NULL THEN
        CREATE TYPE "cerrojo"."lock_answer" AS (outcome text, token bigint, held text);
    END IF;
END
$$;

-- Returns the store's version and id, whether it was moved from another cluster, and the table OID that an acquire must present.
-- This is the one function that every schema version has.
CREATE OR REPLACE FUNCTION "cerrojo"."lock_about"(
    OUT version integer, OUT store_id uuid, OUT is_moved boolean, OUT table_oid bigint
)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT version, store_id, cluster <> (SELECT system_identifier FROM pg_control_system()),
    '"cerrojo"."lock"'::regclass::oid::bigint FROM "cerrojo"."lock_store" $$;

-- Later additions to schema 1. Programs that do not know it work on beside those that do.

-- From when on the TTL counts that set expires_at; NULL: from the grant on, or later.
ALTER TABLE lease ADD COLUMN counted_from INTEGER;

-- The end of a lease rises with each renewal. Programs that set it to less have not counted anew.
CREATE TRIGGER lease_never_shorter AFTER UPDATE OF expires_at ON lease
WHEN new.expires_at <= old.expires_at AND new.counted_from IS old.counted_from
BEGIN
    UPDATE lease SET expires_at = old.expires_at + 1 WHERE name = old.name;
END;

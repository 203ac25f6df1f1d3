-- Later additions to schema 1, for readers and permits. Programs that do not know them see one lease for all holders.

-- Not NULL: the row stands for the rows of its name in the table share, and has the sum of what they take.
ALTER TABLE lease ADD COLUMN taken INTEGER;
ALTER TABLE lease ADD COLUMN total INTEGER;

-- What the waiter asks for, such as 'shared' or '1/4'; NULL: all of the name.
ALTER TABLE waiter ADD COLUMN share TEXT;

-- The leases of readers and of permits, with the columns of lease. They count only while a row there stands for them.
CREATE TABLE share (
    name         TEXT NOT NULL,
    owner        BLOB NOT NULL CHECK (length(owner) = 16),
    token        INTEGER NOT NULL,
    granted_at   INTEGER NOT NULL,
    expires_at   INTEGER NOT NULL,
    broken       INTEGER NOT NULL DEFAULT 0,
    identity     TEXT NOT NULL,
    proof        TEXT,
    counted_from INTEGER,
    -- The permits that it takes; 1 for a reader.
    taken        INTEGER NOT NULL,
    -- The permits of the name; NULL for a reader.
    total        INTEGER,
    PRIMARY KEY (name, token)
) STRICT, WITHOUT ROWID;

CREATE UNIQUE INDEX share_by_owner ON share (name, owner);
CREATE INDEX share_by_end ON share (name, expires_at);

-- An older program breaks only the row that it knows.
CREATE TRIGGER lease_breaks_shares AFTER UPDATE OF broken ON lease
WHEN new.broken AND new.taken IS NOT NULL
BEGIN
    UPDATE share SET broken = 1 WHERE name = new.name;
END;

-- Later additions to schema 1, for people who look at a queue. Programs that do not know them leave the columns NULL.

ALTER TABLE waiter ADD COLUMN identity TEXT;
ALTER TABLE waiter ADD COLUMN since INTEGER;

-- The waiters that an operator has removed, until they have seen it.
CREATE TABLE removed_waiter (
    owner BLOB PRIMARY KEY CHECK (length(owner) = 16),
    peer  BLOB NOT NULL
) STRICT, WITHOUT ROWID;

-- Cerrojo's fences, one row for each resource. Removing a row resets its fence.
CREATE TABLE IF NOT EXISTS `cerrojo_fence` (
    -- The resource's name in UTF-8.
    resource  VARBINARY(1024) NOT NULL PRIMARY KEY,
    -- The id of the store that issues the tokens. Tokens of different stores cannot be compared.
    store     VARBINARY(32) NOT NULL,
    -- The greatest token that was admitted, and the greatest that was admitted as a writer's.
    highest   BIGINT NOT NULL DEFAULT 0,
    written   BIGINT NOT NULL DEFAULT 0,
    -- The lock that the fence is bound to. NULL: any.
    lock_name VARBINARY(512),
    -- Each admission counts, so that it always changes the row.
    uses      BIGINT NOT NULL DEFAULT 0
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

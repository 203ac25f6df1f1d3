-- Cerrojo's locks. A row is either a record or a grant.
CREATE TABLE IF NOT EXISTS `cerrojo_lock` (
    -- The lock's name in UTF-8. The record with the empty name has the store's id.
    name     VARBINARY(512) NOT NULL,
    -- 0: the lock's record. -1: the record of its job. Above 0: the fencing token of a grant.
    token    BIGINT NOT NULL,

    -- A record is JSON. Each write compares the version, and replaces it with a random one.
    record   MEDIUMBLOB,
    version  BINARY(16),
    -- When it was written, in microseconds since 1970.
    written  BIGINT,
    -- The greatest token of the name. In the store's record: the greatest token or time of any deleted record.
    highest  BIGINT,

    -- Each holder in a lock's record has a grant. A guarded transaction locks that row by counting up its uses.
    store    VARBINARY(32),
    share    VARBINARY(32),
    ttl_secs INT,
    uses     BIGINT,

    PRIMARY KEY (name, token)
) ENGINE = InnoDB;

INSERT INTO `cerrojo_lock` (name, token, record, version, written, highest)
VALUES ('', 0, CONCAT('{"v":1,"id":"', REPLACE(UUID(), '-', ''), '"}'), UNHEX(REPLACE(UUID(), '-', '')), 0, 0)
ON DUPLICATE KEY UPDATE token = token;

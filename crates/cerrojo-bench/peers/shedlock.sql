CREATE TABLE shedlock (
    name VARCHAR(64) PRIMARY KEY,
    locked_at DATETIME(3) NOT NULL,
    lock_until DATETIME(3) NOT NULL,
    locked_by BIGINT UNSIGNED NOT NULL
) ENGINE = InnoDB;

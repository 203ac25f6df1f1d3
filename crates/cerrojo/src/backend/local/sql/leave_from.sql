DELETE FROM waiter WHERE owner = ?1 AND peer = ?2

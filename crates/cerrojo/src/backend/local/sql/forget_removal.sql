DELETE FROM removed_waiter WHERE owner = ?1 OR peer NOT IN (SELECT id FROM peer)

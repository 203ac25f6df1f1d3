SELECT (SELECT alive_until FROM peer WHERE id = ?1), EXISTS (SELECT 1 FROM removed_waiter WHERE owner = ?2)

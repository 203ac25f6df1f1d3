UPDATE share SET identity = ?3 WHERE name = ?1 AND token = ?2

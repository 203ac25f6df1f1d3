DELETE FROM share WHERE name = ?1 AND token = ?2

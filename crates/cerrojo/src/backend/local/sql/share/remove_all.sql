DELETE FROM share WHERE name = ?1

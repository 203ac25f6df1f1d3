DELETE FROM share WHERE name = ?1 AND proof = ?2 RETURNING taken

SELECT name, owner, token, granted_at, expires_at, broken, identity, proof, counted_from, taken, total FROM share WHERE name = ?1 ORDER BY token LIMIT ?2

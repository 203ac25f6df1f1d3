SELECT name, owner, token, granted_at, expires_at, broken, identity, proof, counted_from, taken, total FROM lease WHERE name = ?1

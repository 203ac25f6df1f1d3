INSERT INTO share (name, owner, token, granted_at, expires_at, broken, identity, proof, counted_from, taken, total)
SELECT name, owner, token, granted_at, expires_at, broken, identity, proof, counted_from, 1, NULL FROM lease WHERE name = ?1

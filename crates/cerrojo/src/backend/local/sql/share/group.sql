-- No UPDATE: the trigger lease_never_shorter would keep the end of a share that has gone.
INSERT OR REPLACE INTO lease (name, owner, token, granted_at, expires_at, broken, identity, proof, counted_from, taken, total)
SELECT name, ?2, token, ?3, expires_at, broken, identity, NULL, ?4, ?5, ?6 FROM share WHERE name = ?1 ORDER BY expires_at DESC LIMIT 1

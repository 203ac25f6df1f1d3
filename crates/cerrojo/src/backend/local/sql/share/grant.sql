INSERT INTO share (name, owner, token, granted_at, expires_at, identity, proof, taken, total) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)

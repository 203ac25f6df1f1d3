SELECT min(expires_at) FROM share WHERE name = ?1

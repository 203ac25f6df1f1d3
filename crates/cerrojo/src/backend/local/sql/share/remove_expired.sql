DELETE FROM share WHERE name = ?1 AND expires_at <= ?2 RETURNING taken

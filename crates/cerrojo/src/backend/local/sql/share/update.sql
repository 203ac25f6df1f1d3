UPDATE share SET granted_at = ?3, expires_at = ?4, counted_from = ?5, broken = ?6, proof = ?7 WHERE name = ?1 AND token = ?2

UPDATE lease SET expires_at = ?2, counted_from = ?3, granted_at = min(granted_at, ?3) WHERE name = ?1

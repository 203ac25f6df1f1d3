UPDATE share SET expires_at = expires_at + ?1, counted_from = counted_from + ?1 WHERE granted_at <= ?2 - ?1

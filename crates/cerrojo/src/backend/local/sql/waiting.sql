SELECT waiter.owner, waiter.name, lease.expires_at, lease.proof FROM waiter LEFT JOIN lease ON lease.name = waiter.name AND lease.granted_at <= ?2 WHERE waiter.peer = ?1

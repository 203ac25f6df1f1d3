SELECT DISTINCT lease.name FROM waiter JOIN lease ON lease.name = waiter.name WHERE waiter.peer = ?1 AND lease.taken IS NOT NULL

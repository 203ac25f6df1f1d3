SELECT waiter.owner, waiter.peer, peer.alive_until, peer.proof, waiter.share FROM waiter LEFT JOIN peer ON peer.id = waiter.peer WHERE waiter.name = ?1 ORDER BY waiter.place

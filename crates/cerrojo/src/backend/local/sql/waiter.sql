SELECT identity, since FROM waiter WHERE owner = ?1

INSERT INTO waiter (name, owner, peer, share) VALUES (?1, ?2, ?3, ?4) ON CONFLICT (owner) DO NOTHING

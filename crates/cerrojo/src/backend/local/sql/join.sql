INSERT INTO waiter (name, owner, peer, share, identity, since) VALUES (?1, ?2, ?3, ?4, ?5, ?6) ON CONFLICT (owner) DO NOTHING

INSERT OR REPLACE INTO removed_waiter (owner, peer) VALUES (?1, ?2)

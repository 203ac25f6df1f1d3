-- Replaces the record, or deletes it.
--
-- ARGV: the owner that must hold the lock; the version that was read; the new version; the new record; the ms to keep it.
-- Answers 1; 0: read again; -1: the owner does not hold the lock.

-- While a slot of a cluster moves, the call may come without the lock's key.
if field('version') ~= ARGV[2] or (ARGV[1] ~= '' and not KEYS[2]) then return 0 end
if not holds(ARGV[1]) then return -1 end
if ARGV[4] == '' then
  redis.call('DEL', job)
else
  redis.call('HSET', job, 'version', ARGV[3], 'record', ARGV[4])
  keep(ARGV[5])
end
return 1

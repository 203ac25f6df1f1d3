-- The fast path: a lock without waiters. It runs before the functions for the queue are defined.
if redis.call('EXISTS', KEYS[2]) == 0 and is_of(redis.call('GET', KEYS[1]), ARGV[1]) and is_meant(ARGV[1], ARGV[6]) then
  delete()
  return 1
end

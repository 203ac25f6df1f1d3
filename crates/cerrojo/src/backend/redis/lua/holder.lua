-- The holders of the lock, the earliest first: {ms left, value, the server's time} for each.
--
-- ARGV[4]  how many at most

local held = redis.call('GET', lock)
return holders(held, group_of(held), now(), tonumber(ARGV[4]))

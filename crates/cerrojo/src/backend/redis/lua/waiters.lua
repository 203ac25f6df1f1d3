-- The live waiters, the next one first: {owner, details} for each.
--
-- KEYS and ARGV[1..3] as line.lua has them
-- ARGV[4]  how many at most

if not line then return redis.error_reply('TRYAGAIN the queue is moving to another node') end
local found, at = {}, now()
for _, waiter in ipairs(redis.call('ZRANGE', line, 0, ARGV[4] - 1)) do
  local want = want_of(waiter)
  if want and want.lease_end > at then found[#found + 1] = {waiter, want.details} end
end
return found

-- The live waiters, the next one first: {owner, details, the ms that it has waited or -1} for each.
--
-- KEYS and ARGV[1..3] as queue.lua has them
-- ARGV[4]  how many at most

if not queue then return redis.error_reply('TRYAGAIN the queue is moving to another node') end
local found, at = {}, now()
local scores = redis.call('ZRANGE', queue, 0, ARGV[4] - 1, 'WITHSCORES')
for i = 1, #scores, 2 do
  local want, since = want_of(scores[i]), scores[i + 1] / 1000
  local waited = scores[i + 1] % 1000 == 0 and since > 1e9 and math.max(at - since, 0) or -1
  if want and want.lease_end > at then found[#found + 1] = {want.owner, want.details, waited} end
end
return found

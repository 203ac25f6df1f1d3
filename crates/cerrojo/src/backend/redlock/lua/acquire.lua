-- Asks for one node's vote. A refused client learns the holder, and may join the queue.
--
-- A free lock goes to the first client that asks: that many nodes call their first waiters, and not always the same, must not
-- split the votes for ever.
--
-- KEYS and ARGV[1..3] as the scripts of a single server have them; flags: f, since a release here deletes the key and calls.
-- ARGV[4]  the TTL in ms
-- ARGV[5]  what is shown of the holder, empty in a foreign format
-- ARGV[6]  the place in the queue: the same for all rounds of one wait, while each round has an owner of its own
-- ARGV[7]  the channel on which the asker hears, empty when it does not wait
-- ARGV[8]  how long the place is kept, in ms
-- ARGV[9]  as rights.lua says
--
-- Answers {1}, or {0, 0, PTTL, value, the server's time}.

local held, at = redis.call('GET', lock), now()
-- A queued waiter is served also when the server's memory is full.
if redis.call('ZSCORE', line, ARGV[6]) then need_no_room() end
if not held then
  local value = owner
  if ARGV[5] ~= '' then value = owner .. ' ' .. whole(at) .. ' ' .. ARGV[5] end
  redis.call('SET', lock, value, 'PX', ARGV[4])
  return {1}
end
if is_of(held, owner) and not is_broken(held, owner) then
  prolong_as(owner, version_of(owner), ARGV[4])
  return {1}
end
if ARGV[7] ~= '' then
  join(ARGV[6])
  local wake, ttl = at + ARGV[8], tonumber(ARGV[4])
  keep_until({owner = ARGV[6], wake = wake, ttl = ttl, asked = '0', channel = ARGV[7], details = ARGV[5]}, at, tonumber(ARGV[8]))
end
return {0, 0, redis.call('PTTL', lock), held, at}

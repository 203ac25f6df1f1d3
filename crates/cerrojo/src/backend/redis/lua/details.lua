-- Replaces what is shown of a holder. Its share, its start and its end stay.
--
-- ARGV[4]: the details, without the share. Answers 1, or 0: the owner does not hold the lock.

local held = redis.call('GET', lock)
local group = group_of(held)
if is_moving(held, group) then return redis.error_reply(MOVING) end
local own = lease_of(held, group, owner)
if not own then return 0 end
local start = string.find(own.value, ' [', #owner + 1, true)
if not start then return 1 end
own.value = string.sub(own.value, 1, start) .. ARGV[4]
if group then put(group, own, now()) else redis.call('SET', lock, own.value, 'KEEPTTL') end
return 1

-- Takes back what the owner holds or waits for.
--
-- ARGV[4]: when the lease ends by what the owner has last seen; none: whenever that is. Answers 1, or 0: it did not hold the
-- lock. Or when the lease ends, if that is another time: it was renewed since, and stands.

local at = now()
local held, group = look(at)
local own = lease_of(held, group, owner)
if not own then
  if not give_up(held, group, at) and is_moving(held, group) then return redis.error_reply(MOVING) end
  return 0
end
-- The owner may wait behind its own broken lease. That place goes, even if the lease stands.
if not ends_as(ARGV[4], own.ends) then
  give_up(held, group, at)
  return own.ends or ends()
end
leave(owner)
if group then
  drop(group, own)
  group = settle(group, at)
end
move_on(group, at)
return 1

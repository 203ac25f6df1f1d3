-- Takes back what the owner holds or waits for.
--
-- ARGV[4]: when the lease ends by what the owner has last seen; empty: whenever that is. Answers 1, or 0: it did not hold the
-- lock. Or when the lease ends, if that is another time: it was renewed since, and stands.

-- The waiters that move up now watch for the holder's end.
local function move_up()
  if is_foreign then
    warn(now(), 0, 1)
  else
    warn(now(), redis.call('PTTL', lock) + 1, LOOKOUTS + 1)
  end
end

local held = redis.call('GET', lock)
if is_of(held, owner) then
  if not ends_as(ARGV[4]) then return ends() end
  free()
  return 1
end
if leave(owner) then
  if held then move_up() else free() end
end
return 0

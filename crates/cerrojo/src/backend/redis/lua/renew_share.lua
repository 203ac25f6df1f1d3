-- As renew.lua, for a lease of any share. Answers as `prolong_lease` does, or 0: it is not the owner's.

local at = now()
local held, group = look(at)
if is_moving(held, group) then return redis.error_reply(MOVING) end
local own = lease_of(held, group, owner)
if not own or is_broken(own.value, owner) then return 0 end
local said, known = since(own.value, owner), tonumber(ARGV[5])
if said ~= known and said ~= 0 and known ~= 0 then return 0 end
local found = prolong_lease(group, own, tonumber(ARGV[4]), at)
-- An older client may have handed the lock to this owner alone.
if group then let_in(group, at) end
return found

-- Makes the owner's exclusive lease a reader's. It keeps its start and its end, so what the owner knows of it stays true.
--
-- Answers 1; or 0: it is not the owner's; or 2: the owner has permits.

local at = now()
local held, group = look(at)
if is_moving(held, group) then return redis.error_reply(MOVING) end
local own = lease_of(held, group, owner)
if not own or is_broken(own.value, owner) then return 0 end
local taken, total = share_in(details_of(own))
if taken and total > 0 then return 2 end
if not taken then group = open_for_reader(own, '-', at) end
if not group then return redis.error_reply(MOVING) end
move_on(group, at)
return 1

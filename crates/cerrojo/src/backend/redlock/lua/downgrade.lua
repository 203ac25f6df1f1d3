-- Makes the owner's exclusive lease a reader's on this node. Answers 1, or 0: it is not the owner's.

local at = now()
local held, group = look(at)
local own = lease_of(held, group, owner)
if not own then
  if leave_as(owner) then after_leave(held, group, at) end
  return 0
end
if is_broken(own.value, owner) then return 0 end
if not group then downgrade(own, at) end
return 1

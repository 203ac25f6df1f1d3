-- As renew.lua, for a lease of any share. Answers as `prolong_lease` does, or 0: it is not the owner's.
--
-- ARGV[6]: the share, as far as the owner knows. A node that has missed the downgrade makes it now.

local at = now()
local held, group = look(at)
local own = lease_of(held, group, owner)
if not own or is_broken(own.value, owner) then return 0 end
if not group and ARGV[6] == 'shared' then
  group = downgrade(own, at)
  own = lease_of(held, group, owner)
end
return renew_lease(group, own, ARGV[5], tonumber(ARGV[4]), at)

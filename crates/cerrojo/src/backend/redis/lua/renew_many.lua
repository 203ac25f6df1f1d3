-- Renews many leases of one server; renew_steps.lua has the arguments. The word for a lock is how its value begins: the owner and a
-- space, and then the grant's start if that is known.

for i = 1, #KEYS do
  local held = value_of(i)
  -- As in renew.lua: an older client hands the lock's key itself to a share.
  local is_ours = held and is_of(held .. ' ', ARGV[i + 1]) and not string.find(held, '^%x+ %d+ [%w/]+ ')
  answers[i] = is_ours and lengthen(i) or 0
end
return answers

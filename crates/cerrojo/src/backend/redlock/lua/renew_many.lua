-- Renews many leases of a node; renew_steps.lua has the arguments. The queues stand behind the locks, in the same order. The words for a
-- lock are its owner and the new version, which is stored as in version.lua.

local count = #KEYS / 2
for i = 1, count do
  local who, held = ARGV[2 * i], value_of(i)
  answers[i] = is_of(held, who) and not is_broken(held, who) and lengthen(i) or 0
  if answers[i] > 0 then
    redis.call('SET', KEYS[count + i] .. ':version', who .. ' ' .. ARGV[2 * i + 1], 'PX', math.max(redis.call('PTTL', KEYS[i]), 1))
  end
end
return answers

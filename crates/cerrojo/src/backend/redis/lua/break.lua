-- Takes the lock from the holders that the caller has seen, and from no other.
--
-- ARGV[1]: empty. ARGV[4]: the length of an owner in bytes. ARGV[5]: `now`, or `at expiry`: no renewal is taken any more.
-- Then two words for each holder: its value as it was seen, and when it ended then.
--
-- Answers for each: 1; or 0: the owner does not hold the lock; or, if its lease is not as it was seen, as holder.lua does.

local length, at = tonumber(ARGV[4]), now()
local held, group = look(at)
local answers, ended = {}, {}

local function take(value, seen_end)
  local lease = lease_of(held, group, string.sub(value, 1, length))
  if not lease then return 0 end
  if lease.value ~= value or not ends_as(seen_end, lease.ends) then
    return group and {lease.ends - at, lease.value, at} or holders(held, nil, at, 1)[1]
  end
  need_no_room()
  if ARGV[5] == 'now' then
    if group then drop(group, lease) end
    ended[#ended + 1] = lease.owner
  elseif group then
    lease.value = broken(value, length)
    put(group, lease, at)
  else
    redis.call('SET', lock, broken(value, length), 'KEEPTTL')
  end
  return 1
end

for i = 6, #ARGV, 2 do answers[#answers + 1] = take(ARGV[i], ARGV[i + 1]) end
if #ended > 0 then move_on(group and settle(group, at), at, not group and ended[1]) end
return answers

-- The batch script of a node; batch_steps.lua has the arguments. In a release, MARK is the version to release, or empty for any,
-- and MORE is the queue entry to remove. In a renewal, MARK is the new version.

-- As in version.lua, for each of many.
local function version_key(i)
  return KEYS[all + i] .. ':version'
end

for i = 1, taken do take(i) end

-- The common case is a lease that was never renewed. One look tells that of all.
local versions = {}
for i = taken + 1, given do versions[i - taken] = version_key(i) end
local none_is_renewed = given > taken and try('EXISTS', unpack(versions)) == 0
for i = taken + 1, given do
  if none_is_renewed and ARGV[3 * i + 2] == '-' and has_no_queue(i) and is_of(value_of(i), ARGV[3 * i + 1]) then note_plain(i) end
end
delete_plain()
for i = taken + 1, given do
  if answers[i] == 0 then release_whole(i, 'f', ARGV[3 * i + 3], 'call', ARGV[3 * i + 2]) end
end

for i = given + 1, all do
  local who, held = ARGV[3 * i + 1], value_of(i)
  if is_of(held, who) and not is_broken(held, who) then
    lengthen(i)
    if answers[i] > 0 then
      redis.call('SET', version_key(i), who .. ' ' .. ARGV[3 * i + 2], 'PX', math.max(redis.call('PTTL', KEYS[i]), 1))
    end
  end
end
return answers

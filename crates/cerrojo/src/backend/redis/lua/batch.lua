-- The batch script of one server; batch_steps.lua has the arguments. In a release, MARK is the end that the owner last saw, and
-- MORE has the flags. In a renewal, OWNER is followed by a space, and by the grant's start if that is known.

-- Acquires come first, because a full server refuses them only until the script's first write.
for i = 1, taken do
  if has_no_queue(i) then take(i) end
end

if all == taken then return answers end
for i = taken + 1, given do
  if has_no_queue(i) and is_of(value_of(i), ARGV[3 * i + 1]) then
    local later = at + redis.call('PTTL', KEYS[i]) - ARGV[3 * i + 2]
    if later > -RISE / 2 and later < RISE / 2 then note_plain(i) end
  end
end
local later = now()
if at <= later and later < at + STALE then delete_plain() end
for i = taken + 1, given do
  if answers[i] == 0 then release_whole(i, ARGV[3 * i + 3], ARGV[3 * i + 2]) end
end

for i = given + 1, all do
  local held = value_of(i)
  -- As in renew.lua: an older client hands the lock's key itself to a share.
  if held and is_of(held .. ' ', ARGV[3 * i + 1]) and not string.find(held, '^%x+ %d+ [%w/]+ ') then lengthen(i) end
end
return answers

-- MARK of a lock that is given back: when its lease ends by what the owner has last seen; MORE: the flags. Of one that is renewed the owner has a space behind it,
-- and since when it is held, if that is known.

-- First, since a server whose memory is full refuses them only as long as nothing was written.
for i = 1, taken do
  if is_without_line(i) then take(i) end
end

if all == taken then return answers end
for i = taken + 1, given do
  if is_without_line(i) and is_of(value_of(i), ARGV[3 * i + 1]) then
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
  -- As in renew.lua: an earlier release hands the lock's key itself to a share.
  if held and is_of(held .. ' ', ARGV[3 * i + 1]) and not string.find(held, '^%x+ %d+ [%w/]+ ') then lengthen(i) end
end
return answers

-- HSET or HDEL, in parts: Lua passes no more than about 8,000 arguments. ARGV: the command's name, and its arguments after the
-- key.
local changed = 0
for first = 2, #ARGV, 1000 do
  changed = changed + redis.call(ARGV[1], KEYS[1], unpack(ARGV, first, math.min(first + 999, #ARGV)))
end
return changed

-- Takes each of many locks if it is free and nobody waits for it. The client repeats the others with the script for one lock.
--
-- KEYS     the locks; behind them their queues in the same order, except on Redlock, where a free lock goes to the first who asks
-- ARGV[1]  the TTL in ms
-- ARGV[2]  the holders' details, empty in a foreign format
-- Then the owner for each lock; behind all the earliest deadline, as deadline.lua says.
--
-- Answers since when all of them are held. Or a list with that time for each, or 0: ask alone.

local KEYS, ARGV, try = KEYS, ARGV, redis.pcall
local count, at = #ARGV - 2, arrived + 0
local tail, till = ARGV[2] == '' and '' or ' ' .. arrived .. ' ' .. ARGV[2], tostring(at + ARGV[1])
local nobody_waits = #KEYS == count or try('EXISTS', unpack(KEYS, count + 1)) == 0
local answers = {}
for i = 1, count do
  local set = (nobody_waits or try('EXISTS', KEYS[count + i]) == 0) and try('SET', KEYS[i], ARGV[i + 2] .. tail, 'NX', 'PXAT', till)
  if not (set and set.ok) then answers[i] = 0 end
end
if not next(answers) then return at end
for i = 1, count do answers[i] = answers[i] or at end
return answers

-- Takes the lock if it is free. Answers since when it is held, or 0.
--
-- ARGV[1] the owner; [2] the holder's details, empty in a foreign format; [3] the TTL in ms. Only a put-back has KEYS[2].
if KEYS[2] and not may_put_back(ARGV[1]) then return 0 end
local value = ARGV[1]
if ARGV[2] ~= '' then value = value .. ' ' .. arrived .. ' ' .. ARGV[2] end
return redis.call('SET', KEYS[1], value, 'NX', 'PX', ARGV[3]) and arrived + 0 or 0

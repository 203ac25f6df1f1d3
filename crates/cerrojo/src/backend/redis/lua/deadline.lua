-- An acquisition that comes after its deadline does nothing: its owner may have released the lock since, or given up. Answers {3, the time}.
--
-- The deadline is the last argument, in ms of the server's clock. The rest of the script does not see it.
local time = redis.call('TIME')
-- Built from the digits as text, because Lua formats numbers slowly.
local arrived = time[1] .. string.sub('00000' .. time[2], -6, -4)
if arrived + 0 > table.remove(ARGV) + 0 then return {3, arrived + 0} end


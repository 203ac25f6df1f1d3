-- Lengthens the lease if it is still the owner's: it ends after the TTL, or later if that was promised before.
--
-- ARGV[1]: the owner. ARGV[4]: the TTL in ms. ARGV[5]: since when it is held, by what the owner knows; 0 or none: it does not. A request
-- for the lock that came late may have made the owner a new grant after the first one was broken.
--
-- Answers when the lease ends, or 0: it is not the owner's. Or -1: the lock is shared, so ask renew_share.lua.

local held = redis.call('GET', KEYS[1])
if not is_of(held, ARGV[1]) then return is_of(held, GROUP) and -1 or 0 end
if is_broken(held, ARGV[1]) then return 0 end
if string.find(held, '^ %d+ [%w/]+ ', #ARGV[1] + 1) then return -1 end
local said, known = since(held, ARGV[1]), tonumber(ARGV[5] or 0)
if said ~= known and said ~= 0 and known ~= 0 then return 0 end
return prolong(tonumber(ARGV[4]))

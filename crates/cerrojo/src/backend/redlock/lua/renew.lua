-- Lengthens the lease if it is still the owner's: it ends after the TTL, or later if that was promised before.
--
-- ARGV[1]: the owner. ARGV[4]: the TTL in ms. ARGV[5]: this renewal's version. Answers when the lease ends, or 0: it is not
-- the owner's. Or -1: the lock is shared, so ask renew_share.lua.

local held = redis.call('GET', KEYS[1])
if not is_of(held, ARGV[1]) then return is_of(held, GROUP) and -1 or 0 end
if is_broken(held, ARGV[1]) then return 0 end
return prolong_as(ARGV[1], ARGV[5], ARGV[4])

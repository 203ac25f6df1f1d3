-- The holder of the lock: false when it is free, else {PTTL, value, the server's time}.
--
-- KEYS[1]  the lock

local held = redis.call('GET', KEYS[1])
if not held then return false end
return {redis.call('PTTL', KEYS[1]), held, now()}

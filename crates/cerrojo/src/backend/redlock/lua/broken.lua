-- A break reaches the nodes one by one, and a renewal in between would put the lease back where the break has been. So the break
-- leaves a key for each owner, which bars put-backs for a minute. KEYS[2] is the queue.

local BARRED_MS = 60000

-- An owner of a foreign format may be any bytes.
local function broken_key(who)
  return KEYS[2] .. ':broken:' .. redis.sha1hex(who)
end

local function may_put_back(who)
  return not redis.call('GET', broken_key(who))
end


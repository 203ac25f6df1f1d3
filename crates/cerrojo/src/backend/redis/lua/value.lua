-- The value of the lock's key: its owner and its end.
--
-- KEYS[1]  the lock: `OWNER SINCE DETAILS`, or in a foreign format `OWNER` alone; `OWNER!...` once it is broken
--
-- Each renewal raises the end of a lease. So the end serves as a version, which tells a current request from a late one.
-- A grant sets it by PXAT, so that it is the end which the answer tells, however long the script takes.

-- A renewal moves the end by at least so many ms. Two readings of the same end differ by less than half of that.
local RISE = 10
-- The end of a lease whose key has no expiry.
local NEVER = 9007199254740991
-- How the value of a group begins (shares.lua). It is no owner's in any format, and yet looks like one to other clients.
local GROUP = 'FFFFFFFFFFFFFFFFFFFF'

local function is_of(value, who)
  return value and string.sub(value, 1, #who) == who
end

local function is_broken(value, who)
  return string.sub(value, #who + 1, #who + 1) == '!'
end

-- In ms of the server's clock, 0 where the value does not say.
local function since(value, who)
  return tonumber(string.match(value, '^ (%d+) ', #who + 1)) or 0
end

local function now()
  local time = redis.call('TIME')
  return time[1] * 1000 + math.floor(time[2] / 1000)
end

-- The lock's PTTL, and the time at which it was read. The clock may run on during a script, so both are read again if the server
-- has stood still between them.
local function time_left()
  local at, left = now(), 0
  for _ = 1, 10 do
    local before = at
    left = redis.call('PTTL', KEYS[1])
    at = now()
    if at - before <= 1 then break end
  end
  return left, at
end

-- In ms of the server's clock.
local function ends()
  local left, at = time_left()
  return left == -1 and NEVER or at + left
end

-- Whether the lock, or a share with this end, still ends when the caller has seen it end. None: whenever that is.
local function ends_as(seen, share_ends)
  return not seen or math.abs((share_ends or ends()) - seen) < RISE / 2
end

-- Answers the new end.
local function prolong(ttl)
  redis.call('PEXPIRE', KEYS[1], math.max(ttl, redis.call('PTTL', KEYS[1]) + RISE))
  return ends()
end

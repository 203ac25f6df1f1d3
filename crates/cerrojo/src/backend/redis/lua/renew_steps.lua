-- The steps of a batch of renewals, on Redis and Redlock. It serves only the common case; the client repeats the others with the
-- script for one lock.
--
-- KEYS     the locks; behind them what the store's renew_many.lua says
-- ARGV[1]  the TTL in ms; behind it the words for each lock, as the store's renew_many.lua says
--
-- Answers a list with a number for each: when its lease ends now; or 0, ask alone.

-- Two readings of the clock that are less than so many ms apart tell the end of a lease well enough.
local STALE = 3

local KEYS, ARGV, try = KEYS, ARGV, redis.pcall
local ttl, looked_at, answers = tonumber(ARGV[1]), now(), {}

-- A value that cannot be read is not ours.
local function value_of(i)
  local held = try('GET', KEYS[i])
  return type(held) == 'string' and held
end

-- Where the server stood still between two looks at its clock, the new end is not known: that lease is renewed once more, alone.
local function lengthen(i)
  local left = math.max(ttl, redis.call('PTTL', KEYS[i]) + RISE)
  local is_done, before = try('PEXPIRE', KEYS[i], left) == 1, looked_at
  looked_at = now()
  return is_done and looked_at - before < STALE and looked_at + left or 0
end


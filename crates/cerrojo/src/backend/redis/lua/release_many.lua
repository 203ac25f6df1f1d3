-- Releases many locks of one server; release_steps.lua has the arguments. A second word for a lock is the end that its owner last saw.

-- A reading of the clock is used for so many ms. That is too short to mistake a renewed lease for an unchanged one.
local STALE = 3

local at = size > 1 and now()
local keys, calls = find_plain(at and function(i)
  return math.abs(at + redis.call('PTTL', KEYS[i]) - word(i, 2)) < RISE / 2
end)
local later = at and now()
if at and (later < at or later >= at + STALE) then keys = {} end
return release_all(keys, calls, function(i) return release_whole(i, at and word(i, 2)) end)

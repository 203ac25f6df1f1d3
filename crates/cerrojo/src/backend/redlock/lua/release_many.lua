-- Releases many locks of a node; release_steps.lua has the arguments. The second word for a lock is the queue entry to remove. A third
-- one is the version to release; without it, any version is meant.

-- The common case is a lease that was never renewed, and so has no key for its version (version.lua). One look tells that of all.
local versions, keys, calls = {}, {}, {}
for i = 1, count do versions[i] = KEYS[count + i] .. ':version' end
if try('EXISTS', unpack(versions)) == 0 then
  keys, calls = find_plain(size > 2 and function(i) return word(i, 3) == '-' end)
end
return release_all(keys, calls, function(i) return release_whole(i, word(i, 2), 'call', size > 2 and word(i, 3) or '') end)

-- The steps that the batch scripts of Redis and Redlock share. Each lock is served as if it were alone. Acquires and renewals are
-- served only in the common case; otherwise the client repeats them with the script for one lock.
--
-- KEYS      the locks: first those to be taken, then those to be released, then those to be renewed; behind them their queues, in the same order
-- ARGV[1]   how many are to be taken; [2] released; [3] as ARGV[2] in queue.lua
-- and three words for each, OWNER MARK MORE: OWNER is how the lock's value begins. MORE is the TTL in ms, except in a release.
--           `take` and each store's batch.lua explain the rest
-- and last  the earliest deadline of the acquisitions, as in deadline.lua
--
-- Answers a number for each: since when it is held; 1, it was released; when it ends now. Or 0: ask alone. Or -1: a release has failed halfway.

-- A reading of the clock is used for so many ms. That is too short to mistake a renewed lease for an unchanged one.
local STALE = 3

local KEYS, ARGV, try = KEYS, ARGV, redis.pcall
local taken, given, all = tonumber(ARGV[1]), ARGV[1] + ARGV[2], #KEYS / 2
local at, answers, nobody_waits = now(), {}, nil
for i = 1, all do answers[i] = 0 end

local function has_no_queue(i)
  if nobody_waits == nil then nobody_waits = try('EXISTS', unpack(KEYS, all + 1, all + given)) == 0 end
  return nobody_waits or try('EXISTS', KEYS[all + i]) == 0
end

-- A value that cannot be read is not ours.
local function value_of(i)
  local held = try('GET', KEYS[i])
  return type(held) == 'string' and held
end

-- MARK is the holder's details, empty in a foreign format. The end is the one that the answer tells, however long the script takes.
local is_late, stamp, ttl, till = at > ARGV[#ARGV] + 0
local function take(i)
  if is_late then return end
  local value, details = ARGV[3 * i + 1], ARGV[3 * i + 2]
  if ARGV[3 * i + 3] ~= ttl then
    ttl = ARGV[3 * i + 3]
    stamp, till = ' ' .. at .. ' ', tostring(at + ttl)
  end
  if details ~= '' then value = value .. stamp .. details end
  local set = try('SET', KEYS[i], value, 'NX', 'PXAT', till)
  if set and set.ok then answers[i] = at end
end

-- Where the server stood still between two looks at its clock, the new end is not known: that lease is renewed once more, alone.
local looked_at = at
local function lengthen(i)
  local left = math.max(tonumber(ARGV[3 * i + 3]), redis.call('PTTL', KEYS[i]) + RISE)
  local is_done, before = try('PEXPIRE', KEYS[i], left) == 1, looked_at
  looked_at = now()
  if is_done and looked_at - before < STALE then answers[i] = looked_at + left end
end

-- A release also serves the queue, because its caller may never send a second call. `release` is the script for one lock, and
-- `...` are its arguments from the third on.
local function release_whole(i, ...)
  local queue = KEYS[all + i]
  local wants = string.sub(queue, 1, -5) .. 'wants'
  -- Some servers refuse a key that the call has not named.
  if type(try('EXISTS', wants)) ~= 'number' then return end
  local has_run, answer = pcall(release, {KEYS[i], queue, wants}, {ARGV[3 * i + 1], ARGV[3], ...})
  if has_run and answer == 1 then answers[i] = 1 end
  -- Where the lease still stands, its own script tells why.
  if not has_run and not is_of(value_of(i), ARGV[3 * i + 1]) then answers[i] = -1 end
end

-- One DEL ends all releases without waiters. Of two releases of one lock, the second finds nothing.
local plain, keys = {}, {}
local function note_plain(i)
  if plain[KEYS[i]] then return end
  plain[KEYS[i]] = i
  keys[#keys + 1] = KEYS[i]
end

local function delete_plain()
  if #keys == 0 or type(try('DEL', unpack(keys))) ~= 'number' then return end
  for _, i in pairs(plain) do answers[i] = 1 end
end

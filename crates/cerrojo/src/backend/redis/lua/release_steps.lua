-- The steps of a batch of releases, on Redis and Redlock. Each lock is served as if it were alone.
--
-- KEYS     the locks; behind them their queues, in the same order
-- ARGV[1]  as ARGV[2] in queue.lua; [2] as ARGV[3] there
-- Then `size` words for each lock: its owner, and what the store's release_many.lua says.
--
-- Answers 1: all are released. Or a list with a number for each: 1, it is released; 0, ask alone; -1, its release has failed halfway.

local KEYS, ARGV, try, sub, type = KEYS, ARGV, redis.pcall, string.sub, type
local count = #KEYS / 2
local size = (#ARGV - 2) / count

-- The owner is word 1.
local function word(i, number)
  return ARGV[2 + (i - 1) * size + number]
end

-- A value that cannot be read is not the owner's.
local function holds(i)
  local held, who = try('GET', KEYS[i]), ARGV[3 + (i - 1) * size]
  return type(held) == 'string' and sub(held, 1, #who) == who
end

-- The locks that one DEL can release: their owners hold them, nobody waits, and `is_meant` agrees if it is given. Answers their
-- keys, and the number of the call for each key. Of two releases of one lock, the second finds nothing.
local function find_plain(is_meant)
  local nobody_waits = try('EXISTS', unpack(KEYS, count + 1)) == 0
  local keys, found, calls = {}, 0, {}
  for i = 1, count do
    local key = KEYS[i]
    if not calls[key] and (nobody_waits or try('EXISTS', KEYS[count + i]) == 0) and holds(i) and (not is_meant or is_meant(i)) then
      found = found + 1
      keys[found], calls[key] = key, i
    end
  end
  return keys, calls
end

-- A release also serves the queue, because its caller may never send a second call. `release` is the script for one lock, and
-- `...` are its arguments from the fourth on.
local function release_whole(i, ...)
  local queue = KEYS[count + i]
  local wants = sub(queue, 1, -5) .. 'wants'
  -- Some servers refuse a key that the call has not named.
  if type(try('EXISTS', wants)) ~= 'number' then return 0 end
  local has_run, answer = pcall(release, {KEYS[i], queue, wants}, {word(i, 1), ARGV[1], ARGV[2], ...})
  if has_run then return answer == 1 and 1 or 0 end
  -- Where the lease still stands, its own script tells why.
  return holds(i) and 0 or -1
end

-- Deletes what `find_plain` has found, and leaves each other lock to `release_other`. Answers as the script does.
local function release_all(keys, calls, release_other)
  local are_deleted = #keys > 0 and type(try('DEL', unpack(keys))) == 'number'
  if are_deleted and #keys == count then return 1 end
  local answers = {}
  for i = 1, count do answers[i] = are_deleted and calls[KEYS[i]] == i and 1 or release_other(i) end
  return answers
end


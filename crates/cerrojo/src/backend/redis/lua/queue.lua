-- The shared part of all scripts: the lock, and its queue of waiters.
--
-- KEYS[1]  the lock, as value.lua says; alone while a slot of a cluster moves, when the queue may be on another node
-- KEYS[2]  the queue: owners by their order; a score is 1,000 times the ms at which the waiter came, unless an older client has set it
-- KEYS[3]  what each of them wants: `UNTIL WAKE TTL ASKED CHANNEL DETAILS`; the details begin with the share, as shares.lua says
-- ARGV[1]  the owner who asks
-- ARGV[2]  how long a lock that was handed over is the waiter's before its first renewal, in ms
-- ARGV[3]  flags: f a foreign format, o the caller overtakes, c publishing does not tell how many have heard it
--
-- UNTIL is the end of a waiter's own lease, WAKE when it asks again by itself: both in ms of the server's clock.
-- ASKED is the waiter's own time when its last request left; a hand-over repeats it, and the new holder counts from there.
-- A waiter without a heartbeat until UNTIL has left. Everything here has an expiry from its first instant.

local lock, queue, wants = KEYS[1], KEYS[2], KEYS[3]
local owner, provisional = ARGV[1], tonumber(ARGV[2])
local is_foreign = string.find(ARGV[3], 'f', 1, true)
local overtakes = string.find(ARGV[3], 'o', 1, true)
local hears_nothing = string.find(ARGV[3], 'c', 1, true)
-- How many waiters behind the first also ask again when the lease should end.
local LOOKOUTS = 2
-- Among how many waiters the nearest live one before a waiter is looked for.
local PASSED_MAX = 16

local function whole(number)
  return string.format('%.0f', number)
end

-- As `shown` in format.rs.
local function shown(who)
  if not string.find(who, '[^!-~]') then return string.sub(who, 1, 8) end
  return string.format('%02x%02x%02x%02x', string.byte(who, 1, 4))
end

local function value_of(who, details, at)
  if is_foreign then return who end
  return who .. ' ' .. whole(at) .. ' ' .. details
end

-- A full server refuses a write that may need memory, unless the script has already written. So scripts that only free, renew or
-- hand over call this first. It counts as a write, but changes nothing.
local function need_no_room()
  if queue then redis.call('ZREM', queue, '') end
end

local function leave(who)
  if not queue then return false end
  redis.call('HDEL', wants, who)
  return redis.call('ZREM', queue, who) == 1
end

local function want_of(who)
  local record = redis.call('HGET', wants, who)
  if not record then return nil end
  local lease_end, wake, ttl, asked, channel, details =
    string.match(record, '^(%d+) (%d+) (%d+) (%d+) (%S+) (.*)$')
  if not lease_end then return nil end
  return {
    owner = who, lease_end = tonumber(lease_end), wake = tonumber(wake), ttl = tonumber(ttl),
    asked = asked, channel = channel, details = details
  }
end

local function keep(want)
  local record = table.concat(
    {whole(want.lease_end), whole(want.wake), whole(want.ttl), want.asked, want.channel, want.details}, ' ')
  redis.call('HSET', wants, want.owner, record)
end

local function has_place(who, at)
  local want = want_of(who)
  return want and want.lease_end > at and redis.call('ZSCORE', queue, who)
end

-- Whether the waiter is new. A known waiter keeps its position, unless its place has ended.
local function join(who, at)
  if has_place(who, at) then return false end
  local last = redis.call('ZRANGE', queue, -1, -1, 'WITHSCORES')[2]
  redis.call('ZADD', queue, whole(1000 * math.max(at, math.floor((last or 0) / 1000) + 1)), who)
  return true
end

local function keep_until(want, at, lease)
  want.lease_end = at + lease
  keep(want)
  for _, key in ipairs({queue, wants}) do
    if redis.call('PTTL', key) < lease then redis.call('PEXPIRE', key, whole(lease)) end
  end
end

-- In a foreign format, the first waiter must poll on time, because no other waiter polls as often.
local function is_alive(want, at)
  return want.lease_end > at and not (is_foreign and want.wake + provisional <= at)
end

-- The first live waiter. Dead waiters before it are removed.
local function first(at)
  if not queue then return nil end
  local head = redis.call('ZRANGE', queue, 0, 0)[1]
  while head do
    local want = want_of(head)
    if want and is_alive(want, at) then return want end
    leave(head)
    head = redis.call('ZRANGE', queue, 0, 0)[1]
  end
  return nil
end

-- In how many ms the place of the nearest live waiter before this rank ends, unless it asks again.
local function place_before_ends_in(rank, at)
  for before = rank - 1, math.max(rank - PASSED_MAX, 0), -1 do
    local want = want_of(redis.call('ZRANGE', queue, before, before)[1])
    if want and want.lease_end > at then return want.lease_end - at end
  end
  return math.huge
end

-- Notifies a waiter. Answers whether it listens, as far as the server can tell. `more` stands before the owner, which may have
-- spaces.
local function tell(want, what, ms, more)
  local message = table.concat({what, whole(ms), want.asked, (more or '') .. want.owner}, ' ')
  local heard = redis.call('PUBLISH', want.channel, message)
  return hears_nothing or heard > 0
end

-- The first live waiter for which `is_it` is true. `is_it` may remove the waiter.
local function find_waiter(at, is_it)
  local after = '-inf'
  while queue do
    local some = redis.call('ZRANGE', queue, after, '+inf', 'BYSCORE', 'LIMIT', 0, 16, 'WITHSCORES')
    for i = 1, #some, 2 do
      local want = want_of(some[i])
      if want and is_alive(want, at) and is_it(want) then return want end
    end
    if #some < 32 then return nil end
    after = '(' .. some[32]
  end
end

-- Whether anybody listens for the waiter; if not, it is removed. It asks no sooner for this message.
local function is_there(want, at)
  if tell(want, 'wake', want.lease_end - at) then return true end
  leave(want.owner)
  return false
end

local function wake_within(want, at, ms)
  if want.wake <= at + ms then return end
  want.wake = at + ms
  keep(want)
  tell(want, 'wake', ms)
end

-- The first `count` ask again within `ms`, also when the holder has died.
local function warn(at, ms, count)
  for _, who in ipairs(redis.call('ZRANGE', queue, 0, count - 1)) do
    local want = want_of(who)
    if want then wake_within(want, at, ms) end
  end
end

-- The waiter is to ask now, and keeps its place meanwhile. Answers whether it has heard that; if not, it is removed.
local function call(want, at)
  if not tell(want, 'free', 0) then
    leave(want.owner)
    return false
  end
  want.wake = math.min(want.wake, at)
  keep(want)
  return true
end

-- A polling client never sees a lock that is handed over: the first waiter is called. Answers that waiter.
local function call_first(at)
  local want = first(at)
  while want and not call(want, at) do want = first(at) end
  return want
end

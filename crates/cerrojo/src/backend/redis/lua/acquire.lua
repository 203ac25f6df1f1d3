-- Grants the lock, or reports the holder and joins the queue.
--
-- ARGV[4]  the TTL in ms
-- ARGV[5]  the holder's details, empty in a foreign format; before that the share, unless it is exclusive
-- ARGV[6]  the channel on which the caller listens, empty when it does not wait
-- ARGV[7]  the waiter's lease in ms
-- ARGV[8]  after how many ms a waiter asks again by itself, at the latest
-- ARGV[9]  the shorter interval for the first waiter in a foreign format, where a release notifies nobody
-- ARGV[10] the caller's own time
-- ARGV[11] as rights.lua says; behind all, as deadline.lua says
--
-- Answers {1, since when it is held}; the quick part the second alone. Or as `prolong_lease` does, if the owner holds it already.
-- Or {0, ask again in ms, and the earliest holder as holder.lua has it}. Or {2, the name's number of permits}, if that is another.

local ttl, details, channel = ARGV[4], ARGV[5], ARGV[6]
local lease, tick, poll = tonumber(ARGV[7]), tonumber(ARGV[8]), tonumber(ARGV[9])
local taken, total = share_in(details)

-- Newcomers do not overtake: a lock that is free is the first waiter's.
local function may_take(at)
  local want = first(at)
  while want and want.owner ~= owner and not overtakes do
    local reached
    if is_foreign then reached = call_first(at) else reached = hand_over(at, owner) end
    if reached then return false end
    want = first(at)
  end
  -- If the queue is not empty, its new first waiter watches for our end.
  if want then
    leave(owner)
    warn(at, is_foreign and poll or tonumber(ttl), LOOKOUTS)
  end
  return true
end

local function take(at)
  redis.call('SET', lock, value_of(owner, details, at), 'PXAT', whole(at + ttl))
  local group = taken and open(new_lease(owner, details, at, ttl), at)
  if group then let_in(group, at) end
  return {1, at}
end

-- Adds the caller to the group, unless its share does not fit or a live waiter is before it.
local function has_entered(group, at, want)
  while want and want.owner ~= owner do
    if not fits(group, taken, total) or is_there(want, at) then return false end
    want = let_in(group, at, owner)
  end
  if not fits(group, taken, total) then return false end
  enter(group, new_lease(owner, details, at, ttl), at)
  if want then give_up(true, group, at) end
  return true
end

-- The name's number of permits, if it is not the caller's. All who hold or wait have the same, so one of them tells it.
local function other_total(group, at)
  if group and group.total > 0 then return group.total ~= total and group.total end
  if queue and has_place(owner, at) then return false end
  local other
  local found = find_waiter(at, function(want)
    other = select(2, share_in(want.details)) or 0
    return other == total or other > 0 and is_there(want, at)
  end)
  return found and other ~= total and other
end

local function ask_again_in(at, is_new, pttl)
  local rank = redis.call('ZRANK', queue, owner)
  -- Nobody else notices that a waiter has fallen silent.
  local again = math.min(tick, place_before_ends_in(rank, at) + 1)
  if is_new then again = math.min(again, provisional) end
  if is_foreign and rank == 0 then again = math.min(again, poll) end
  if rank <= LOOKOUTS and pttl > 0 then again = math.min(again, pttl + 1) end
  if rank <= LOOKOUTS and (is_foreign or pttl <= 0) then again = math.min(again, provisional) end
  return again
end

local function wait_in_queue(at, pttl)
  if not queue then return math.min(tick, provisional) end
  -- Dead waiters must not count among those who look after the holder.
  first(at)
  local again = ask_again_in(at, join(owner, at), pttl)
  local want = {owner = owner, wake = at + again, ttl = tonumber(ttl), asked = ARGV[10], channel = channel, details = details}
  keep_until(want, at, lease)
  return again
end

local at = now()
local held, group = look(at)
local own = lease_of(held, group, owner)
if own and not is_broken(own.value, owner) then
  local found = prolong_lease(group, own, tonumber(ttl), at)
  if group then let_in(group, at) end
  return found
end
-- A queued waiter is served also when the server's memory is full.
if queue and redis.call('ZSCORE', queue, owner) then need_no_room() end
local is_ours = not held and may_take(at)
if not held and not is_ours then held, group = look(at) end
local first_waiter = group and let_in(group, at, owner)
local other = taken and total > 0 and other_total(group, at)
if other then
  give_up(held, group, at)
  return {2, other}
end
if is_ours then return take(at) end
if group and not own and has_entered(group, at, first_waiter) then return {1, at} end
local seen = holders(held, group, at, 1)[1] or {-2, false, at}
local again = 0
if channel ~= '' then again = wait_in_queue(at, group and math.max(next_end() - at, 1) or seen[1]) end
return {0, again, unpack(seen)}

-- One server gives the lock, or a share of it, to the waiters in their order.

-- The waiters that move up now watch for the next end of a lease.
local function move_up(group, at)
  if is_foreign then return warn(at, 0, 1) end
  warn(at, (group and next_end() - at or redis.call('PTTL', lock)) + 1, LOOKOUTS + 1)
end

-- Takes the waiter out of the queue and notifies it. If it listens, answers the provisional TTL. A waiter that has long been
-- silent gets less, so that it delays the others little beyond the end of its place.
local function grant(want, at)
  leave(want.owner)
  local ms = math.min(want.ttl, provisional, math.max(want.lease_end - at, provisional / 2))
  return tell(want, 'granted', ms, whole(at + ms) .. ' ') and ms
end

-- Hands shares to the first waiters, as far as they fit. It stops at `caller`, who gets its answer directly, and at a waiter whose broken
-- share has yet to end. Answers the first waiter that is left.
local function let_in(group, at, caller)
  local want, has_moved = first(at), false
  while want and want.owner ~= caller and fits(group, share_in(want.details)) and not redis.call('ZSCORE', order, want.owner) do
    local ms = grant(want, at)
    if ms then enter(group, new_lease(want.owner, want.details, at, ms), at) end
    want, has_moved = first(at), true
  end
  if want and has_moved then move_up(group, at) end
  return want
end

-- Makes the first waiter before `caller` that can be reached the owner. Answers whether there was one.
local function hand_over(at, caller)
  local want = first(at)
  while want and want.owner ~= caller do
    local ms = grant(want, at)
    if ms then
      redis.call('SET', lock, value_of(want.owner, want.details, at), 'PXAT', whole(at + ms))
      local group = share_in(want.details) and open(new_lease(want.owner, want.details, at, ms), at)
      if group then let_in(group, at, caller) end
      warn(at, ms, LOOKOUTS)
      return true
    end
    want = first(at)
  end
  return false
end

-- Serves the queue after a lease has ended or a waiter has left. Without a group that goes on, the lock is free.
local function move_on(group, at)
  if group then
    if let_in(group, at) then move_up(group, at) end
  elseif is_foreign then
    redis.call('DEL', lock)
    call_first(at)
  elseif not hand_over(at) then
    redis.call('DEL', lock)
  end
end

local function after_leave(held, group, at)
  if held and not group then move_up(nil, at) else move_on(group, at) end
end

-- Whether the owner was a waiter.
local function give_up(held, group, at)
  if not leave(owner) then return false end
  after_leave(held, group, at)
  return true
end


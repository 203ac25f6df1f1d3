-- A node hands nothing over. It calls (notifies) the waiters that may enter, and they ask all nodes.

-- How far into the queue a holder's entry is looked for. It was called as the first, or it did not wait.
local NEAR = 128

-- Calls the readers before the first writer, and answers that writer.
local function call_readers(at)
  return find_waiter(at, function(want)
    if not share_in(want.details) then return true end
    if want.wake > at then call(want, at) end
    return false
  end)
end

-- The first waiters ask again when the last reader's lease should end.
local function watch(group, at)
  warn(at, group.till - at + 1, LOOKOUTS + 1)
end

-- After the lock has become free, or while this group holds it.
local function call_next(group, at)
  if group then
    if fits(group, 1, 0) then call_readers(at) end
    return watch(group, at)
  end
  local called = call_first(at)
  if not called then return end
  -- Those behind look soon, in case the called ones are stopped, or stand behind a writer on other nodes: nobody polls.
  local writer = share_in(called.details) and call_readers(at)
  if writer then wake_within(writer, at, provisional) end
  warn(at, provisional, LOOKOUTS + 1)
end

-- A writer's entry stays while it holds, and would keep readers out afterwards. Its id begins as the owner is shown.
-- Answers whether there was one.
local function leave_as(who)
  local id, has_left = shown(who), false
  for _, place in ipairs(redis.call('ZRANGE', queue, 0, NEAR - 1)) do
    local want = is_of(place, id) and want_of(place)
    if want then
      -- Another process may still wait with this owner.
      tell(want, 'free', 0)
      has_left = leave(place)
    end
  end
  return has_left
end

-- As in hand_over.lua, after a break or a downgrade. `writer` has held the lock until now.
local function move_on(group, at, writer)
  if not group then redis.call('DEL', lock) end
  if writer then leave_as(writer) end
  call_next(group, at)
end

local function after_leave(held, group, at)
  if group or not held then call_next(group, at) end
end

-- Makes the owner's exclusive lease a reader's, of the same version. Answers its group.
local function downgrade(lease, at)
  local group = open_for_reader(lease, version_of(owner), at)
  if not group then error('the keys for readers cannot be written') end
  redis.call('DEL', version)
  move_on(group, at, owner)
  return group
end

-- Like `prolong_lease`, and sets the lease's version to `name`.
local function renew_lease(group, lease, name, ttl, at)
  if not group then return {1, 0, prolong_as(owner, name, ttl), 'exclusive'} end
  lease.version = name
  return prolong_lease(group, lease, ttl, at)
end

-- The readers, or the holders of permits, of one name: a group.
--
-- The lock's key has a value that stands for them all, and ends with the longest share. Other clients take it for an exclusive hold.
-- Two more keys in the lock's slot have the shares. They count only while that value stands, and no call names them.
--
-- BASE:shares  for each owner `VERSION SINCE SHARE DETAILS`, `VERSION!...` once it is broken; for `group`: `USED TOTAL COUNT SINCE TILL`
-- BASE:ends    each owner by its end; and below zero, with `<` before it, in the order of entry
--
-- SHARE is `shared` or `TAKEN/TOTAL`. A request has it before its details too. Readers take 1 each, of a TOTAL of 0.
-- A lease is a table of `owner` and `value`, as value.lua reads it. In a group it also has `ends` and `version`.

local READERS_MAX, FIRST_ENTRY = 10000, -1e13
local base = queue and string.sub(queue, 1, -6) or not is_foreign and lock
local shares, order = base and base .. ':shares', base and base .. ':ends'

-- TAKEN and TOTAL; nothing for an exclusive request.
local function share_in(details)
  if string.sub(details, 1, 7) == 'shared ' then return 1, 0 end
  local taken, total = string.match(details, '^(%d+)/(%d+) ')
  return tonumber(taken), tonumber(total)
end

local function details_of(lease)
  return string.match(lease.value, '^.%d+ (.*)$', #lease.owner + 1) or ''
end

local function fits(group, taken, total)
  return total == group.total and not group.is_broken and group.used + taken <= (total > 0 and total or READERS_MAX)
end

local function next_end()
  return tonumber(redis.call('ZRANGE', order, 0, '+inf', 'BYSCORE', 'LIMIT', 0, 1, 'WITHSCORES')[2])
end

-- Without both of its keys a group is like a stranger's hold: nobody enters, and it ends by itself.
local function group_of(held)
  if not (base and is_of(held, GROUP)) then return nil end
  local used, total, count, began, till = string.match(redis.call('HGET', shares, 'group') or '', '^(%d+) (%d+) (%d+) (%d+) (%d+)$')
  local mark, said = string.match(held, '^F+(.?)(%d*)')
  local first_end = used and (said == '' or said == began) and next_end()
  return first_end and {
    used = tonumber(used), total = tonumber(total), count = tonumber(count), began = began, till = tonumber(till),
    first_end = first_end, is_broken = mark == '!'
  } or nil
end

local function broken(value, length)
  return string.sub(value, 1, length) .. '!' .. string.sub(value, length + 2)
end

-- Older clients break the group's value, and with it each share.
local function lease_of(held, group, who)
  if not group then return is_of(held, who) and {owner = who, value = held} or nil end
  local name, rest = string.match(redis.call('HGET', shares, who) or '', '^([^ !]+)(.*)$')
  if not name then return nil end
  local value = group.is_broken and broken(who .. rest, #who) or who .. rest
  return {owner = who, value = value, version = name, ends = tonumber(redis.call('ZSCORE', order, who))}
end

local function save(group, ...)
  local head = string.format('%d %d %.0f %s %.0f', group.used, group.total, group.count, group.began, group.till)
  redis.call('HSET', shares, 'group', head, ...)
end

-- The lock's key comes last, so that the others are never taken for those of a later group. Before Redis 7.2, PEXPIRE deletes a key
-- whose time passes during that command; SET never does so, and 2 ms outlast a tick of the clock. After such a pause all shares have
-- ended. The script stops then, because its next write would make the key anew, without the other shares and without an expiry.
local function expire(group, at)
  local left = whole(math.max(group.till - at, 2))
  for _, key in ipairs({shares, order}) do redis.call('PEXPIRE', key, left) end
  redis.call('SET', lock, redis.call('GET', lock), 'PX', left)
  if redis.call('EXISTS', shares, order) < 2 then error('the server stood still until all shares had ended') end
end

local function put(group, lease, at, ...)
  local is_longest = lease.ends > group.till
  if is_longest then group.till = lease.ends end
  save(group, lease.owner, (lease.version or '-') .. string.sub(lease.value, #lease.owner + 1))
  redis.call('ZADD', order, whole(lease.ends), lease.owner, ...)
  if is_longest then expire(group, at) end
end

-- A share that begins now.
local function new_lease(who, details, at, ttl)
  return {owner = who, value = who .. ' ' .. whole(at) .. ' ' .. details, ends = at + ttl}
end

local function enter(group, lease, at)
  group.used, group.count = group.used + share_in(details_of(lease)), group.count + 1
  put(group, lease, at, whole(FIRST_ENTRY + group.count), '<' .. lease.owner)
end

-- Makes a group of the lease that has the lock's key. Answers nil if no key can be created, as while a slot moves away. The lease
-- then holds the lock alone.
local function open(lease, at)
  if not base or type(redis.pcall('DEL', shares)) ~= 'number' then return nil end
  redis.call('DEL', order)
  local details = details_of(lease)
  local group = {used = 0, total = select(2, share_in(details)), count = 0, began = whole(at), till = 0, first_end = lease.ends}
  enter(group, lease, at)
  local value = string.rep('F', #lease.owner)
  -- A foreign format shows nothing of its holder.
  if string.sub(details, -1) ~= ' ' then value = value .. ' ' .. group.began .. ' [null,null,"shared"]' end
  redis.call('SET', lock, value, 'KEEPTTL')
  return group
end

-- An older client hands the lock's key itself to a waiter, whatever its share.
local function adopt(held, at)
  local who, details = string.match(held or '', '^(%x+)[ !]%d+ ([%w/]+ )')
  if who and share_in(details) then return open({owner = who, value = held, ends = ends()}, at) end
end

-- `settle` must follow.
local function drop(group, lease)
  group.used = group.used - share_in(details_of(lease))
  group.has_shrunk = group.has_shrunk or lease.ends >= group.till
  redis.call('HDEL', shares, lease.owner)
  redis.call('ZREM', order, lease.owner, '<' .. lease.owner)
end

-- Answers the group, or nothing if it is empty: the caller then frees the lock's key.
local function settle(group, at)
  if group.used == 0 then
    redis.call('DEL', shares)
    return nil
  end
  if group.has_shrunk then group.till = tonumber(redis.call('ZRANGE', order, -1, -1, 'WITHSCORES')[2]) end
  save(group)
  if group.has_shrunk then expire(group, at) end
  group.has_shrunk = false
  return group
end

-- The lock's value, and its group if it has one, without the shares that have ended. False: the lock is free.
local function look(at)
  local held = redis.call('GET', lock)
  local group = group_of(held) or adopt(held, at)
  if not group then return held end
  -- A key that outlasts the shares may stand for a group with another prefix.
  if group.till < at then return redis.call('PTTL', lock) > 0 and held end
  if group.first_end < at then
    for _, who in ipairs(redis.call('ZRANGE', order, 0, '(' .. whole(at), 'BYSCORE')) do drop(group, lease_of(held, group, who)) end
    settle(group, at)
  end
  return held, group
end

-- As `prolong` in value.lua, for any lease. Answers as a request does that finds its lease: {1, SINCE, its end, SHARE}.
local function prolong_lease(group, lease, ttl, at)
  if group then
    -- As `need_no_room`, also without the queue.
    redis.call('ZREM', order, '')
    lease.ends = math.max(at + ttl, lease.ends + RISE)
    put(group, lease, at)
  end
  local share = string.match(details_of(lease), '^([%w/]+) ') or 'exclusive'
  return {1, since(lease.value, lease.owner), group and lease.ends or prolong(ttl), share}
end

-- Makes a group of the exclusive lease, with this version.
local function open_for_reader(lease, name, at)
  local value = lease.owner .. ' ' .. whole(since(lease.value, lease.owner)) .. ' shared ' .. details_of(lease)
  return open({owner = lease.owner, value = value, ends = ends(), version = name}, at)
end

-- The first `count` holders: {ms left, value, the server's time} for each. It writes nothing.
local function holders(held, group, at, count)
  if not held then return {} end
  if not group then
    local left, read_at = time_left()
    return {{left, held, read_at}}
  end
  local found, rank = {}, 0
  while #found < count do
    local entry = redis.call('ZRANGE', order, rank, rank, 'WITHSCORES')
    if tonumber(entry[2]) >= 0 then break end
    local lease = lease_of(held, group, string.sub(entry[1], 2))
    if lease.ends >= at then found[#found + 1] = {lease.ends - at, lease.value, at} end
    rank = rank + 1
  end
  return found
end

local MOVING = 'TRYAGAIN the shares of the lock are moving to another node'

-- Whether an owner's share may be on another node of a cluster.
local function is_moving(held, group)
  return hears_nothing and not group and is_of(held, GROUP)
end

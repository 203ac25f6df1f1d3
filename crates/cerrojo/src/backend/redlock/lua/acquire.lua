-- Asks for one node's vote. A refused client learns the holder, and may join the queue.
--
-- A free lock goes to the first client that asks. The nodes' queues can differ, so granting in their order could split the votes
-- forever. Only a reader stands back, behind a writer that waits.
--
-- KEYS and ARGV[1..3] as the scripts of a single server have them; flags: f, since a release here deletes the key and calls.
-- ARGV[4]  the TTL in ms
-- ARGV[5]  the holder's details, empty in a foreign format; a reader has `shared ` before it
-- ARGV[6]  the place in the queue: the same for all rounds of one wait, while each round has an owner of its own
-- ARGV[7]  the channel on which the caller listens, empty when it does not wait
-- ARGV[8]  how long the place is kept, in ms
-- ARGV[9]  as rights.lua says; or `back`: a reader's lease is put back, whoever waits. Behind it, as deadline.lua says
--
-- Answers {1}, or as `prolong_lease` does, if the owner holds it already. Or {0, MS, and the earliest holder as holder.lua has it}; the
-- value is empty if the lock is free, and a writer's to take. Unless MS is 0, the place of a writer before this reader ends then.

local ttl, details, place = tonumber(ARGV[4]), ARGV[5], ARGV[6]
local is_reader, at = share_in(details), now()
local held, group = look(at)

-- A writer that could have the lock is called, and loses its place unless it comes.
local function is_behind_writer()
  local found = ARGV[9] ~= 'back' and find_waiter(at, function(want)
    if want.owner == place then return true end
    if share_in(want.details) then return false end
    if held then return is_there(want, at) end
    return call(want, at)
  end)
  return found and found.owner ~= place
end

local function read(is_queued)
  local lease = new_lease(owner, details, at, ttl)
  if group then enter(group, lease, at) else redis.call('SET', lock, owner, 'PX', ARGV[4]) end
  -- So the queue does not grow with the readers that hold.
  if is_queued then leave(place) end
  -- An older client calls only the first waiter.
  if not group and open(lease, at) and is_queued then call_readers(at) end
  return {1}
end

local own, is_queued = lease_of(held, group, owner), redis.call('ZSCORE', queue, place)
-- A queued waiter is served also when the server's memory is full.
if is_queued then need_no_room() end
if own and not is_broken(own.value, owner) then
  return renew_lease(group, own, own.version or version_of(owner), ttl, at)
end
if is_reader then
  local has_room = not held or group and not own and fits(group, 1, 0)
  if has_room and not is_behind_writer() and (ARGV[9] ~= 'back' or may_put_back(owner)) then return read(is_queued) end
elseif not held then
  local value = owner
  if details ~= '' then value = owner .. ' ' .. whole(at) .. ' ' .. details end
  redis.call('SET', lock, value, 'PX', ARGV[4])
  return {1}
end
local again = 0
if ARGV[7] ~= '' then
  join(place, at)
  local writer = is_reader and find_waiter(at, function(want) return want.owner == place or not share_in(want.details) end)
  if writer and writer.owner ~= place then again = writer.lease_end - at + 1 end
  keep_until({owner = place, wake = at + ARGV[8], ttl = ttl, asked = '0', channel = ARGV[7], details = details}, at, tonumber(ARGV[8]))
end
return {0, again, unpack(holders(held, group, at, 1)[1] or {provisional, '', at})}

-- Takes back one node's vote.
--
-- ARGV[4]: the place to be left, empty to keep it. ARGV[5]: `call` the first waiter, or `hush`: the caller itself tries again.
-- ARGV[6]: the version of the lease that is meant, empty for any. Answers 1, or 0: the owner did not hold the lock here. Or the
-- version, if that is another one: it was renewed since, and stands.

local at = now()
local has_left = ARGV[4] ~= '' and leave(ARGV[4])
local held, group = look(at)
local own = lease_of(held, group, owner)
if own and ARGV[6] ~= '' then
  local name = own.version or version_of(owner)
  if name ~= ARGV[6] then return name end
end
if ARGV[4] == '' and ARGV[5] == 'call' and not (own and group) then has_left = leave_as(owner) end
local was_full = group and not fits(group, 1, 0)
if own and group then
  drop(group, own)
  group = settle(group, at)
end
if own and not group then delete() end

local is_free = not held or own and not group
if ARGV[5] ~= 'call' then
  -- A writer may have taken the votes of readers' failed rounds for a hold, and sleep.
  local want = is_free and own and own.version and first(at)
  if want and not share_in(want.details) then call(want, at) end
elseif is_free then
  call_next(nil, at)
elseif group and (has_left or was_full) then
  call_next(group, at)
elseif group then
  watch(group, at)
end
return own and 1 or 0

-- Resets the tokens of the fence KEYS[1]. With a store id in ARGV[1], the fence adopts that store and keeps its lock name;
-- nothing changes if it already has that store. Without ARGV[1], it keeps its store and forgets the lock name.
local state = redis.pcall('GET', KEYS[1])
if type(state) == 'table' and not string.find(state.err, 'WRONGTYPE', 1, true) then
  return state
end
local known, name = nil, ''
if state then
  known, name = string.match(tostring(state), '^1 (%x+) %d+ %d+;([^%c]*)$')
  if not known or #known ~= 32 or not (name == '' or string.find(name, '.;$')) then
    return redis.error_reply('FENCEDAMAGED 1 the fence is damaged')
  end
end
if ARGV[1] and ARGV[1] ~= known then
  redis.call('SET', KEYS[1], '1 ' .. ARGV[1] .. ' 0 0;' .. name)
elseif known and not ARGV[1] then
  redis.call('SET', KEYS[1], '1 ' .. known .. ' 0 0;')
end

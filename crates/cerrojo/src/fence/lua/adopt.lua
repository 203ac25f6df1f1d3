-- Lets the fence KEYS[1] count the tokens of the store ARGV[1], from the first. It never lowers the fence of that store.
local head = '1 ' .. ARGV[1] .. ' '
local state = redis.call('GET', KEYS[1])
if state and not string.find(state, '^1 %x+ %d+ %d+;$') then
  return redis.error_reply('FENCEDAMAGED 1 the fence is damaged')
elseif not state or string.sub(state, 1, #head) ~= head then
  redis.call('SET', KEYS[1], head .. '0 0;')
end

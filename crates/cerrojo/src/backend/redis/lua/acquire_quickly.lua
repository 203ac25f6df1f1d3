-- The fast path: a free lock without waiters. It runs before any function is defined. Answers only the start of the grant,
-- because a number costs less than a list.
if not KEYS[2] or redis.call('EXISTS', KEYS[2]) == 0 then
  local at, value, till = arrived, ARGV[1], tostring(arrived + ARGV[4])
  if ARGV[5] ~= '' then value = value .. ' ' .. at .. ' ' .. ARGV[5] end
  local set = redis.pcall('SET', KEYS[1], value, 'NX', 'PXAT', till)
  if set and set.ok then return at + 0 end
  -- A full server refuses this even if the lock was just handed to the caller. The rest of the script finds that grant. For all others the
  -- same call raises the error.
  if set and string.sub(redis.call('GET', KEYS[1]) or '', 1, #ARGV[1]) ~= ARGV[1] then
    redis.call('SET', KEYS[1], value, 'NX', 'PXAT', till)
  end
end

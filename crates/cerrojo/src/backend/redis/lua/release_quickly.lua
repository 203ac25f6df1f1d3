-- The fast path: a lock without waiters. It runs before the functions for the queue are defined.
if not KEYS[2] or redis.call('EXISTS', KEYS[2]) == 0 then
  local held, seen, later = redis.call('GET', KEYS[1]), ARGV[4], 0
  if held and string.sub(held, 1, #ARGV[1]) == ARGV[1] then
    if seen then
      -- In this order, a pause between the two only makes the end look later, so a renewed lease stays.
      local left = redis.call('PTTL', KEYS[1])
      local time = redis.call('TIME')
      later = time[1] * 1000 + time[2] / 1000 + left - seen
    end
    if later > -5 and later < 5 then
      redis.call('DEL', KEYS[1])
      return 1
    end
  end
end

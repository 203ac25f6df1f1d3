-- Gives the turn KEYS[1] to the request ARGV[1], if it is free. Returns who has it.
redis.call('SET', KEYS[1], ARGV[1], 'NX')
return redis.call('GET', KEYS[1])

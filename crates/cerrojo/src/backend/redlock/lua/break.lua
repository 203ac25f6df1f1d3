-- Runs before the break of a single server, and has its arguments.

need_no_room()
for i = 6, #ARGV, 2 do redis.call('SET', broken_key(string.sub(ARGV[i], 1, tonumber(ARGV[4]))), '', 'PX', BARRED_MS) end


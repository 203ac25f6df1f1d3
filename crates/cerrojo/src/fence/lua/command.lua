-- One command at one key. ARGV: the command's name, and its arguments after the key.
return redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))

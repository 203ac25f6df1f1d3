-- Refuses a user that could not renew or release the lock. Runs if the last argument is `?`. Redis 6.2 cannot check this.
if ARGV[#ARGV] == '?' and redis.acl_check_cmd then
  -- Redis 8.8 refuses to check a command that lacks an argument.
  for _, words in ipairs({{'GET', KEYS[1]}, {'PTTL', KEYS[1]}, {'PEXPIRE', KEYS[1], '1'}, {'DEL', KEYS[1]}}) do
    if not redis.acl_check_cmd(unpack(words)) then
      return redis.error_reply('NOPERM this user has no right to ' .. words[1] .. ' on the key of the lock')
    end
  end
end


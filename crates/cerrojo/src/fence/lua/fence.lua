-- Fences for keys in Redis. Put this text before a script: the script then runs only if the fence of each of its keys admits the
-- token.
--
-- KEYS  the script's keys, and then their fences in the same order
-- ARGV  the script's arguments, and then the token, the store id, and `write` or `read`
--
-- The script sees only its own KEYS and ARGV. `read` is for the holder of a shared lock; an exclusive holder always says `write`.
-- `write NAME` and `read NAME` present the lock's name too. The first writer that does so binds the fence to that name.
-- The fence of KEY is `cerrojo-fence:{KEY}`, or `cerrojo-fence:tagged:KEY` if KEY has a hash tag. So both are in one slot.
--
-- A refusal changes nothing. It is one of these errors, where N counts the keys from 1:
--   FENCESTALE N HIGHEST     a greater token was admitted
--   FENCESTORE N STORE       the fence counts the tokens of another store
--   FENCELOCK N NAME;        the fence is bound to a lock name, and this call has another or none
--   FENCEDAMAGED N           the fence holds something else than `1 STORE HIGHEST WRITTEN;`, perhaps with `NAME;` after it
--   FENCEUSAGE               the call is wrong
do
  local count, last = #KEYS / 2, #ARGV
  local token, store, access, name = ARGV[last - 2], ARGV[last - 1], ARGV[last], ''
  if access and access ~= 'write' and access ~= 'read' then
    access, name = string.match(access .. ';', '^(%l+) ([^%c]+;)$')
  end
  -- Tokens stay text, because Lua's numbers are exact only up to 2^53.
  local function is_below(a, b)
    return #a < #b or (#a == #b and a < b)
  end
  if count < 1 or count % 1 ~= 0 or not token or (access ~= 'write' and access ~= 'read') then
    return redis.error_reply('FENCEUSAGE give a fence for each key, and end with token, store id, and write or read')
  elseif not string.find(token, '^[1-9]%d*$') or is_below('9223372036854775807', token) then
    return redis.error_reply('FENCEUSAGE a token is a number from 1 to 9223372036854775807')
  elseif #store ~= 32 or not string.find(store, '^[0-9a-f]+$') then
    return redis.error_reply('FENCEUSAGE a store id is 32 hexadecimal digits in lower case')
  elseif #name > 513 then
    return redis.error_reply('FENCEUSAGE a lock name has at most 512 bytes')
  end

  local head = '1 ' .. store .. ' '
  local as_writer = head .. token .. ' ' .. token .. ';' .. name
  local raised
  for n = 1, count do
    local key, fence = KEYS[n], KEYS[count + n]
    local tag = string.find(key, '{', 1, true) and string.match(key, '^[^{]*{[^}]+}')
    if fence ~= (tag and 'cerrojo-fence:tagged:' .. key or 'cerrojo-fence:{' .. key .. '}') then
      return redis.error_reply('FENCEUSAGE key ' .. count + n .. ' is not the fence of key ' .. n .. '; use a client without a key prefix')
    end
    -- Most calls come from the holder that the fence has seen last, and end here.
    local state = redis.pcall('GET', fence)
    if state ~= as_writer then
      local known, highest, written, bound = store, '0', '0', ''
      if type(state) == 'table' and not string.find(state.err, 'WRONGTYPE', 1, true) then
        return state
      elseif state then
        known, highest, written, bound = string.match(tostring(state), '^1 (%x+) (%d+) (%d+);([^%c]*)$')
      end
      local least = access == 'write' and highest or written
      if not known or #known ~= 32 or not (bound == '' or string.find(bound, '.;$')) then
        return redis.error_reply('FENCEDAMAGED ' .. n .. ' the fence is damaged')
      elseif bound ~= '' and bound ~= name then
        return redis.error_reply('FENCELOCK ' .. n .. ' ' .. bound .. ' is the lock whose tokens the fence counts')
      elseif known ~= store then
        return redis.error_reply('FENCESTORE ' .. n .. ' ' .. known .. ' is the store whose tokens the fence counts')
      elseif is_below(token, least) then
        return redis.error_reply('FENCESTALE ' .. n .. ' ' .. least .. ' has been admitted already')
      elseif access == 'write' or is_below(highest, token) then
        raised = raised or {}
        raised[fence] = access == 'write' and as_writer or head .. token .. ' ' .. written .. ';' .. bound
      end
    end
  end

  -- Raise the fences before the script runs, because Redis keeps the writes of a script that fails.
  if raised then
    for fence, state in pairs(raised) do
      redis.call('SET', fence, state)
    end
  end
  for n = count * 2, count + 1, -1 do
    KEYS[n] = nil
  end
  ARGV[last], ARGV[last - 1], ARGV[last - 2] = nil, nil, nil
end

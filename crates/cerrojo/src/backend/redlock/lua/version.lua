-- Each renewal gives the lease a new version, which tells a current request from a late one.
--
-- The name of the latest renewal stands in a key of its own as `OWNER VERSION`, for as long as the lease; without one it is -.
-- A grant writes none, since a vote is a plain SET.

local version = KEYS[2] .. ':version'

local function version_of(who)
  local value = redis.call('GET', version)
  return is_of(value, who) and string.sub(value, #who + 2) or '-'
end

-- The lease of `who` never ends earlier than was promised before. Answers when it ends.
local function prolong_as(who, name, ttl)
  local till = prolong(tonumber(ttl))
  redis.call('SET', version, who .. ' ' .. name, 'PX', math.max(redis.call('PTTL', KEYS[1]), 1))
  return till
end

-- Whether a release that names this version still means the lease. Empty: whatever it is.
local function is_meant(who, name)
  return name == '' or version_of(who) == name
end

local function delete()
  redis.call('DEL', KEYS[1], version)
end

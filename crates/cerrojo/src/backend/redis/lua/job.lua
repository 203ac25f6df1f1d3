-- The record of a job.
--
-- KEYS[1]  a hash. `record` is the text, and `version` names the write that has made it. Redlock adds `promised`.
-- KEYS[2]  the job's lock, for a script that checks the holder

local job = KEYS[1]

local function field(name)
  return redis.call('HGET', job, name) or ''
end

-- Never shortens the key's time. On Redlock, a node that has missed a write must not keep the old record longer than the others keep the new one.
local function keep(ms)
  if redis.call('PTTL', job) < tonumber(ms) then redis.call('PEXPIRE', job, ms) end
end

-- An empty owner needs no lock.
local function holds(owner)
  return owner == '' or is_of(redis.call('GET', KEYS[2]), owner)
end

-- The two steps that write the record of a job: see jobs.rs. Versions are decimal digits, all of one length.
--
-- ARGV: `promise`; the new version; the version that was read; the owner that must hold the lock.
-- ARGV: `write`; the new version; the new record; the ms to keep it.
-- Answers 1; 0: another client was first; -1: the owner does not hold the lock here.

local DAY = 86400000
local version = ARGV[2]

if field('promised') > version then return 0 end
if ARGV[1] == 'promise' then
  if field('version') > ARGV[3] then return 0 end
  if not holds(ARGV[4]) then return -1 end
  redis.call('HSET', job, 'promised', version)
else
  redis.call('HSET', job, 'promised', version, 'version', version, 'record', ARGV[3])
  keep(ARGV[4])
end
keep(DAY)
return 1

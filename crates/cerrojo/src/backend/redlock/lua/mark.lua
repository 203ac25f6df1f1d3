-- The mark in a node's data. It says since when the node has kept them without a gap: what it granted before that it may have
-- forgotten. A gap counts for as long as the longest grace of all clients.
--
-- KEYS[1]  the mark: `LIFE FORMER SINCE SEEN SYNCS made:MADE GRACE:ENDS GRACE:ENDS ...`
-- ARGV[1]  LIFE, the server's run id
-- ARGV[2]  FORMER, what history it had before it was promoted, or -
-- ARGV[3]  SYNCS, 1 when all that it acknowledges is on its disk at once
-- ARGV[4]  for how long it has kept everything if the mark does not tell, in ms
-- ARGV[5]  the latest SEEN that the caller has heard from this node
-- ARGV[6]  and so on: a grace, and for how long it counts, both in ms
--
-- SINCE, SEEN (the last look), MADE (the first one) and ENDS are in ms of the server's clock.
-- Answers {for how long it has kept everything, SEEN, for how long there has been a mark, a grace, for how long it counts, ...}, in ms.

-- A restarted node has its latest state if it synced and its last look is not older than this: an older state has an older mark.
local FRESH = 60 * 1000
-- The mark's expiry. It must outlast any idle client, which would take a missing mark for a data loss.
local KEPT = 400 * 24 * 3600 * 1000

local function whole(number)
  return string.format('%.0f', number)
end

local time = redis.call('TIME')
local at = time[1] * 1000 + math.floor(time[2] / 1000)
local mark = redis.call('GET', KEYS[1]) or ''
local life, former, since, seen, syncs, graces = string.match(mark, '^(%S+) (%S+) (%d+) (%d+) (%d)(.*)$')

local function has_latest_state()
  local age = at - seen
  return syncs == '1' and ARGV[3] == '1' and 0 <= age and age <= FRESH and tonumber(seen) >= tonumber(ARGV[5])
end

-- Older clients do not write MADE. The mark then counts as being as old as the data.
local made = math.min(string.match(graces or '', 'made:(%d+)') or since or at, at)

-- A promotion may have brought another server's state. A server that only forgets its former history was not promoted again.
local is_whole = life and (ARGV[2] == former or ARGV[2] == '-') and (ARGV[1] == life or has_latest_state())
if not is_whole then since = at - ARGV[4] end
since = math.min(since, at)

local ends = {}
for grace, till in string.gmatch(graces or '', '(%d+):(%d+)') do
  ends[grace] = math.min(till, at + grace + FRESH)
end
for i = 6, #ARGV, 2 do
  ends[ARGV[i]] = math.max(ends[ARGV[i]] or 0, at + ARGV[i + 1])
end

local answer = {at - since, at, at - made}
local words = {ARGV[1], ARGV[2], whole(since), whole(at), ARGV[3], 'made:' .. whole(made)}
for grace, till in pairs(ends) do
  if till > at then
    table.insert(words, grace .. ':' .. whole(till))
    table.insert(answer, tonumber(grace))
    table.insert(answer, till - at)
  end
end
-- A server whose memory is full refuses what may take room, unless something else was written before.
redis.call('PEXPIRE', KEYS[1], whole(KEPT))
redis.call('SET', KEYS[1], table.concat(words, ' '), 'PX', whole(KEPT))
return answer

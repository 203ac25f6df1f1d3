-- Takes a waiter out of the queue, and tells it so.
--
-- ARGV[1]: empty. ARGV[4]: the waiter, as it is shown. Answers 1, or 0: there is none.

if not queue then return redis.error_reply('TRYAGAIN the queue is moving to another node') end
local at = now()
local want = find_waiter(at, function(want) return shown(want.owner) == ARGV[4] end)
if not want then return 0 end
leave(want.owner)
tell(want, 'removed', 0)
local held, group = look(at)
after_leave(held, group, at)
return 1

-- Answers the record's fields, the ms for which it is kept, and the time.

return {field('record'), field('version'), field('promised'), math.max(redis.call('PTTL', job), 0), now()}

-- Removes a body that has an end, which those of writes in the log have not. KEYS[1] is the body.
return redis.call('TTL', KEYS[1]) >= 0 and redis.call('UNLINK', KEYS[1]) or 0

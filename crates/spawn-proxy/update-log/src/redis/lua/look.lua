-- The state of the log. A replica's may be behind, although it moves.
if not string.find(call('INFO', 'replication'), 'role:master', 1, true) then
  return redis.error_reply('READONLY the server is a replica')
end
return { run, call('HMGET', meta, 'format', 'id', 'run', 'term', 'position', 'lease', 'heir', 'view') }

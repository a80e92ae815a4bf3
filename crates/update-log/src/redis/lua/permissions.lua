-- Tries each command that the log needs. Returns the first that the user may not use, and Redis's reason.
local key = prefix .. 'probe'
for _, command in ipairs({
  { 'HDEL', key, 'a' }, { 'EXISTS', key }, { 'HSET', key, 'a', 1 }, { 'HINCRBY', key, 'a', 1 }, { 'HGET', key, 'a' },
  { 'HMGET', key, 'a' }, { 'HGETALL', key }, { 'UNLINK', key }, { 'SETRANGE', key, 0, 'a' }, { 'STRLEN', key },
  { 'GETRANGE', key, 0, 0 }, { 'UNLINK', key }, { 'PUBLISH', prefix .. 'news', '' },
}) do
  local reply = redis.pcall(unpack(command))
  local reason = type(reply) == 'table' and reply.err
  if reason and (string.find(reason, 'NOPERM') or string.find(reason, 'user executing the script')) then
    redis.pcall('UNLINK', key)
    return { command[1], reason }
  end
end
return false

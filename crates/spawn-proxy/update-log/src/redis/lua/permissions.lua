-- Tries each command that the log needs. Returns the first that the user may not use, and Redis's reason.
local key = prefix .. 'probe'
for _, command in ipairs({
  { 'HDEL', key, 'a' }, { 'EXISTS', key }, { 'HSET', key, 'a', 1 }, { 'HINCRBY', key, 'a', 1 }, { 'HGET', key, 'a' },
  { 'HMGET', key, 'a' }, { 'HGETALL', key }, { 'UNLINK', key }, { 'SETRANGE', key, 0, 'a' }, { 'STRLEN', key },
  { 'GETRANGE', key, 0, 0 }, { 'UNLINK', key }, { 'PUBLISH', prefix .. 'news', '' },
}) do
  local reply = redis.pcall(unpack(command))
  local reason = type(reply) == 'table' and reply.err
  -- Each version of Redis has its own words for it.
  local function says(words) return reason and string.find(reason, words) end
  if says('NOPERM') or says('user executing the script') or says('ACL failure') then
    redis.pcall('UNLINK', key)
    return { command[1], reason }
  end
end
return false

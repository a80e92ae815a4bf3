-- One step of the conversion of format 1. ARGV: the step, the converter's process and attempt, how long its lock
-- lasts in ms, then the step's own. Returns what happened, and a number.
local step, process, attempt, lock_ms = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4])
local clock = call('TIME')
local now = clock[1] * 1000 + math.floor(clock[2] / 1000)
local format, files = call('HGET', meta, 'format'), prefix .. 'files'
local function int(value) return string.format('%.0f', value) end

if step == 'lock' then
  if format == '1' then
    local newest = call('ZREVRANGE', prefix .. 'sessions', 0, 0, 'WITHSCORES')[2]
    local left = newest and tonumber(newest) + tonumber(ARGV[5]) - now or 0
    if left > 0 then return { 'alive', left } end
    if ARGV[6] ~= '1' then return { 'memory', 0 } end
  elseif format ~= 'converting' then
    return { 'done', 0 }
  else
    -- More time than a lock lasts is left only if the clock was set back.
    local left = number('locked_at') + number('lock_ms') - now
    if call('HGET', meta, 'process') ~= process and left > 0 and left <= number('lock_ms') then return { 'busy', 0 } end
  end
  go_on_without_memory()
  -- Scripts of format 1 test either the format or the run id. Without `epoch` they would begin an empty log.
  call('HSET', meta, 'format', 'converting', 'run', '', 'process', process, 'attempt', attempt, 'locked_at', int(now), 'lock_ms', lock_ms)
  if call('HEXISTS', meta, 'term') == 1 then return { 'switched', 0 } end
  call('UNLINK', files)
  return { 'ok', now }
end

if format ~= 'converting' or call('HGET', meta, 'attempt') ~= attempt then return { 'busy', 0 } end
-- Only the copy can be refused for lack of memory.
if step ~= 'store' then go_on_without_memory() end
if step == 'renew' then
  call('HSET', meta, 'locked_at', int(now))
elseif step == 'store' then -- the file's name, its key, its content
  call('SET', prefix .. ARGV[6], ARGV[7])
  call('HSET', files, ARGV[5], ARGV[6])
elseif step == 'link' then -- pairs of a file's name and its key
  for at = 5, #ARGV, 2 do
    call('PERSIST', prefix .. ARGV[at + 1])
    call('HSET', files, ARGV[at], ARGV[at + 1])
  end
elseif step == 'switch' then -- the number of files, the term
  if call('HLEN', files) ~= tonumber(ARGV[5]) then return { 'busy', 0 } end
  call('HSET', meta, 'term', ARGV[6])
elseif step == 'delete' then -- keys
  for at = 5, #ARGV do call('UNLINK', prefix .. ARGV[at]) end
elseif step == 'finish' then
  local id, epoch, term = unpack(call('HMGET', meta, 'id', 'epoch', 'term'))
  call('DEL', meta)
  call('HSET', meta, 'format', 2, 'id', id, 'epoch', epoch, 'term', term, 'position', 1, 'lease', 0, 'run', '')
end
return { 'ok', now }

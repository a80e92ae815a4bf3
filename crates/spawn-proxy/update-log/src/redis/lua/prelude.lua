-- What all scripts stand on. KEYS[1] is the log's `meta`; every other key begins as it does.
local call, meta = redis.call, KEYS[1]
local prefix = string.sub(meta, 1, -5)
local run = string.match(call('INFO', 'server'), 'run_id:(%x+)')

local function number(field) return tonumber(call('HGET', meta, field) or '0') end

-- A full Redis refuses a script whose first write may take memory, and none that has begun to write.
local function go_on_without_memory() call('HDEL', meta, '') end

-- What all scripts of the log stand on. KEYS[1] is the log's `meta`; every other key begins as it does, so that all are in
-- one slot of a cluster. docs/design/shared-log.md says what each key holds.
local P = string.sub(KEYS[1], 1, -5)
local CHUNK = 1024
local PENDING, DELIVERED, DEAD, DISCARDED, REJECTED, TRYING = 0, 1, 2, 3, 4, 16
local floor, max, min = math.floor, math.max, math.min
local call = redis.call

-- How long processes that knew the log before its server was replaced have for reporting what they knew of it.
local GATHER_MS = 1500

local clock = call('TIME')
local now_ms = clock[1] * 1000 + floor(clock[2] / 1000)
-- Read here and not once at each dial: what stands behind an address can change under a connection.
local run = string.match(call('INFO', 'server'), 'run_id:(%x+)')

-- Whole numbers up to 2^53; tostring would round them.
local function int(number)
  return string.format('%.0f', number)
end

local function pairs_of(flat)
  local map = {}
  for i = 1, #flat, 2 do map[flat[i]] = flat[i + 1] end
  return map
end

-- Hashes of numbers, read once and written back once.
local function load(key)
  return { key = key, fields = pairs_of(call('HGETALL', key)), dirty = {} }
end
local function get(hash, field)
  return tonumber(hash.fields[field]) or 0
end
local function put(hash, field, value)
  hash.fields[field] = value
  hash.dirty[field] = true
end
local function add(hash, field, value)
  put(hash, field, get(hash, field) + value)
end
local function store(hash)
  local flat = {}
  for field in pairs(hash.dirty) do
    local value = hash.fields[field]
    flat[#flat + 1] = field
    flat[#flat + 1] = type(value) == 'number' and int(value) or value
  end
  if #flat > 0 then call('HSET', hash.key, unpack(flat)) end
  hash.dirty = {}
end

local meta = load(KEYS[1])

-- A Redis without memory refuses a script whose first write may take some, and none that has begun to write. Appends are to be
-- refused; all else has to go on, or nothing would ever be freed.
local function go_on_without_memory()
  call('HDEL', KEYS[1], '')
end

-- Slots: a number for each subscription of a node, never used again.
local slots = {}
local function slot_of(number)
  local known = slots[number]
  if not known then
    known = load(P .. 'slot:' .. number)
    known.number = number
    slots[number] = known
  end
  return known
end
-- The subscribed nodes, read once. Call resubscribed() after changing them.
local subscribed
local function resubscribed()
  subscribed = nil
end
local function live()
  if not subscribed then
    subscribed = {}
    for _, number in ipairs(call('HVALS', P .. 'names')) do subscribed[#subscribed + 1] = slot_of(number) end
  end
  return subscribed
end
local function ended()
  local all = {}
  for _, number in ipairs(call('SMEMBERS', P .. 'ended')) do all[#all + 1] = slot_of(number) end
  return all
end
local function store_all()
  store(meta)
  for _, slot in pairs(slots) do store(slot) end
end

-- Entries: what a write is, 23 bytes each.
local function entry_key(seq)
  return P .. 'e:' .. int(floor(seq / CHUNK))
end
local function entry(seq)
  local at = (seq % CHUNK) * 23
  local bytes = call('GETRANGE', entry_key(seq), at, at + 22)
  if #bytes < 23 then return nil end
  local size, needed, flags, received, at_ms = struct.unpack('>I8I2BI6I6', bytes)
  return { size = size, needed = needed, flags = flags, received = received, at_ms = at_ms }
end
local function packed_entry(e)
  return struct.pack('>I8I2BI6I6', e.size, e.needed, e.flags, e.received, e.at_ms)
end
local function set_entry(seq, e)
  call('SETRANGE', entry_key(seq), (seq % CHUNK) * 23, packed_entry(e))
end
-- REFUSED: it was rejected, or its key makes another write. No node is to get it any more.
local DELETE, KEYED, SPOOLED, REFUSED = 1, 2, 4, 8
local function has(flags, flag)
  return floor(flags / flag) % 2 == 1
end

-- Cells: what a node has done with a write, 21 bytes each.
local NO_DIGEST = string.rep('\0', 8)
local function cell_key(slot, seq)
  return P .. 'c:' .. slot.number .. ':' .. int(floor(seq / CHUNK))
end
local function cell(slot, seq)
  local at = (seq % CHUNK) * 21
  local bytes = call('GETRANGE', cell_key(slot, seq), at, at + 20)
  if #bytes < 21 then
    return { state = PENDING, attempts = 0, failures = 0, first = 0, status = 0, digest = NO_DIGEST }
  end
  local state, attempts, failures, first, status, digest = struct.unpack('>BI4I4I2I2c8', bytes)
  return { state = state, attempts = attempts, failures = failures, first = first, status = status, digest = digest }
end
local function packed_cell(c)
  return struct.pack('>BI4I4I2I2c8', c.state, c.attempts, c.failures, c.first, c.status, c.digest)
end
local function set_cell(slot, seq, c)
  call('SETRANGE', cell_key(slot, seq), (seq % CHUNK) * 21, packed_cell(c))
end
-- Stores the same `bytes` for each write from `from` on and before `to`, a whole string at a time.
local function fill(key_of, bytes, from, to)
  while from < to do
    local count = min(to - from, CHUNK - from % CHUNK)
    call('SETRANGE', key_of(from), (from % CHUNK) * #bytes, string.rep(bytes, count))
    from = from + count
  end
end
local function is_open(state)
  return state == PENDING or state == TRYING
end
-- Where a slot's writes end, once it has ended or was suspended.
local function till_of(slot)
  return tonumber(slot.fields['until'] or '') or tonumber(slot.fields.parked or '')
end
-- The first write that a slot does not get for now, because its data is being copied for the slot that has it as `source`.
local function held_from(slot)
  for _, other in ipairs(live()) do
    if other.fields.source == slot.number then return get(other, 'since') end
  end
end
-- Whether a write is one of those that the slot got.
local function is_for(slot, seq)
  local till = till_of(slot)
  return seq >= get(slot, 'since') and seq < get(meta, 'next') and (not till or seq < till)
end

-- Notifications for the other processes, a line each.
local lines = {}
local function notify(...)
  lines[#lines + 1] = table.concat({ ... }, ' ')
end
local function publish(instance)
  if #lines > 0 then
    call('PUBLISH', P .. 'news', table.concat({ instance, int(get(meta, 'next')), table.concat(lines, '\n') }, '\n'))
  end
end

-- Dead letters: each under SLOT:SEQ, with what is known of it; all fields are strings.
local NAME, ATTEMPTS, STATUS, ERROR, SINCE, BODY, OVERTAKEN, SIZE, RECEIVED, DELETES = 1, 2, 3, 4, 5, 6, 7, 8, 9, 10
local function letter_of(field)
  local packed = call('HGET', P .. 'dead', field)
  return packed and cmsgpack.unpack(packed)
end
local function set_letter(field, letter)
  call('HSET', P .. 'dead', field, cmsgpack.pack(letter))
end
-- A node's dead letter; it may have died under an earlier subscription of that name.
local function letter_field(slot, seq)
  local own = slot.number .. ':' .. int(seq)
  if call('HEXISTS', P .. 'dead', own) == 1 then return own end
  for _, field in ipairs(call('HKEYS', P .. 'dead')) do
    local number, at = string.match(field, '^(%d+):(%d+)$')
    if at == int(seq) and (slot_of(number).fields.name or letter_of(field)[NAME]) == slot.fields.name then return field end
  end
end
-- Each dead letter that comes or goes raises the version of their list, so that a process with a copy notices a missed
-- notification.
local function notify_letter(...)
  add(meta, 'letters', 1)
  local words = { ... }
  words[#words + 1] = int(get(meta, 'letters'))
  notify(unpack(words))
end
-- Without a name there is no notification: processes read the list again.
local function drop_letter(field, letter, name)
  call('HDEL', P .. 'dead', field)
  call('DEL', P .. 'd:' .. field)
  local body, seq = letter[BODY], string.match(field, ':(%d+)$')
  if body ~= '' and call('HINCRBY', P .. 'bodies', body, -1) <= 0 then
    call('HDEL', P .. 'bodies', body)
    -- The log itself may still hold the write.
    if #call('XRANGE', P .. 'updates', seq .. '-0', seq .. '-0') == 0 then call('UNLINK', P .. 'b:' .. body) end
  end
  if name then notify_letter('g', seq, name) else add(meta, 'letters', 1) end
end

-- Dead letters that are tried again: t:SLOT has SEQ: the letter's field, attempts, failures, status, size, received, deletes.
local function retried_key(slot)
  return P .. 't:' .. slot.number
end
local function retried(slot, seq)
  local packed = get(slot, 'retried') > 0 and call('HGET', retried_key(slot), int(seq))
  return packed and cmsgpack.unpack(packed)
end
local function all_retried(slot)
  return get(slot, 'retried') > 0 and pairs_of(call('HGETALL', retried_key(slot))) or {}
end
local function set_retried(slot, seq, again)
  call('HSET', retried_key(slot), int(seq), cmsgpack.pack(again))
end
local function count_retried(slot, again, by)
  add(slot, 'retried', by)
  add(slot, 'retried_bytes', by * again[5])
  add(slot, 'retried_deletes', by * again[7])
end
local function drop_retried(slot, seq, again)
  call('HDEL', retried_key(slot), int(seq))
  count_retried(slot, again, -1)
end
-- They are dead letters again.
local function give_back(slot)
  if get(slot, 'retried') == 0 then return end
  call('DEL', retried_key(slot))
  for _, field in ipairs({ 'retried', 'retried_bytes', 'retried_deletes' }) do put(slot, field, 0) end
end

-- Attempts that may have been made by processes that died before reporting them: one for each mark above the write.
local function bumps(slot, seq)
  local count = 0
  for mark in string.gmatch(slot.fields.bumps or '', '%d+') do
    if tonumber(mark) > seq then count = count + 1 end
  end
  return count
end
local function bump(slot)
  local kept, low = {}, get(slot, 'low')
  for mark in string.gmatch(slot.fields.bumps or '', '%d+') do
    if tonumber(mark) > low then kept[#kept + 1] = mark end
  end
  if get(meta, 'next') > low then kept[#kept + 1] = int(get(meta, 'next')) end
  put(slot, 'bumps', table.concat(kept, ','))
  for seq, packed in pairs(all_retried(slot)) do
    local again = cmsgpack.unpack(packed)
    again[2] = again[2] + 1
    set_retried(slot, tonumber(seq), again)
  end
end

local function scope_key(scope)
  return P .. 'k:' .. scope
end
local function forget_key(scope)
  call('DEL', scope_key(scope))
  call('ZREM', P .. 'keys', scope)
end
local function purge_keys()
  local old = call('ZRANGEBYSCORE', P .. 'keys', '-inf', '(' .. int(now_ms), 'LIMIT', 0, 200)
  for _, scope in ipairs(old) do forget_key(scope) end
  return #old
end

-- Whether a node has answered every attempt in a way that says the write was not carried out. The same rule as
-- `Progress::is_refused`.
local NOT_DONE = { [401] = true, [407] = true, [408] = true, [421] = true, [425] = true, [429] = true }
local function is_refused(c)
  local refused = c.state == REJECTED or (c.state == DELIVERED and (c.status >= 500 or NOT_DONE[c.status]))
  return refused and (c.attempts == 0 or c.first ~= 0)
end
local function all_refused(nodes, seq)
  for _, slot in ipairs(nodes) do
    if is_for(slot, seq) and not is_refused(cell(slot, seq)) then return false end
  end
  return true
end

-- A write is finished on every node: its space is free, its key is remembered from now on by time alone, and not at all when no
-- node carried it out. A client that waits for the answer then finds it for a minute.
local function completed(seq, e)
  e.at_ms = now_ms
  add(meta, 'pending_bytes', -e.size)
  local scope = has(e.flags, KEYED) and call('HGET', P .. 'scopes', int(seq))
  if not scope then return end
  call('HDEL', P .. 'scopes', int(seq))
  local key = scope_key(scope)
  if all_refused(live(), seq) and all_refused(ended(), seq) and call('EXISTS', key) == 1 then
    call('ZREM', P .. 'keys', scope)
    call('RENAME', key, P .. 'w:' .. int(seq))
    call('PEXPIRE', P .. 'w:' .. int(seq), 60000)
    -- Sent again by a sync, it would be carried out beside the one that the key makes.
    e.flags = e.flags + REFUSED
    return
  end
  local at = tonumber(call('HGET', key, 'at') or '0')
  call('ZADD', P .. 'keys', int(at + get(meta, 'remember_ms')), scope)
end

-- The slot's cursor passes what is finished.
local function advance(slot, seq)
  if seq ~= get(slot, 'low') then return end
  local last = till_of(slot) or get(meta, 'next')
  -- Mostly the next one is open. Behind one that was open for long there may be very many: each piece is larger than the last.
  local low, cells, at, count = seq + 1, '', 1, 1
  while low < last do
    if at > #cells then
      local from = (low % CHUNK) * 21
      cells, at = call('GETRANGE', cell_key(slot, low), from, from + count * 21 - 1), 1
      count = min(count * 8, CHUNK)
    end
    if #cells == 0 or is_open(string.byte(cells, at)) then break end
    low, at = low + 1, at + 21
  end
  put(slot, 'low', low)
end

-- Records how a write ended on a node. `c` is its cell with everything set but what was pending before.
local function finish(slot, seq, c, was_open)
  set_cell(slot, seq, c)
  if not was_open then return end
  local e = entry(seq)
  if e then
    add(slot, 'pending', -1)
    add(slot, 'bytes', -e.size)
    if has(e.flags, DELETE) then add(slot, 'deletes', -1) end
    e.needed = e.needed - 1
    if e.needed == 0 then completed(seq, e) end
    set_entry(seq, e)
  end
  advance(slot, seq)
end

-- Finishes as discarded what a slot has open, a bounded number of them; true when there may be more.
local function discard(slot, before, most)
  local seq, count, looked = get(slot, 'low'), 0, 0
  while seq < before and looked < most do
    local c = cell(slot, seq)
    if is_open(c.state) then
      c.state, c.attempts = DISCARDED, c.attempts + bumps(slot, seq)
      finish(slot, seq, c, true)
      count = count + 1
    else
      advance(slot, seq)
    end
    looked = looked + 1
    seq = seq + 1
  end
  return count, seq < before
end


-- One instance's changes, in order, all or none, and once: a batch that was executed is answered from memory.
-- ARGV: instance, epoch, number of the batch, max pending bytes, max keys, remember ms, '1' when there are appends; then the
-- operations, each an id, its kind, and its arguments.
local instance, epoch, number = ARGV[1], ARGV[2], tonumber(ARGV[3])
local max_pending, max_keys = tonumber(ARGV[4]), tonumber(ARGV[5])
local session_key = P .. 's:' .. instance

local function refuse(why, detail)
  return { why, detail or '', {}, {} }
end
if not meta.fields.epoch or meta.fields.run ~= run or meta.fields.epoch ~= epoch then return refuse('epoch') end
local session = call('HMGET', session_key, 'n', 'result')
if not session[1] then return refuse('session') end
local done = tonumber(session[1])
-- The nodes that an append is for.
local function receivers()
  local nodes = {}
  for _, slot in ipairs(live()) do
    if not till_of(slot) then nodes[#nodes + 1] = slot end
  end
  return nodes
end
-- The nodes whose answers a client may wait for.
local function names()
  local names = {}
  for _, slot in ipairs(receivers()) do
    if (slot.fields.source or '') == '' then names[#names + 1] = slot.fields.name end
  end
  return names
end
if number == done then return { 'ok', int(get(meta, 'next')), names(), cmsgpack.unpack(session[2]) } end
if number ~= done + 1 then return refuse('session', session[1]) end
-- More time than that is left only if the clock was set back since.
local gathering = get(meta, 'gather_until') - now_ms
if gathering > 0 and gathering <= GATHER_MS then return refuse('gathering') end
if ARGV[7] ~= '1' then go_on_without_memory() end
if ARGV[6] ~= meta.fields.remember_ms then put(meta, 'remember_ms', ARGV[6]) end

local at = 7
local function arg()
  at = at + 1
  return ARGV[at]
end
local function num()
  return tonumber(arg())
end

-- A slot that this asker may write for; or why not.
local function held()
  local slot, token = slot_of(arg()), num()
  if not slot.fields.name or slot.fields['until'] then return nil, 'gone' end
  if get(slot, 'token') ~= token then return nil, 'stale' end
  return slot
end

local answer_stored
-- Keeps an answer for repeated requests, if it is the first or better than the one kept.
local function keep_answer(seq, last, answer)
  answer_stored = '0'
  if answer == '' then return end
  local scope = call('HGET', P .. 'scopes', int(seq))
  local key = scope and scope_key(scope) or P .. 'w:' .. int(seq)
  local known_last = call('HGET', key, 'last')
  if known_last == '1' or (known_last and not last) then return end
  call('HSET', key, 'answer', answer, 'last', last and '1' or '0')
  if not scope then call('PEXPIRE', key, 60000) end
  answer_stored = '1'
end

local function note(seq, slot, text)
  if text ~= '' then
    call('HSET', P .. 'x:' .. int(floor(seq / CHUNK)), int(seq) .. ':' .. slot.number, text)
  end
end

local ops = {}
-- Writes of this batch so far. They came in together: none of them can depend on another.
local appended = 0

function ops.append()
  local flags, received, size, scope, digest, legacy, body, record = num(), num(), num(), arg(), arg(), arg(), arg(), arg()
  if has(flags, KEYED) then
    local expires = call('ZSCORE', P .. 'keys', scope)
    if expires and tonumber(expires) < now_ms then
      forget_key(scope)
    elseif expires then
      local known = call('HMGET', scope_key(scope), 'seq', 'digest', 'last')
      local e = entry(tonumber(known[1]))
      local open = e and e.needed > 0
      if known[2] ~= digest and known[2] ~= legacy then return 'reused', known[1] end
      return 'known', known[1], open and '1' or '0', known[3] or ''
    end
  end
  local nodes = receivers()
  if #nodes == 0 then return 'no-nodes' end
  local pending = get(meta, 'pending_bytes')
  if pending + size > max_pending then return 'full', int(pending), int(max_pending) end
  if has(flags, KEYED) and call('ZCARD', P .. 'keys') >= max_keys then
    if purge_keys() == 0 then return 'keys' end
  end
  local seq = get(meta, 'next')
  local id = int(seq)
  local fields = { 'r', record, 'o', instance }
  if has(flags, SPOOLED) then
    if call('PERSIST', P .. 'b:' .. body) == 0 then return 'no-body' end
    fields[5], fields[6] = 'b', body
  end
  if appended > 0 then
    fields[#fields + 1], fields[#fields + 2] = 'u', int(appended)
  end
  appended = appended + 1
  call('XADD', P .. 'updates', id .. '-0', unpack(fields))
  set_entry(seq, { size = size, needed = #nodes, flags = flags, received = received, at_ms = now_ms })
  for _, slot in ipairs(nodes) do
    add(slot, 'pending', 1)
    add(slot, 'bytes', size)
    if has(flags, DELETE) then add(slot, 'deletes', 1) end
  end
  add(meta, 'pending_bytes', size)
  add(meta, 'total_bytes', size)
  if has(flags, KEYED) then
    call('HSET', scope_key(scope), 'seq', id, 'digest', digest, 'at', int(now_ms))
    call('ZADD', P .. 'keys', '+inf', scope)
    call('HSET', P .. 'scopes', id, scope)
  end
  put(meta, 'next', seq + 1)
  notify('a')
  return 'new', id
end

-- Whether others answered the first attempt differently; or whether some did before, and this answer is to be listed with theirs.
local function compare(slot, seq, digest)
  if digest ~= NO_DIGEST then
    for _, other in ipairs(live()) do
      if other ~= slot and is_for(other, seq) then
        local c = cell(other, seq)
        if c.state == DELIVERED and c.digest ~= NO_DIGEST and c.digest ~= digest then return 'differs' end
      end
    end
  end
  return get(meta, 'diverged') > 0 and call('HEXISTS', P .. 'diverged', int(seq)) == 1 and 'diverged' or 'ok'
end

-- A dead letter was taken after all.
local function took_letter(slot, seq, again, c)
  drop_retried(slot, seq, again)
  local letter = letter_of(again[1])
  if letter then drop_letter(again[1], letter, slot.fields.name) end
  if is_for(slot, seq) and entry(seq) then set_cell(slot, seq, c) end
end

function ops.finish()
  local slot, why = held()
  local seq, attempt, status, digest, last, answer = num(), num(), num(), arg(), arg() == '1', arg()
  if not slot then return why end
  local again = retried(slot, seq)
  if again then
    took_letter(slot, seq, again,
      { state = DELIVERED, attempts = attempt, failures = 0, first = 0, status = status, digest = NO_DIGEST })
    notify('s', int(seq), slot.fields.name, int(attempt), int(status), last and '1' or '0', '0', '0', '0')
    return 'ok'
  end
  -- Discarded and removed while it was being sent.
  if not is_for(slot, seq) or not entry(seq) then return 'ok' end
  local c = cell(slot, seq)
  local open = is_open(c.state)
  -- Discarded or rejected while it was being sent: that the node got it counts more.
  if not open and c.state ~= DISCARDED and c.state ~= REJECTED then return 'ok' end
  local late = c.state == REJECTED
  local unreported = open and bumps(slot, seq) or 0
  if unreported > 0 then c.first = 0 end
  c.attempts = max(c.attempts + unreported, attempt)
  c.state, c.status, c.digest = DELIVERED, status, digest
  if attempt == 1 then c.first = status end
  keep_answer(seq, last, answer)
  finish(slot, seq, c, open)
  call('HDEL', P .. 'x:' .. int(floor(seq / CHUNK)), int(seq) .. ':' .. slot.number)
  notify('s', int(seq), slot.fields.name, int(attempt), int(status), last and '1' or '0', answer_stored,
    int(struct.unpack('>I4', digest)), int(struct.unpack('>I4', string.sub(digest, 5))))
  return late and 'rejected-before' or compare(slot, seq, digest)
end

function ops.fail()
  local slot, why = held()
  local seq, attempt, failures, status, text = num(), num(), num(), num(), arg()
  if not slot then return why end
  local again = retried(slot, seq)
  if again then
    again[2], again[3], again[4] = max(again[2], attempt), failures, status
    set_retried(slot, seq, again)
    local letter = letter_of(again[1])
    if letter then
      letter[ATTEMPTS], letter[STATUS], letter[ERROR] = int(again[2]), int(status), text
      set_letter(again[1], letter)
    end
    notify('f', int(seq), slot.fields.name, int(attempt), int(status))
    return 'ok'
  end
  if not is_for(slot, seq) or not entry(seq) then return 'ok' end
  local c = cell(slot, seq)
  if not is_open(c.state) then return 'ok' end
  c.state, c.failures, c.status = PENDING, failures, status
  c.attempts = max(c.attempts, attempt - bumps(slot, seq))
  -- One attempt without an answer, and the node may have carried it out.
  if attempt == 1 or status == 0 then c.first = status end
  set_cell(slot, seq, c)
  note(seq, slot, text)
  notify('f', int(seq), slot.fields.name, int(attempt), int(status))
  return 'ok'
end

-- A retry is about to be sent, or was not sent after all.
function ops.try()
  local slot, why = held()
  local seq, trying = num(), arg() == '1'
  if not slot then return why end
  if retried(slot, seq) then return 'ok' end
  local c = cell(slot, seq)
  if not is_for(slot, seq) or not entry(seq) or not is_open(c.state) then return 'no' end
  c.state = trying and TRYING or PENDING
  set_cell(slot, seq, c)
  return 'ok'
end

function ops.dead()
  local slot, why = held()
  local seq, attempts, status, text = num(), num(), num(), arg()
  if not slot then return why end
  local again = retried(slot, seq)
  if again then
    local letter = letter_of(again[1])
    drop_retried(slot, seq, again)
    if letter then
      letter[ATTEMPTS], letter[STATUS], letter[ERROR], letter[SINCE] = int(attempts), int(status), text, int(now_ms)
      set_letter(again[1], letter)
    end
    notify_letter('d', int(seq), slot.fields.name, int(attempts))
    return 'ok'
  end
  local c, e = cell(slot, seq), entry(seq)
  if not is_for(slot, seq) or not e or not is_open(c.state) then return 'ok' end
  local field = slot.number .. ':' .. int(seq)
  local found = call('XRANGE', P .. 'updates', int(seq) .. '-0', int(seq) .. '-0')[1]
  if found then
    local fields = pairs_of(found[2])
    call('SET', P .. 'd:' .. field, fields.r)
    if fields.b then call('HINCRBY', P .. 'bodies', fields.b, 1) end
    set_letter(field, { slot.fields.name, int(attempts), int(status), text, int(now_ms), fields.b or '', '',
      int(e.size), int(e.received), has(e.flags, DELETE) and '1' or '0' })
  end
  c.state, c.attempts, c.status = DEAD, max(attempts, c.attempts + bumps(slot, seq)), status
  finish(slot, seq, c, true)
  note(seq, slot, text)
  notify_letter('d', int(seq), slot.fields.name, int(attempts))
  return 'ok'
end

-- The process that delivers to a node announces every attempt at a write from now on (`try`), so that it can be rejected.
function ops.promise()
  local slot, why = held()
  local key = P .. 'p:' .. int(num())
  if not slot then return why end
  call('HSET', key, slot.number, int(get(slot, 'token')))
  call('PEXPIRE', key, 60000)
  return 'ok'
end

-- Whether no attempt at a write can be under way that was not announced.
local function is_announced(slot, seq, c)
  return (slot.fields.holder or '') == '' or c.first >= 500
    or call('HGET', P .. 'p:' .. int(seq), slot.number) == int(get(slot, 'token'))
end

function ops.reject()
  local holder, why = held()
  local seq, status, answer = num(), num(), arg()
  if not holder then return why end
  if not entry(seq) then return 'no' end
  local open, unsure = {}, {}
  for _, slot in ipairs(live()) do
    if is_for(slot, seq) then
      local c = cell(slot, seq)
      if c.state == DELIVERED or c.state == TRYING or c.state == DEAD then return 'no' end
      if c.state == PENDING then
        -- It may have been carried out by an attempt of which nobody knows the outcome.
        if bumps(slot, seq) > 0 or (c.attempts > 0 and c.first == 0) then return 'no' end
        open[#open + 1] = { slot, c }
        if not is_announced(slot, seq, c) then unsure[#unsure + 1] = slot end
      end
    end
  end
  for _, slot in ipairs(ended()) do
    if is_for(slot, seq) and cell(slot, seq).state == DELIVERED then return 'no' end
  end
  if #open == 0 then return 'no' end
  for _, slot in ipairs(unsure) do notify('p', int(seq), slot.fields.name) end
  if #unsure > 0 then return 'unsure' end
  keep_answer(seq, true, answer)
  for _, each in ipairs(open) do
    local slot, c = each[1], each[2]
    c.state, c.status = REJECTED, status
    finish(slot, seq, c, true)
    notify('r', int(seq), slot.fields.name, int(c.attempts), int(status))
  end
  local e = entry(seq)
  if not has(e.flags, REFUSED) then e.flags = e.flags + REFUSED end
  set_entry(seq, e)
  return 'ok'
end

-- Deliveries to a node are this instance's from now on, under the token of its lease.
function ops.claim()
  local name, token = arg(), num()
  local number = call('HGET', P .. 'names', name)
  if not number then return 'gone' end
  local slot = slot_of(number)
  if token < get(slot, 'token') then return 'stale' end
  -- The previous deliverer did not stop cleanly: each open write may have been tried once more.
  if (slot.fields.holder or '') ~= '' then bump(slot) end
  put(slot, 'token', token)
  put(slot, 'holder', instance)
  return 'ok', number
end

function ops.release()
  local slot, why = held()
  if not slot then return why end
  if slot.fields.holder == instance then put(slot, 'holder', '') end
  return 'ok'
end

function ops.share()
  local expected, text = arg(), arg()
  local version = int(get(meta, 'shared'))
  if version ~= expected then return 'other', version end
  call('SET', P .. 'shared', text)
  add(meta, 'shared', 1)
  notify('v')
  return 'ok', int(get(meta, 'shared'))
end

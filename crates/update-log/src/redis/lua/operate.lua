-- Operations on dead letters, and on what is done while nothing is under way to a node.
-- Lists what nodes have answered so far to a write that they answered differently.
function ops.diverged()
  local seq, method, target = arg(), arg(), arg()
  local before = call('HGET', P .. 'diverged', seq)
  local answers, known = before and cmsgpack.unpack(before)[3] or {}, {}
  for i = 1, #answers, 2 do known[answers[i]] = true end
  for _, slot in ipairs(live()) do
    local c = is_for(slot, tonumber(seq)) and cell(slot, tonumber(seq))
    -- What a node answers to a resync says nothing of its first answer.
    if c and c.state == DELIVERED and not known[slot.fields.name] then
      answers[#answers + 1] = slot.fields.name
      answers[#answers + 1] = int(c.status)
    end
  end
  call('HSET', P .. 'diverged', seq, cmsgpack.pack({ method, target, answers }))
  if call('HLEN', P .. 'diverged') > 1024 then
    local oldest
    for _, other in ipairs(call('HKEYS', P .. 'diverged')) do oldest = min(oldest or tonumber(other), tonumber(other)) end
    call('HDEL', P .. 'diverged', int(oldest))
  end
  put(meta, 'diverged', call('HLEN', P .. 'diverged'))
  return 'ok'
end

function ops.drop_letter()
  local field, name = arg(), arg()
  local letter = letter_of(field)
  if not letter then return 'no' end
  local number, seq = call('HGET', P .. 'names', name), tonumber(string.match(field, ':(%d+)$'))
  local again = number and retried(slot_of(number), seq)
  if again then
    drop_retried(slot_of(number), seq, again)
    notify('o', '0', name)
  end
  drop_letter(field, letter, name)
  return 'ok'
end

-- A later write that conflicts with these dead letters is being delivered: the first one counts.
function ops.overtake()
  local slot, why = held()
  local by, letters = arg(), arg()
  if not slot then return why end
  for seq in string.gmatch(letters, '%d+') do
    local field = letter_field(slot, tonumber(seq))
    local letter = field and letter_of(field)
    if letter and letter[OVERTAKEN] == '' then
      letter[OVERTAKEN] = by
      set_letter(field, letter)
    end
  end
  return 'ok'
end

-- Admin requests: added by any process, run by the one that delivers to the node while nothing is under way there. The result is
-- kept for a minute. Clones have a key of their own: proxies of the release before would take one for a rewinding.
local function requests_of(slot, kind)
  return P .. (kind == 'clone' and 'f:' or 'q:') .. slot
end

function ops.request()
  local name, id, kind, number, flag = arg(), arg(), arg(), arg(), arg()
  local slot = call('HGET', P .. 'names', name)
  if not slot then return 'gone' end
  local requests = requests_of(slot, kind)
  call('HSET', requests, id, cmsgpack.pack({ kind, number, flag }))
  notify('q', '0', name)
  return 'ok', requests
end

function ops.withdraw()
  local name, id = arg(), arg()
  local slot = call('HGET', P .. 'names', name)
  return slot and call('HDEL', P .. 'q:' .. slot, id) + call('HDEL', P .. 'f:' .. slot, id) == 1 and 'ok' or 'no'
end

local function retry(slot, seq, reorder)
  local field = letter_field(slot, seq)
  if not field then return 'no' end
  if retried(slot, seq) then return 'ok' end
  local letter = letter_of(field)
  if letter[OVERTAKEN] ~= '' and not reorder then return 'overtaken ' .. letter[OVERTAKEN] end
  local function number(index) return tonumber(letter[index]) end
  local again = { field, number(ATTEMPTS), 0, number(STATUS), number(SIZE), number(RECEIVED), number(DELETES) }
  set_retried(slot, seq, again)
  count_retried(slot, again, 1)
  return 'ok'
end

-- Makes all from `from` on and before `to` pending again, the newest first, so that whatever is left half done is a rewinding
-- from a later write.
local REWOUND = 2000
local function rewind(slot, from, to)
  local begin = max(from, to - REWOUND)
  local done, done_bytes = get(meta, 'done'), get(meta, 'done_bytes')
  for seq = to - 1, begin, -1 do
    local e, c, counted = entry(seq), cell(slot, seq), is_for(slot, seq)
    if e and seq < done then done_bytes = done_bytes - e.size end
    if e and (e.size == 0 or has(e.flags, REFUSED)) then
      -- A node's own refusal stays as it was answered.
      if e.size == 0 then c.state = DISCARDED elseif not is_refused(c) then c.state = REJECTED end
      set_cell(slot, seq, c)
    elseif e and not (counted and is_open(c.state)) then
      if e.needed == 0 then add(meta, 'pending_bytes', e.size) end
      e.needed = e.needed + 1
      set_entry(seq, e)
      -- One that the node took is not to be rejected.
      if c.state == DELIVERED and not is_refused(c) then c.first = 0 end
      c.state, c.failures, c.digest = PENDING, 0, NO_DIGEST
      set_cell(slot, seq, c)
      add(slot, 'pending', 1)
      add(slot, 'bytes', e.size)
      if has(e.flags, DELETE) then add(slot, 'deletes', 1) end
    end
  end
  put(meta, 'done', min(done, begin))
  put(meta, 'done_bytes', done_bytes)
  return begin
end

local function rewind_step(slot, request)
  local first = get(meta, 'first')
  local from = request[2] == '' and first or tonumber(request[2])
  if not request[4] then
    if from < first then return 'trimmed ' .. int(first) end
    local suspended_at = tonumber(slot.fields.parked or '')
    -- While a node is being suspended, some of what it had is still counted as open, and would be counted twice.
    if suspended_at and get(slot, 'pending') > 0 then
      local _, more = discard(slot, suspended_at, REWOUND)
      if more then return nil end
    end
    give_back(slot)
    for _, field in ipairs(call('HKEYS', P .. 'dead')) do
      local letter, of, seq = letter_of(field), string.match(field, '^(%d+):(%d+)$')
      -- By name: it may have died under an earlier subscription.
      local name = slot_of(of).fields.name or letter[NAME]
      if name == slot.fields.name and tonumber(seq) >= from then drop_letter(field, letter, name) end
    end
    request[2], request[4], request[5] = int(from), int(get(meta, 'next')), int(get(slot, 'since'))
    -- From here on it gets what comes; a suspended one that begins later than where it was suspended misses what is between.
    if suspended_at then
      if from > suspended_at then request[5] = int(from) end
      put(slot, 'low', get(meta, 'next'))
      put(slot, 'since', get(meta, 'next'))
      put(slot, 'parked', '')
    end
  end
  -- A process of the previous release may remove some writes meanwhile: they cannot be sent any more.
  local lacks = from < first
  from = max(from, first)
  local begin = rewind(slot, from, tonumber(request[4]))
  put(slot, 'since', min(get(slot, 'since'), begin))
  put(slot, 'low', min(get(slot, 'low'), begin))
  request[4] = int(begin)
  if begin > from then return nil end
  put(slot, 'since', min(begin, tonumber(request[5])))
  local low = get(slot, 'low')
  if low < get(meta, 'next') and not is_open(cell(slot, low).state) then advance(slot, low) end
  return lacks and 'trimmed ' .. int(first) or 'ok ' .. int(get(slot, 'pending'))
end

-- From here on `name` gets what comes, and this node does not: its data is to be copied.
local function begin_clone(slot, name)
  local busy = till_of(slot) or held_from(slot) or (slot.fields.source or '') ~= ''
  if busy or call('HEXISTS', P .. 'names', name) == 1 then return 'no' end
  local copy = subscribe(name)
  put(copy, 'source', slot.number)
  put(copy, 'source_at', now_ms)
  return 'ok'
end

-- Whether a node got a write from `since` on.
local function got_more(slot, since)
  for chunk = floor(since / CHUNK), floor(get(meta, 'next') / CHUNK) do
    local cells = call('GET', P .. 'c:' .. slot.number .. ':' .. int(chunk)) or ''
    for at = max(since - chunk * CHUNK, 0), #cells / 21 - 1 do
      if string.byte(cells, at * 21 + 1) == DELIVERED then return true end
    end
  end
  return false
end

-- The data was copied: both nodes go on, and the new one lacks what the other one lacks.
function ops.cloned()
  local name = arg()
  local number = call('HGET', P .. 'names', name)
  local slot = number and slot_of(number)
  local source = slot and (slot.fields.source or '') ~= '' and slot_of(slot.fields.source)
  if not source then return 'gone' end
  local since = get(slot, 'since')
  if not source.fields.name or till_of(source) or get(source, 'low') < since or got_more(source, since) then
    return 'no'
  end
  drop_letters(name, 0)
  for _, field in ipairs(call('HKEYS', P .. 'dead')) do
    local letter, of, seq = letter_of(field), string.match(field, '^(%d+):(%d+)$')
    if (slot_of(of).fields.name or letter[NAME]) == source.fields.name then
      letter[NAME] = name
      set_letter(number .. ':' .. seq, letter)
      call('SET', P .. 'd:' .. number .. ':' .. seq, call('GET', P .. 'd:' .. field) or '')
      if letter[BODY] ~= '' then call('HINCRBY', P .. 'bodies', letter[BODY], 1) end
      notify_letter('d', seq, name, letter[ATTEMPTS])
    end
  end
  put(slot, 'source', '')
  notify('n')
  notify('o', '0', source.fields.name)
  return 'ok'
end

-- Run by the delivering process, with no attempt in flight.
function ops.carry_out()
  local slot, why = held()
  if not slot then return why end
  local key, more, had = P .. 'q:' .. slot.number, '0', false
  for id, packed in pairs(pairs_of(call('HGETALL', key))) do
    local request = cmsgpack.unpack(packed)
    local outcome
    had = true
    if held_from(slot) then
      outcome = 'held'
    elseif request[1] == 'retry' then
      outcome = retry(slot, tonumber(request[2]), request[3] == '1')
    else
      outcome = rewind_step(slot, request)
    end
    if outcome then
      call('HDEL', key, id)
      call('SET', P .. 'a:' .. id, outcome, 'PX', 60000)
    else
      call('HSET', key, id, cmsgpack.pack(request))
      more = '1'
      break
    end
  end
  -- Not in the middle of a sync: what is copied gets no more of it.
  if more == '0' then
    for id, packed in pairs(pairs_of(call('HGETALL', P .. 'f:' .. slot.number))) do
      call('SET', P .. 'a:' .. id, begin_clone(slot, cmsgpack.unpack(packed)[2]), 'PX', 60000)
      had = true
    end
    call('DEL', P .. 'f:' .. slot.number)
  end
  if had then notify('o', '0', slot.fields.name) end
  return 'ok', more
end

-- Operations on which nodes there are, and on what is kept for them.
local function subscribe(name)
  local number = int(get(meta, 'next_slot'))
  add(meta, 'next_slot', 1)
  local slot, next = slot_of(number), get(meta, 'next')
  put(slot, 'name', name)
  for _, field in ipairs({ 'pending', 'deletes', 'bytes', 'token' }) do put(slot, field, 0) end
  put(slot, 'since', next)
  put(slot, 'low', next)
  call('HSET', P .. 'names', name, number)
  resubscribed()
  notify('n')
  return slot
end

function ops.subscribe()
  local name = arg()
  if call('HEXISTS', P .. 'names', name) == 0 then subscribe(name) end
  return 'ok'
end

function ops.unsubscribe()
  local name, drop = arg(), arg() == '1'
  local number = call('HGET', P .. 'names', name)
  if not number then return 'ok', '0' end
  local slot = slot_of(number)
  local pending = get(slot, 'pending') + get(slot, 'retried')
  if pending > 0 and not drop then return 'pending', int(pending) end
  give_back(slot)
  call('DEL', P .. 'q:' .. number, P .. 'f:' .. number)
  put(slot, 'until', till_of(slot) or get(meta, 'next'))
  call('HDEL', P .. 'names', name)
  resubscribed()
  call('SADD', P .. 'ended', number)
  local source = slot.fields.source or ''
  if source ~= '' then
    put(slot, 'source', '')
    notify('o', '0', slot_of(source).fields.name or name)
  end
  -- Maintenance does the rest: nobody asks for it any more.
  discard(slot, till_of(slot), 2000)
  notify('o', '0', name)
  return 'ok', int(pending)
end

-- Drops the dead letters from `from` on that a name had: it stands for another node's data from now on. Earlier ones count as
-- overtaken, for that data may have what came after them.
local function drop_letters(name, from)
  for _, field in ipairs(call('HKEYS', P .. 'dead')) do
    local letter, of, seq = letter_of(field), string.match(field, '^(%d+):(%d+)$')
    if (slot_of(of).fields.name or letter[NAME]) == name then
      if tonumber(seq) >= from then
        drop_letter(field, letter)
      elseif letter[OVERTAKEN] == '' then
        letter[OVERTAKEN] = int(from)
        set_letter(field, letter)
      end
    end
  end
end

function ops.rename()
  local old, new = arg(), arg()
  local number = call('HGET', P .. 'names', old)
  if not number or call('HEXISTS', P .. 'names', new) == 1 then return 'gone' end
  local slot = slot_of(number)
  -- Dead letters from before its queue may be its own, of earlier subscriptions.
  drop_letters(new, get(slot, 'since'))
  call('HDEL', P .. 'names', old)
  call('HSET', P .. 'names', new, number)
  resubscribed()
  put(slot, 'name', new)
  -- Dead letters of earlier subscriptions stay with the old name, and are not tried any more.
  for seq, packed in pairs(all_retried(slot)) do
    local again = cmsgpack.unpack(packed)
    if string.match(again[1], '^%d+') ~= number then drop_retried(slot, tonumber(seq), again) end
  end
  -- One attempt may be under way to the old name; its outcome will not be reported. The process that sent it stops delivering.
  bump(slot)
  -- The lease of the new name has its own sequence of tokens.
  put(slot, 'holder', '')
  put(slot, 'token', 0)
  notify('n')
  notify('o', '0', old)
  return 'ok'
end

function ops.discard()
  local name, before = arg(), num()
  local number = call('HGET', P .. 'names', name)
  if not number then return 'gone' end
  local slot = slot_of(number)
  give_back(slot)
  if before == 0 then before = get(meta, 'next') end
  local till = till_of(slot)
  local count, more = discard(slot, till and min(till, before) or before, 2000)
  if till and not more then
    -- It accumulates again, from the next one on.
    local next = get(meta, 'next')
    put(slot, 'parked', '')
    put(slot, 'since', next)
    put(slot, 'low', next)
  end
  notify('o', int(before), name)
  return 'ok', int(count), more and int(before) or '0'
end

-- Keeps nothing more for a node, and drops what waits for it, a bounded number at a time.
function ops.park()
  local name, begun = arg(), arg() == '1'
  local number = call('HGET', P .. 'names', name)
  if not number then return 'gone' end
  local slot = slot_of(number)
  -- A sync or a discard has ended that since.
  if begun and not till_of(slot) then return 'ok', '0', '0' end
  give_back(slot)
  if not till_of(slot) then put(slot, 'parked', get(meta, 'next')) end
  local dropped, more = discard(slot, till_of(slot), 2000)
  notify('o', '0', name)
  return 'ok', int(dropped), more and '1' or '0'
end

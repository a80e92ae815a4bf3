-- The state of the log for any process: numbers, then each subscribed node, then the dead letters unless their version is the one
-- that is known. ARGV: that.
if not meta.fields.epoch then return { {}, {}, {} } end
local rows, trying = {}, 0
for _, slot in ipairs(live()) do
  local low = get(slot, 'low')
  local e = low < (till_of(slot) or get(meta, 'next')) and entry(low)
  local oldest = e and e.received
  trying = trying + get(slot, 'retried')
  for _, packed in pairs(all_retried(slot)) do
    local received = cmsgpack.unpack(packed)[6]
    oldest = oldest and min(oldest, received) or received
  end
  local number = slot.fields.source or ''
  local source = number ~= '' and slot_of(number)
  local known = source and source.fields.name and not till_of(source)
  local ready = known and get(source, 'low') >= get(slot, 'since') and get(source, 'retried') == 0
  rows[#rows + 1] = { slot.number, slot.fields.name, int(low), int(get(slot, 'pending') + get(slot, 'retried')),
    int(get(slot, 'deletes') + get(slot, 'retried_deletes')), int(get(slot, 'bytes') + get(slot, 'retried_bytes')),
    oldest and int(oldest) or '', (slot.fields.parked or '') ~= '' and '1' or '',
    source and int(get(slot, 'since')) or '', known and source.fields.name or '', ready and '1' or '',
    int(now_ms - get(slot, 'source_at')) }
end
local letters = int(get(meta, 'letters')) ~= ARGV[1] and call('HKEYS', P .. 'dead') or {}
return { { int(get(meta, 'next')), int(get(meta, 'first')), int(get(meta, 'pending_bytes')), int(get(meta, 'total_bytes')),
  int(call('ZCARD', P .. 'keys')), int(call('HLEN', P .. 'dead') - trying), int(get(meta, 'shared')), int(get(meta, 'lost')),
  int(get(meta, 'letters')) }, rows, letters }

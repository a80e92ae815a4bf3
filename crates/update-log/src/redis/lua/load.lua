-- What a node has done with the writes from its cursor on, a bounded part of it. ARGV: its name, the chunk to begin with.
local number = call('HGET', P .. 'names', ARGV[1])
if not number then return { {}, {}, {} } end
local slot = slot_of(number)
local low, next = get(slot, 'low'), get(meta, 'next')
local MOST, chunks, again = 64, {}, {}
local chunk, last = max(floor(low / CHUNK), tonumber(ARGV[2])), floor((next - 1) / CHUNK)
while chunk <= last and #chunks < MOST do
  local cells = call('GET', P .. 'c:' .. number .. ':' .. int(chunk))
  if cells then chunks[#chunks + 1] = { int(chunk * CHUNK), cells } end
  chunk = chunk + 1
end
for seq, packed in pairs(all_retried(slot)) do
  local one = cmsgpack.unpack(packed)
  again[#again + 1] = { seq, int(one[2]), int(one[3]), int(one[4]), one[1] }
end
local till, held = till_of(slot), held_from(slot)
local requests = call('HLEN', P .. 'q:' .. number) + call('HLEN', P .. 'f:' .. number)
return { { number, int(low), int(next), slot.fields.bumps or '', int(get(slot, 'token')), till and int(till) or '',
  int(requests), chunk <= last and int(chunk) or '', held and int(held) or '' }, chunks, again }

-- The writes that nodes answered differently. KEYS[1] is their hash.
local rows, flat = {}, redis.call('HGETALL', KEYS[1])
for i = 1, #flat, 2 do
  local one = cmsgpack.unpack(flat[i + 1])
  rows[#rows + 1] = { flat[i], one[1], one[2], one[3] }
end
return rows

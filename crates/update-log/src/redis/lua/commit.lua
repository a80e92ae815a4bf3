-- Applies a batch once. ARGV: run id, term, the batch's position, then commands. Each is the number of its
-- arguments, its name, the end of its key, and those arguments.
local position, known = tonumber(ARGV[3]), number('position')
if run ~= ARGV[1] or call('HGET', meta, 'run') ~= run or number('term') ~= tonumber(ARGV[2])
    or known ~= position and known ~= position - 1 then
  return 0
end
go_on_without_memory()
local at = known == position and #ARGV + 1 or 4
while at <= #ARGV do
  local last = at + 2 + tonumber(ARGV[at])
  call(ARGV[at + 1], prefix .. ARGV[at + 2], unpack(ARGV, at + 3, last))
  at = last + 1
end
-- Also in a repeat, because WAIT only covers what its own connection has written.
call('HSET', meta, 'position', ARGV[3])
return 1

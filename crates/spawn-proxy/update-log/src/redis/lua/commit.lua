-- Applies a batch once. ARGV: owner, term, the batch's position, then commands. Each is the number of its
-- arguments, its name, the end of its key, and those arguments. Returns the run id.
-- A server that was restarted or promoted takes the term over, if it has every earlier commit and no loss is reported.
local position, known = tonumber(ARGV[3]), number('position')
if call('HGET', meta, 'owner') ~= ARGV[1] or call('HGET', meta, 'run') == '' or number('term') ~= tonumber(ARGV[2])
    or known ~= position and known ~= position - 1 then
  return false
end
go_on_without_memory()
local at = known == position and #ARGV + 1 or 4
while at <= #ARGV do
  local last = at + 2 + tonumber(ARGV[at])
  call(ARGV[at + 1], prefix .. ARGV[at + 2], unpack(ARGV, at + 3, last))
  at = last + 1
end
-- Also in a repeat, because WAIT only covers what its own connection has written.
call('HSET', meta, 'position', ARGV[3], 'run', run)
return run

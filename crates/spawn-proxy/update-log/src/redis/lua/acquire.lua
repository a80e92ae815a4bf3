-- Begins a term, if nothing has changed since the caller began to wait. ARGV: run id, term, position, lease, owner.
if run ~= ARGV[1] or number('term') ~= tonumber(ARGV[2]) or number('position') ~= tonumber(ARGV[3]) then
  return false
end
go_on_without_memory()
if number('lost_at') > number('position') then
  call('HSET', meta, 'position', call('HGET', meta, 'lost_at'))
  call('HINCRBY', meta, 'losses', 1)
end
call('HSET', meta, 'run', run, 'lease', ARGV[4], 'heir', 0, 'owner', ARGV[5])
return { call('HINCRBY', meta, 'term', 1), number('position'), number('losses'), call('HGET', meta, 'lost_view') }

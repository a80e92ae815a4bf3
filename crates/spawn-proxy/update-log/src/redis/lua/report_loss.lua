-- Leaves the newest view of which Redis lacks the commit, and ends the term. ARGV: position, term, view.
local position = tonumber(ARGV[1])
if position > number('position') and position > number('lost_at') then
  go_on_without_memory()
  call('HSET', meta, 'lost_at', ARGV[1], 'lost_view', ARGV[3], 'run', '')
  if tonumber(ARGV[2]) > number('term') then call('HSET', meta, 'term', ARGV[2]) end
end

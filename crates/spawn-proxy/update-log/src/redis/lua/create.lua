-- Begins a log unless there is one. ARGV: its id.
if call('EXISTS', meta) == 0 then
  call('HSET', meta, 'format', 2, 'id', ARGV[1], 'run', run, 'term', 0, 'position', 0, 'lease', 0)
end

-- Gives a new log its files, unless it has been used. ARGV: the name and the end of the key of each.
if number('term') > 0 or number('position') > 0 then
  return 0
end
for at = 1, #ARGV, 2 do
  call('HSET', prefix .. 'files', ARGV[at], ARGV[at + 1])
end
call('HSET', meta, 'position', 1)
return 1

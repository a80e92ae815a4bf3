-- The log at this commit: its term, its losses, and the name, the end of the key and the length of each file.
local files, named = {}, call('HGETALL', prefix .. 'files')
for at = 1, #named, 2 do
  table.insert(files, { named[at], named[at + 1], call('STRLEN', prefix .. named[at + 1]) })
end
return { number('term'), number('losses'), files }

-- Returns Redis's time in seconds, for guards that give each write a deadline.
local time = redis.pcall('TIME')
if not time.err then
  return {tonumber(time[1])}
end
-- A user who may only run GET and SET finds the time at which KEYS[1] expires at once.
local past, future = 0, 2 ^ 33
while future - past > 1 do
  local guess = (past + future) / 2
  redis.call('SET', KEYS[1], '', 'EXAT', guess)
  if redis.call('GET', KEYS[1]) then
    future = guess
  else
    past = guess
  end
end
redis.call('SET', KEYS[1], '', 'EXAT', 1)
return {past}

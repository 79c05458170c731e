-- Runs scripts as a server with Lua 5.4 does. front.rs starts this file, and both speak RESP over its stdin and stdout.
--
-- For each EVAL that it reads, it writes any number of '+call' with a command, each of which is answered, and then '+done'
-- with the reply. A script that breaks a rule gets '+broken' with the reason before that, even if it catches the error.
local function read()
  local line = io.read('l') or os.exit(0)
  local kind, text = line:sub(1, 1), line:sub(2, -2)
  if kind == '+' then return {ok = text} end
  if kind == '-' then return {err = text} end
  local number = tonumber(text)
  if kind == ':' then return number end
  if number < 0 then return false end
  if kind == '$' then return io.read(number + 2):sub(1, -3) end
  local list = {}
  for index = 1, number do list[index] = read() end
  return list
end

local function encode(value)
  if type(value) == 'string' then return '$' .. #value .. '\r\n' .. value .. '\r\n' end
  -- Lua 5.1 has only one kind of number. In Lua 5.4, a float does not become an integer reply on every server.
  if type(value) == 'number' then return math.type(value) == 'integer' and ':' .. value .. '\r\n' or error('a float') end
  if type(value) ~= 'table' then return value and ':1\r\n' or '$-1\r\n' end
  if value.err or value.ok then return (value.err and '-' or '+') .. (value.err or value.ok) .. '\r\n' end
  local parts = {}
  for index, member in ipairs(value) do parts[index] = encode(member) end
  return '*' .. #parts .. '\r\n' .. table.concat(parts)
end

local function write(word, value)
  io.write('+', word, '\r\n', encode(value))
  io.flush()
end

local redis = {}

function redis.pcall(...)
  local command = table.pack(...)
  for index = 1, command.n do
    local word = command[index]
    -- The float 5000 would arrive as '5000.0'.
    if type(word) ~= 'string' and math.type(word) ~= 'integer' then error('the argument ' .. tostring(word), 2) end
    command[index] = tostring(word)
  end
  write('call', command)
  return read()
end

-- Errors that a script may raise are tables. All others are strings.
function redis.call(...)
  local reply = redis.pcall(...)
  if type(reply) == 'table' and reply.err then error(reply) end
  return reply
end

local function watched(has_worked, result, ...)
  if not has_worked and type(result) == 'string' then write('broken', result) end
  return has_worked, result, ...
end

local globals = {
  redis = redis,
  assert = function(...) if ... then return ... end error({err = 'ERR assertion failed'}) end,
  pcall = function(...) return watched(pcall(...)) end,
}
for name in ('ipairs math pairs select string table tonumber type'):gmatch('%S+') do globals[name] = _G[name] end
setmetatable(globals, {__index = function(_, name) error('the unknown global ' .. name, 2) end})

local function run(request)
  local last_key = 3 + tonumber(request[3])
  globals.KEYS, globals.ARGV = {table.unpack(request, 4, last_key)}, {table.unpack(request, last_key + 1)}
  local reply = assert(load(request[2], '=user_script', 't', globals))()
  -- A reply that cannot be encoded is the script's fault.
  encode(reply)
  return reply
end

while true do
  local has_worked, reply = watched(pcall(run, read()))
  write('done', (has_worked or type(reply) == 'table') and reply or not has_worked and {err = 'ERR ' .. reply})
end

-- The globals of scripts. Returns them, and the function that runs a script.
--
-- Scripts of all users share one state, so they can change nothing in it. The time limit cannot interrupt a function in C, so
-- those whose work exceeds the size of their arguments are checked first.
local redis, check_limits, note_limit, message_of = ...
local gsub, match, rep, insert, sort = string.gsub, string.match, string.rep, table.insert, table.sort
local REPEATED_BYTES_MAX, PATTERN_BYTES_MAX, PATTERN_STEPS_MAX, INDEX_MAX = 4194304, 256, 2e8, 1e9

local function within(what, number, limit)
  if number <= limit then return end
  note_limit()
  error(what .. ' is ' .. number .. '; allowed is up to ' .. limit, 0)
end

local function length(text)
  return type(text) == 'string' and #text or 24
end

-- The worst case of backtracking: the ways to share the text among the repetitions. A final repetition never backtracks.
local function pattern_steps(bytes, pattern, is_anchored)
  within('the length of a pattern', #pattern, PATTERN_BYTES_MAX)
  local items = gsub(pattern, '%%(.)', function(class) return match(class, '[b%d]') and 'x*x' or 'x' end)
  if not match(pattern, '%%b') then items = gsub(items, '%[^?[^^][^]]*]', 'x') end
  local _, repetitions = gsub(gsub(items, '[*+]%)*$', ''), '[*+-]', '')
  local _, optional = gsub(items, '%?', '')
  local steps = #pattern * 2 ^ optional
  for count = 1, repetitions + (is_anchored and 0 or 1) do steps = steps * (bytes + count) / count end
  return steps
end

for _, name in ipairs { 'find', 'match', 'gmatch', 'gsub' } do
  local search = string[name]
  string[name] = function(text, pattern, third, fourth)
    local steps = length(text) * length(pattern)
    if type(pattern) == 'string' and not (name == 'find' and fourth) then
      steps = pattern_steps(length(text), pattern, name ~= 'gmatch' and match(pattern, '^%^'))
    end
    within('the worst case of this search, in steps,', steps + length(text) * length(third), PATTERN_STEPS_MAX)
    return search(text, pattern, third, fourth)
  end
end

function string.rep(text, count)
  count = math.max(count, 0)
  within('the length of a repeated string', math.max(length(text), 1) * count, REPEATED_BYTES_MAX)
  text = rep(text, count)
  check_limits()
  return text
end

function table.insert(list, ...)
  if select('#', ...) > 1 then within('the size of a position', math.abs((...)) + #list, REPEATED_BYTES_MAX) end
  return insert(list, ...)
end

function table.sort(list, is_less)
  sort(list, function(left, right)
    if is_less then return is_less(left, right) end
    return left < right
  end)
end

string.dump, string.gfind, table.foreach, table.foreachi = nil
getmetatable('').__metatable = false

function redis.status_reply(text) return { ok = text } end
function redis.error_reply(text)
  text = gsub(text, '^%-', '')
  return { err = match(text, ' ') and text or 'ERR ' .. text }
end
function redis.replicate_commands() return true end
function redis.log() end
redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING = 0, 1, 2, 3

local function refuse_write() error('Attempt to modify a readonly table', 2) end

-- Unlike a table, a userdata is safe from rawset.
local function read_only(fields)
  local proxy = newproxy(true)
  local meta = getmetatable(proxy)
  meta.__index, meta.__newindex, meta.__metatable = fields, refuse_write, false
  return proxy
end

local globals = { redis = read_only(redis), string = read_only(string), table = read_only(table), math = read_only(math) }
globals.server, globals._G = globals.redis, read_only(globals)
for _, name in ipairs {
  'assert', 'error', 'getmetatable', 'ipairs', 'next', 'pairs', 'rawequal', 'rawget', 'rawset', 'select', 'setmetatable',
  'tonumber', 'tostring', 'type', '_VERSION',
} do
  globals[name] = _G[name]
end

function globals.unpack(list, first, last)
  within('the size of an index', math.abs(first or 1) + math.abs(last or #list), INDEX_MAX)
  return unpack(list, first, last)
end

local function caught(handler, is_ok, ...)
  if is_ok then return true, ... end
  check_limits()
  local problem = message_of((...)) or ...
  if handler then problem = handler(problem) end
  return false, problem
end

function globals.pcall(...) return caught(nil, pcall(...)) end
function globals.xpcall(body, handler) return caught(handler, pcall(body)) end

local ONLY_IN_REDIS = {
  bit = true, cjson = true, cmsgpack = true, struct = true,
  collectgarbage = true, coroutine = true, gcinfo = true, load = true, loadstring = true, os = true,
}

setmetatable(redis, { __index = function() note_limit() end })

setmetatable(globals, {
  __index = function(_, name)
    if ONLY_IN_REDIS[name] then note_limit() end
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

local line

-- Calls no code of the script: after the time limit nothing would interrupt it.
local function describe(problem)
  for level = 3, 10 do
    line = line or match(select(2, pcall(error, '', level)), '^user_script:(%d+)')
  end
  local is_text = type(problem) == 'string' or type(problem) == 'number'
  return message_of(problem) or 'ERR ' .. (is_text and problem or 'unknown error')
end

return setmetatable({}, { __index = globals, __newindex = refuse_write }), function(script, keys, arguments)
  globals.KEYS, globals.ARGV, line = keys, arguments, nil
  local is_ok, result = xpcall(script, describe)
  return is_ok, result, line or 1
end

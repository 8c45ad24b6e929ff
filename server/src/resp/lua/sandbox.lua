-- The globals of scripts. Returns them, and the function that runs a script.
--
-- Scripts of all users share one state, so they can change nothing in it. The time limit cannot interrupt a function in C, so
-- those whose work exceeds the size of their arguments are replaced, or checked first.
local redis, cjson, searches, check_limits, note_refusal, text_of = ...
local gmatch, gsub, match, rep, insert, sort = string.gmatch, string.gsub, string.match, string.rep, table.insert, table.sort
local REPEATED_BYTES_MAX, INDEX_MAX = 4194304, 1e9

local function within(what, number, limit)
  if number <= limit then return end
  note_refusal()
  error(what .. ' is ' .. number .. '; allowed is up to ' .. limit, 0)
end

local function length(text)
  return type(text) == 'string' and #text or 24
end

string.find, string.match = searches.find, searches.match
local ends_soon, next_match, replace = searches.ends_soon, searches.next_match, searches.replace
-- Lua's own gsub has a large frame on the thread's stack, so its calls do not nest. An error leaves this set until the next script.
local is_in_gsub = false

function string.gmatch(text, pattern)
  if ends_soon(text, pattern) then
    -- After its last match, each call searches again. Only calls of a function in Lua count towards the next check of the time.
    local iterator = gmatch(text, pattern)
    return function() return iterator() end
  end
  local from = 0
  local function advance(next_from, ...)
    if not next_from then return end
    from = next_from
    return ...
  end
  return function() return advance(next_match(text, pattern, from)) end
end

function string.gsub(text, pattern, replacement, count_max)
  local is_table = type(replacement) == 'table'
  local is_computed = is_table or type(replacement) == 'function'
  local uses_lua = is_computed and count_max == nil and not is_in_gsub and ends_soon(text, pattern)
  -- Lookups in C would not count towards the next check of the time.
  if is_table and (uses_lua or getmetatable(replacement) ~= nil) then
    local lookup = replacement
    replacement = function(key) return lookup[key] end
  end
  if uses_lua then
    -- Nor would the calls of a library's function, which has other globals than a script's.
    if not is_table and getfenv(replacement) == _G then
      local of_library = replacement
      replacement = function(...)
        -- Called directly, the function would name this file in its errors.
        local is_ok, result = pcall(of_library, ...)
        if not is_ok then error(result, 0) end
        return result
      end
    end
    is_in_gsub = true
    local result, count = gsub(text, pattern, replacement)
    is_in_gsub = false
    check_limits()
    return result, count
  end
  local result, count_or_problem = replace(text, pattern, replacement, count_max)
  if not result then error(count_or_problem, 0) end
  return result, count_or_problem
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

string.gfind = string.gmatch
string.dump, table.foreach, table.foreachi = nil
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
globals.cjson = read_only(cjson)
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
  local problem = text_of((...)) or ...
  check_limits()
  if handler then problem = handler(problem) end
  return false, problem
end

function globals.pcall(...) return caught(nil, pcall(...)) end
function globals.xpcall(body, handler) return caught(handler, pcall(body)) end

local ONLY_IN_REDIS = {
  bit = true, cmsgpack = true, struct = true,
  collectgarbage = true, coroutine = true, gcinfo = true, load = true, loadstring = true, os = true,
}

setmetatable(redis, { __index = function() note_refusal() end })
setmetatable(cjson, getmetatable(redis))

setmetatable(globals, {
  __index = function(_, name)
    if ONLY_IN_REDIS[name] then note_refusal() end
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

local line

-- Calls no code of the script: after the time limit nothing would interrupt it.
local function describe(problem)
  for level = 3, 10 do
    line = line or match(select(2, pcall(error, '', level)), '^user_script:(%d+)')
  end
  local text, has_code = text_of(problem)
  if text and has_code then return text end
  local is_text = type(problem) == 'string' or type(problem) == 'number'
  return 'ERR ' .. (text or is_text and problem or 'unknown error')
end

return setmetatable({}, { __index = globals, __newindex = refuse_write }), function(script, keys, arguments)
  globals.KEYS, globals.ARGV, line, is_in_gsub = keys, arguments, nil, false
  local is_ok, result = xpcall(script, describe)
  return is_ok, result, line or 1
end

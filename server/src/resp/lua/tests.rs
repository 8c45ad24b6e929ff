//! Compares our searches with those of Lua's own library.

use std::rc::Rc;

use mlua::{Function, Lua};
use proptest::collection::vec;
use proptest::prelude::*;

use super::Interpreter;

/// Returns all results of all searches as one text. Only their messages' positions may differ.
const SEARCHES: &str = r#"
local text, pattern, start, template = ...
local results = {}
local function note(is_ok, ...)
  local values = { ... }
  if not is_ok then values = { (tostring(values[1]):gsub('^%S+:%d+: ', '')) } end
  results[#results + 1] = tostring(is_ok)
  for index = 1, is_ok and select('#', ...) or 1 do results[#results + 1] = type(values[index]) .. ' ' .. tostring(values[index]) end
end
note(pcall(string.find, text, pattern, start))
note(pcall(string.find, text, pattern, start, true))
note(pcall(string.match, text, pattern, start))
note(pcall(string.gsub, text, pattern, template))
note(pcall(string.gsub, text, pattern, { a = 1, b = false, ab = {} }))
note(pcall(string.gsub, text, pattern, { a = 1, b = false, ab = 'x', [2] = 'second' }, start))
note(pcall(string.gsub, text, pattern, function(first, second) return second or first == 'a' and {} end))
note(pcall(function() for first, second in string.gmatch(text, pattern) do note(true, first, second) end end))
-- A count and a long pattern keep these two from Lua's own matcher.
note(pcall(string.gsub, text, pattern, function(first, second) return second or first == 'a' and {} end, 99))
note(pcall(function() for first, second in string.gmatch(text, ('Z?'):rep(65) .. pattern) do note(true, first, second) end end))
return table.concat(results, '|')
"#;

#[rustfmt::skip]
const PATTERN_PARTS: &[&str] = &[
    "a", "a", "b", ".", "%a", "%d", "%S", "%p", "%W", "%z", "%.", "%", "[ab]", "[^a]", "[%d-]", "[]]", "[+-%a]", "[", "]", "(", ")",
    "(a*)", "(.-)", "(%w+)", "()", "*", "*", "+", "-", "?", "^", "$", "%1", "%2", "%0", "%b()", "%baa", "%f[%w]", "%f", "\0",
];
const TEXT_PARTS: &[&str] = &[
    "a", "a", "a", "b", "1", " ", "(", ")", "]", "-", "^", "\0", "é",
];
const TEMPLATE_PARTS: &[&str] = &["x", "%0", "%1", "%2", "%%", "%"];

fn joined(parts: &'static [&'static str], count_max: usize) -> impl Strategy<Value = String> {
    vec(prop::sample::select(parts), 0..=count_max).prop_map(|parts| parts.concat())
}

#[test]
fn searches_have_the_results_of_luas_own() {
    let lua = Lua::new();
    let expected = lua.load(SEARCHES).set_name("@own").into_function().unwrap();
    let interpreter = Interpreter::new().unwrap();
    let chunk = interpreter.lua.load(SEARCHES).set_name("@sandboxed");
    let found = chunk
        .set_environment(interpreter.globals.clone())
        .into_function()
        .unwrap();
    let cases = (
        joined(TEXT_PARTS, 10),
        joined(PATTERN_PARTS, 5),
        -4..8,
        joined(TEMPLATE_PARTS, 3),
    );
    proptest!(ProptestConfig::with_cases(4000), |(case in cases)| {
        let results = |searches: &Function| {
            let text: mlua::LuaString = searches.call(case.clone()).unwrap();
            text.as_bytes().escape_ascii().to_string()
        };
        prop_assert_eq!(results(&found), results(&expected));
    });
}

#[test]
fn only_memory_that_a_script_still_holds_counts() {
    let interpreter = Interpreter::new().unwrap();
    let (lua, limits) = (&interpreter.lua, Rc::clone(&interpreter.limits));
    // The limits are not started, so no time decides.
    let megabyte = |number: u8| lua.create_string(vec![number; 1 << 20]).unwrap();
    let mut held: Vec<_> = (0..28).map(megabyte).collect();
    for number in 100..250 {
        drop(megabyte(number));
        limits.check(lua).unwrap();
    }
    held.extend((28..42).map(megabyte));
    assert!(
        limits
            .check(lua)
            .unwrap_err()
            .to_string()
            .contains("memory")
    );
}

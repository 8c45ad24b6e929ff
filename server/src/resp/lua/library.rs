//! Arguments and errors of library functions that are written in Rust, as Lua's own functions have them.

use std::fmt::Display;

use mlua::{Lua, LuaString, Value};

/// The name of every script in messages.
pub(super) const SCRIPT_NAME: &str = "@user_script";

/// An error without one of Redis' codes. A script's `pcall` returns it as it is.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct LibraryError(pub(super) String);

/// The error begins with the script's line, if the script has made the call.
pub(super) fn error(lua: &Lua, text: impl Display) -> mlua::Error {
    let line_at = |level| {
        lua.inspect_stack(level, |frame| {
            let is_script = frame.source().source.as_deref() == Some(SCRIPT_NAME);
            frame.current_line().filter(|_| is_script)
        })?
    };
    // A function of `sandbox.lua` may lie between.
    let text = match (1..=2).find_map(line_at) {
        Some(line) => format!("user_script:{line}: {text}"),
        None => text.to_string(),
    };
    mlua::Error::external(LibraryError(text))
}

pub(super) fn argument_error(lua: &Lua, function: &str, number: u32, text: &str) -> mlua::Error {
    error(
        lua,
        format!("bad argument #{number} to '{function}' ({text})"),
    )
}

/// A number is converted.
#[inline]
pub(super) fn string_argument(
    lua: &Lua,
    function: &str,
    number: u32,
    value: Value,
) -> mlua::Result<LuaString> {
    let kind = type_name(&value);
    let wrong = || {
        argument_error(
            lua,
            function,
            number,
            &format!("string expected, got {kind}"),
        )
    };
    lua.coerce_string(value)?.ok_or_else(wrong)
}

/// `None` for nil. A string is converted, and a fraction is cut off.
#[inline]
pub(super) fn integer_argument(
    lua: &Lua,
    function: &str,
    number: u32,
    value: Value,
) -> mlua::Result<Option<i64>> {
    let kind = type_name(&value);
    let wrong = || {
        argument_error(
            lua,
            function,
            number,
            &format!("number expected, got {kind}"),
        )
    };
    match value {
        Value::Nil => Ok(None),
        Value::Integer(integer) => Ok(Some(integer)),
        other => Ok(Some(lua.coerce_number(other)?.ok_or_else(wrong)? as i64)),
    }
}

/// As Lua's `type`.
pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) | Value::Error(_) | Value::Other(_) => "userdata",
        other => other.type_name(),
    }
}

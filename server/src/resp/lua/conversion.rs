//! Converts between Lua's values and the words and replies of commands.

use batchkv_protocol::limits::VALUE_BYTES_MAX;
use mlua::{Lua, Value};

use super::limits::NO_EFFECT;
use crate::resp::replies::Replies;
use crate::resp::{commands, parse};

/// Most bytes of a script's reply, and of the arguments or the reply of a command in it.
pub(super) const MESSAGE_BYTES_MAX: usize = 4 * VALUE_BYTES_MAX;
const DEPTH_MAX: usize = 64;

/// A number as the argument of a command. A whole one has neither a point nor an exponent, and zero has no sign.
pub(super) fn number_word(number: f64) -> Vec<u8> {
    if number == 0.0 {
        return b"0".into();
    }
    number.to_string().to_ascii_lowercase().into()
}

pub(super) fn too_long() -> String {
    format!(
        "ERR a command or a reply of a script may have up to {MESSAGE_BYTES_MAX} bytes and {DEPTH_MAX} levels"
    )
}

/// Converts the first of this server's own replies in `rest`, which are in RESP2.
pub(super) fn read_reply(lua: &Lua, rest: &mut &[u8]) -> mlua::Result<Value> {
    let end = rest
        .iter()
        .position(|byte| *byte == b'\r')
        .expect("a reply has a line");
    let (kind, line) = (rest[0], &rest[1..end]);
    *rest = &rest[end + 2..];
    Ok(match (kind, parse::integer(line)) {
        (b':', Some(number)) => Value::Number(number as f64),
        (b'$', Some(bytes @ 0..)) => {
            let (text, after) = rest.split_at(bytes as usize);
            *rest = &after[2..];
            Value::String(lua.create_string(text)?)
        }
        (b'*', Some(items)) => {
            let table = lua.create_table()?;
            (0..items).try_for_each(|_| table.raw_push(read_reply(lua, rest)?))?;
            Value::Table(table)
        }
        (b'+', _) => Value::Table(lua.create_table_from([("ok", lua.create_string(line)?)])?),
        (b'-', _) => Value::Table(lua.create_table_from([("err", lua.create_string(line)?)])?),
        _ => Value::Boolean(false),
    })
}

pub(super) fn write_reply(
    value: &Value,
    depth: usize,
    replies: &mut Replies<'_>,
) -> mlua::Result<()> {
    let refuse = || Err(mlua::Error::runtime(format!("{}. {NO_EFFECT}", too_long())));
    match value {
        Value::Boolean(true) => replies.integer(1),
        Value::Integer(number) => replies.signed(*number),
        Value::Number(number) => replies.signed(*number as i64),
        Value::String(text) => replies.text(&text.as_bytes()),
        Value::Table(_) if depth == DEPTH_MAX => return refuse(),
        Value::Table(table) => match (table.raw_get("err")?, table.raw_get("ok")?) {
            (Value::String(text), _) => replies.error(commands::printed(&text.as_bytes(), 1000)),
            (_, Value::String(text)) => replies.line(b'+', &text.as_bytes()),
            _ => {
                replies.array(table.sequence_values::<Value>().count());
                table
                    .sequence_values()
                    .try_for_each(|item| write_reply(&item?, depth + 1, replies))?;
            }
        },
        _ => replies.null(),
    }
    if replies.out.len() > MESSAGE_BYTES_MAX {
        refuse()
    } else {
        Ok(())
    }
}

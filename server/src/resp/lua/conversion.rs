//! Converts between Lua's values and the words and replies of commands.

use batchkv_protocol::limits::VALUE_BYTES_MAX;
use mlua::{Lua, Table, Value};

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
        Value::Table(table) => write_table(table, depth + 1, replies)?,
        _ => replies.null(),
    }
    if replies.out.len() > MESSAGE_BYTES_MAX {
        refuse()
    } else {
        Ok(())
    }
}

/// A table is an array, unless one of its fields names another type. Redis looks for them in this order.
fn write_table(table: &Table, depth: usize, replies: &mut Replies<'_>) -> mlua::Result<()> {
    if let Value::String(text) = table.raw_get("err")? {
        replies.error(commands::printed(&text.as_bytes(), 1000));
    } else if let Value::String(text) = table.raw_get("ok")? {
        replies.line(b'+', &text.as_bytes());
    } else if let Value::Number(_) | Value::Integer(_) = table.raw_get("double")? {
        write_number(
            b',',
            double_text(table.raw_get("double")?).as_bytes(),
            replies,
        );
    } else if let Value::String(text) = table.raw_get("big_number")? {
        write_number(b'(', &text.as_bytes(), replies);
    } else if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
        && let Value::String(format) = verbatim.raw_get("format")?
        && let Value::String(text) = verbatim.raw_get("string")?
    {
        replies.verbatim(commands::printed(&format.as_bytes(), 3), &text.as_bytes());
    } else if let Value::Table(map) = table.raw_get("map")? {
        replies.map(map.pairs::<Value, Value>().count());
        for pair in map.pairs() {
            let (key, value) = pair?;
            write_reply(&key, depth, replies)?;
            write_reply(&value, depth, replies)?;
        }
    } else if let Value::Table(set) = table.raw_get("set")? {
        replies.set(set.pairs::<Value, Value>().count());
        for pair in set.pairs::<Value, Value>() {
            write_reply(&pair?.0, depth, replies)?;
        }
    } else {
        replies.array(table.sequence_values::<Value>().count());
        for item in table.sequence_values() {
            write_reply(&item?, depth, replies)?;
        }
    }
    Ok(())
}

/// RESP2 has these numbers as strings.
fn write_number(kind: u8, digits: &[u8], replies: &mut Replies<'_>) {
    if replies.is_resp3 {
        replies.line(kind, digits);
    } else {
        replies.text(digits);
    }
}

/// The shortest digits that give the number back, with an exponent where Redis 7.2 has one.
fn double_text(number: f64) -> String {
    let plain = number.to_string().to_ascii_lowercase();
    let scientific = format!("{number:e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return plain;
    };
    if number.fract() == 0.0 && number.abs() <= (i64::MAX / 2) as f64 {
        return format!("{number:.0}");
    }
    let exponent: i32 = exponent.parse().expect("Rust has written the exponent");
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    let last_digit_exponent = exponent + 1 - digits;
    if (-6..=7).contains(&last_digit_exponent) || exponent.abs() < 4 {
        return plain;
    }
    format!("{mantissa}e{exponent:+}")
}

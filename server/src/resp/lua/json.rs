//! `cjson.encode` and `cjson.decode`, with the default settings of Redis' cjson.

use std::cell::Cell;
use std::fmt;
use std::rc::Rc;

use mlua::{Lua, Table, Value};
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};

use super::library::{self, string_argument, type_name};
use super::limits::{Limits, MEMORY_BYTES_MAX};

/// serde_json's limit. Each level takes space on the thread's stack.
const DEPTH_MAX: usize = 127;
/// The work of one value, in steps of a search.
const VALUE_STEPS: usize = 32;
/// An array longer than this must have values at half of its places.
const SPARSE_LENGTH_MAX: i64 = 10;

/// The table `cjson`.
pub(super) fn functions(lua: &Lua, limits: &Rc<Limits>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.set("null", Value::NULL)?;
    let state = Rc::clone(limits);
    let encode = move |lua: &Lua, value: Value| {
        let mut encoder = Encoder {
            lua,
            limits: &state,
            out: Vec::new(),
        };
        encoder.value(value, 0)?;
        lua.create_string(encoder.out)
    };
    table.set("encode", lua.create_function(encode)?)?;
    let state = Rc::clone(limits);
    let decode = move |lua: &Lua, text: Value| {
        decode(
            lua,
            &state,
            &string_argument(lua, "decode", 1, text)?.as_bytes(),
        )
    };
    table.set("decode", lua.create_function(decode)?)?;
    Ok(table)
}

fn too_deep(lua: &Lua, limits: &Limits) -> mlua::Error {
    limits.note_refusal();
    library::error(
        lua,
        format_args!("cjson allows up to {DEPTH_MAX} levels of nesting"),
    )
}

/// serde_json's encoder would differ in escapes, in numbers, and for strings that are no UTF-8.
struct Encoder<'a> {
    lua: &'a Lua,
    limits: &'a Limits,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: Value, depth: usize) -> mlua::Result<()> {
        self.limits.spend(VALUE_STEPS)?;
        match value {
            Value::Nil => self.push(b"null"),
            _ if value.is_null() => self.push(b"null"),
            Value::Boolean(true) => self.push(b"true"),
            Value::Boolean(false) => self.push(b"false"),
            Value::Integer(_) | Value::Number(_) => self.number(value),
            Value::String(text) => self.string(&text.as_bytes()),
            Value::Table(_) if depth == DEPTH_MAX => Err(too_deep(self.lua, self.limits)),
            Value::Table(table) => match self.array_length(&table)? {
                0 => self.object(&table, depth + 1),
                length => self.array(&table, length, depth + 1),
            },
            other => Err(self.refusal(type_name(&other), "type not supported")),
        }
    }

    fn refusal(&self, kind: &str, reason: &str) -> mlua::Error {
        library::error(self.lua, format_args!("Cannot serialise {kind}: {reason}"))
    }

    fn push(&mut self, bytes: &[u8]) -> mlua::Result<()> {
        if self.out.len() + bytes.len() > MEMORY_BYTES_MAX {
            return Err(self.limits.end_for_memory());
        }
        self.out.extend_from_slice(bytes);
        self.limits.spend(bytes.len())
    }

    /// With 14 digits, as Lua's `tostring`.
    fn number(&mut self, number: Value) -> mlua::Result<()> {
        let is_finite = number.as_number().is_none_or(f64::is_finite);
        match self.lua.coerce_string(number)? {
            Some(digits) if is_finite => self.push(&digits.as_bytes()),
            _ => Err(self.refusal("number", "must not be NaN or Inf")),
        }
    }

    fn string(&mut self, mut text: &[u8]) -> mlua::Result<()> {
        let is_escaped = |byte: &u8| byte.is_ascii_control() || matches!(byte, b'"' | b'\\' | b'/');
        self.push(b"\"")?;
        while let Some(at) = text.iter().position(is_escaped) {
            self.push(&text[..at])?;
            match text[at] {
                0x08 => self.push(b"\\b")?,
                b'\t' => self.push(b"\\t")?,
                b'\n' => self.push(b"\\n")?,
                0x0c => self.push(b"\\f")?,
                b'\r' => self.push(b"\\r")?,
                byte @ (b'"' | b'\\' | b'/') => self.push(&[b'\\', byte])?,
                byte => self.push(format!("\\u{byte:04x}").as_bytes())?,
            }
            text = &text[at + 1..];
        }
        self.push(text)?;
        self.push(b"\"")
    }

    /// The highest key, if all keys are whole numbers from 1 on. Otherwise 0.
    fn array_length(&self, table: &Table) -> mlua::Result<i64> {
        let mut length = 0;
        let mut items = 0;
        for pair in table.pairs::<Value, Value>() {
            self.limits.spend(VALUE_STEPS)?;
            let (Value::Integer(key @ 1..), _) = pair? else {
                return Ok(0);
            };
            length = key.max(length);
            items += 1;
        }
        if length > SPARSE_LENGTH_MAX.max(2 * items) {
            return Err(self.refusal("table", "excessively sparse array"));
        }
        Ok(length)
    }

    fn array(&mut self, table: &Table, length: i64, depth: usize) -> mlua::Result<()> {
        for index in 1..=length {
            self.push(if index == 1 { b"[" } else { b"," })?;
            self.value(table.raw_get(index)?, depth)?;
        }
        self.push(b"]")
    }

    fn object(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        self.push(b"{")?;
        for (number, pair) in table.pairs::<Value, Value>().enumerate() {
            let (key, value) = pair?;
            if number > 0 {
                self.push(b",")?;
            }
            let kind = type_name(&key);
            let Some(name) = self.lua.coerce_string(key)? else {
                return Err(self.refusal(kind, "table key must be a number or string"));
            };
            self.string(&name.as_bytes())?;
            self.push(b":")?;
            self.value(value, depth)?;
        }
        self.push(b"}")
    }
}

fn decode(lua: &Lua, limits: &Limits, text: &[u8]) -> mlua::Result<Value> {
    let failure = Cell::new(None);
    let decoder = Decoder {
        lua,
        limits,
        failure: &failure,
    };
    let mut reader = serde_json::Deserializer::from_slice(text);
    let decoded = decoder.deserialize(&mut reader);
    let error = match decoded.and_then(|value| reader.end().map(|()| value)) {
        Ok(value) => return Ok(value),
        Err(error) => error.to_string(),
    };
    if let Some(failure) = failure.take() {
        return Err(failure);
    }
    if error.starts_with("recursion limit") {
        return Err(too_deep(lua, limits));
    }
    let is_lenient = |start: &&str| error.starts_with(*start);
    // Redis' cjson takes all these.
    if str::from_utf8(text).is_err()
        || ["control character", "number out of range", "invalid number"]
            .iter()
            .any(is_lenient)
    {
        limits.note_refusal();
    }
    Err(library::error(
        lua,
        format_args!("Expected JSON in UTF-8 but found: {error}"),
    ))
}

#[derive(Clone, Copy)]
struct Decoder<'a> {
    lua: &'a Lua,
    limits: &'a Limits,
    /// Lua's error, which serde's errors cannot carry.
    failure: &'a Cell<Option<mlua::Error>>,
}

impl Decoder<'_> {
    fn pass<T, E: de::Error>(self, result: mlua::Result<T>) -> Result<T, E> {
        result.map_err(|error| {
            self.failure.set(Some(error));
            E::custom("the script has failed")
        })
    }
}

impl<'de> DeserializeSeed<'de> for Decoder<'_> {
    type Value = Value;

    fn deserialize<D: de::Deserializer<'de>>(self, reader: D) -> Result<Value, D::Error> {
        self.pass(self.limits.spend(VALUE_STEPS))?;
        reader.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Decoder<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::NULL)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Boolean(value))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Number(number as f64))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(Value::Number(number as f64))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(Value::Number(number))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Value, E> {
        self.pass(self.lua.create_string(text).map(Value::String))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let table = self.pass(self.lua.create_table())?;
        let mut index = 0_i64;
        while let Some(item) = items.next_element_seed(self)? {
            index += 1;
            self.pass(table.raw_set(index, item))?;
        }
        Ok(Value::Table(table))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let table = self.pass(self.lua.create_table())?;
        while let Some((name, value)) = entries.next_entry_seed(self, self)? {
            self.pass(table.raw_set(name, value))?;
        }
        Ok(Value::Table(table))
    }
}

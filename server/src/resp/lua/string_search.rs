//! `string.find`, `match`, `gmatch` and `gsub`, on our own matcher. `sandbox.lua` completes the last two.
//!
//! A call from Lua into Rust takes a microsecond, too long for each word of a large value. So `gmatch`, and `gsub` with a function
//! or a table, use Lua's own matcher where a rehearsal with ours has shown that it ends soon.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;

use mlua::{Function, Lua, LuaString, MultiValue, Table, Value};

use super::library::{self, argument_error, integer_argument, string_argument, type_name};
use super::limits::{Limits, MEMORY_BYTES_MAX};
use super::matcher::{Capture, Matcher, SearchError, StepMeter, StepsLeft};
use super::pattern::{self, Pattern};

const PATTERN_BYTES_MAX: usize = 64 << 10;
/// A parsed pattern takes this many times as much memory, outside the interpreter.
const PARSED_FACTOR: usize = 40;
/// Lua's matcher recurses for each item of a pattern.
const REHEARSED_PATTERN_BYTES_MAX: usize = 128;
/// The work that Lua's matcher may do for each byte of a text. A step counts as the pattern's length and
/// [`STEP_WORK`], since Lua reads a set anew for each byte. A unit is about a nanosecond at most.
const WORK_PER_BYTE: usize = 128;
/// The longest value. One call of Lua's matcher on a longer text could take as long as the time limit.
const REHEARSED_TEXT_BYTES_MAX: usize = 1 << 20;
const STEP_WORK: usize = 8;
/// Without any of these bytes, `find` searches for plain text.
const SPECIAL_BYTES: &[u8] = b"^$*+?.([%-";

/// The state of one interpreter's searches.
struct Searches {
    limits: Rc<Limits>,
    /// Loops use one pattern many times.
    last: RefCell<(Vec<u8>, Rc<Pattern>)>,
    /// The patterns and the results so far of the calls of `gsub` that wait for a script's function.
    waiting_bytes: Cell<usize>,
    /// Lua's own `pcall`.
    protected_call: Function,
}

/// The argument of `gsub`.
enum Replacement {
    Template(LuaString),
    Table(Table),
    Function(Function),
}

/// A text with its latest match.
struct Match<'a> {
    text: &'a [u8],
    whole: Range<usize>,
    captures: &'a [Capture],
}

/// The functions, by their names.
pub(super) fn functions(lua: &Lua, limits: &Rc<Limits>) -> mlua::Result<Table> {
    let searches = Rc::new(Searches {
        limits: Rc::clone(limits),
        last: RefCell::default(),
        waiting_bytes: Cell::new(0),
        protected_call: lua.globals().get("pcall")?,
    });
    let table = lua.create_table()?;
    let state = Rc::clone(&searches);
    let find = move |lua: &Lua, arguments| state.find(lua, arguments);
    table.set("find", lua.create_function(find)?)?;
    let state = Rc::clone(&searches);
    let first_match = move |lua: &Lua, arguments| state.first_match(lua, arguments);
    table.set("match", lua.create_function(first_match)?)?;
    let state = Rc::clone(&searches);
    let next_match = move |lua: &Lua, arguments| state.next_match(lua, arguments);
    table.set("next_match", lua.create_function(next_match)?)?;
    let state = Rc::clone(&searches);
    let ends_soon = move |lua: &Lua, arguments| state.ends_soon(lua, arguments);
    table.set("ends_soon", lua.create_function(ends_soon)?)?;
    let replace = move |lua: &Lua, arguments| searches.replace(lua, arguments);
    table.set("replace", lua.create_function(replace)?)?;
    Ok(table)
}

impl Searches {
    fn find(
        &self,
        lua: &Lua,
        (text, source, start, plain): (Value, Value, Value, Value),
    ) -> mlua::Result<MultiValue> {
        let text = string_argument(lua, "find", 1, text)?.as_bytes();
        let source = string_argument(lua, "find", 2, source)?.as_bytes();
        let from = start_offset(integer_argument(lua, "find", 3, start)?, text.len());
        let is_special = |byte| SPECIAL_BYTES.contains(byte);
        let is_plain = is_true(&plain) || !pattern::effective(&source).iter().any(is_special);
        let bounds = |whole: Range<usize>| [whole.start + 1, whole.end].map(integer);
        if is_plain {
            let found = memchr::memmem::find(&text[from..], &source);
            let whole = found.map(|at| from + at..from + at + source.len());
            return Ok(whole.map_or_else(no_match, |it| bounds(it).into_iter().collect()));
        }
        self.search(lua, &text, &source, from, |found| {
            let captures = (0..found.captures.len()).map(|number| found.capture(lua, number));
            let bounds = bounds(found.whole.clone()).map(Ok);
            bounds.into_iter().chain(captures).collect()
        })
    }

    fn first_match(
        &self,
        lua: &Lua,
        (text, source, start): (Value, Value, Value),
    ) -> mlua::Result<MultiValue> {
        let text = string_argument(lua, "match", 1, text)?.as_bytes();
        let source = string_argument(lua, "match", 2, source)?.as_bytes();
        let from = start_offset(integer_argument(lua, "match", 3, start)?, text.len());
        self.search(lua, &text, &source, from, |found| found.values(lua))
    }

    /// The `results` of the first match, or nil.
    fn search(
        &self,
        lua: &Lua,
        text: &[u8],
        source: &[u8],
        from: usize,
        results: impl FnOnce(&Match<'_>) -> mlua::Result<MultiValue>,
    ) -> mlua::Result<MultiValue> {
        let (source, is_anchored) = without_anchor(source);
        let pattern = self.parse(lua, source)?;
        let mut matcher = Matcher::new(&pattern, text, &*self.limits);
        let found = self.next(lua, &mut matcher, text, from, is_anchored)?;
        found.map_or_else(|| Ok(no_match()), |found| results(&found))
    }

    /// Whether Lua's own matcher finds all matches in a short time.
    fn ends_soon(&self, lua: &Lua, arguments: (Value, Value)) -> mlua::Result<bool> {
        let (Value::String(text), Value::String(source)) = arguments else {
            return Ok(false);
        };
        let text = text.as_bytes();
        let source = source.as_bytes();
        if text.len() > REHEARSED_TEXT_BYTES_MAX {
            return Ok(false);
        }
        // An anchor means one thing to `gsub`, and another to `gmatch`.
        if source.len() > REHEARSED_PATTERN_BYTES_MAX || source.starts_with(b"^") {
            return Ok(false);
        }
        let pattern = self.parse(lua, &source)?;
        let work = WORK_PER_BYTE * text.len();
        let steps = work / (STEP_WORK + source.len());
        let meter = StepsLeft(Cell::new(steps));
        let has_ended = Matcher::new(&pattern, &text, &meter).rehearse();
        self.limits.spend(steps - meter.0.get())?;
        Ok(has_ended)
    }

    /// One iteration of `gmatch`: the offset for the next iteration and the captures, or nil.
    fn next_match(
        &self,
        lua: &Lua,
        (text, source, from): (Value, Value, usize),
    ) -> mlua::Result<MultiValue> {
        let text = string_argument(lua, "gmatch", 1, text)?.as_bytes();
        let source = string_argument(lua, "gmatch", 2, source)?.as_bytes();
        let pattern = self.parse(lua, &source)?;
        let mut matcher = Matcher::new(&pattern, &text, &*self.limits);
        let Some(found) = self.next(lua, &mut matcher, &text, from, false)? else {
            return Ok(no_match());
        };
        let mut values = found.values(lua)?;
        values.push_front(integer(found.next_start()));
        Ok(values)
    }

    /// `gsub`. If the script's function fails, it returns nil and that error, which so keeps its type.
    fn replace(
        &self,
        lua: &Lua,
        (text, source, replacement, count_max): (Value, Value, Value, Value),
    ) -> mlua::Result<(Value, Value)> {
        let text = string_argument(lua, "gsub", 1, text)?.as_bytes();
        let source = string_argument(lua, "gsub", 2, source)?.as_bytes();
        let count_max = integer_argument(lua, "gsub", 4, count_max)?.unwrap_or(i64::MAX);
        let replacement = Replacement::of(lua, replacement)?;
        let (source, is_anchored) = without_anchor(&source);
        let count_max = if is_anchored {
            count_max.min(1)
        } else {
            count_max
        };
        let pattern = self.parse(lua, source)?;
        let mut matcher = Matcher::new(&pattern, &text, &*self.limits);
        let pattern_bytes = PARSED_FACTOR * source.len();
        let mut out = Vec::new();
        let mut count = 0;
        let mut copied = 0;
        let mut from = 0;
        while count < count_max
            && let Some(found) = self.next(lua, &mut matcher, &text, from, is_anchored)?
        {
            self.append(&text[copied..found.whole.start], &mut out)?;
            if let Err(problem) =
                self.substitute(lua, &replacement, &found, pattern_bytes, &mut out)?
            {
                return Ok((Value::Nil, problem));
            }
            count += 1;
            copied = found.whole.end;
            from = found.next_start();
        }
        out.extend_from_slice(&text[copied..]);
        Ok((
            Value::String(lua.create_string(out)?),
            Value::Integer(count),
        ))
    }

    /// Appends the replacement of a match. The inner error is that of the script's function.
    fn substitute(
        &self,
        lua: &Lua,
        replacement: &Replacement,
        found: &Match<'_>,
        pattern_bytes: usize,
        out: &mut Vec<u8>,
    ) -> mlua::Result<Result<(), Value>> {
        let value = match replacement {
            Replacement::Template(template) => {
                return self.expand(lua, &template.as_bytes(), found, out).map(Ok);
            }
            Replacement::Table(table) => table.raw_get(found.capture(lua, 0)?)?,
            Replacement::Function(function) => {
                let outer_bytes = self.waiting_bytes.get();
                let arguments = (function, found.values(lua)?);
                self.waiting_bytes
                    .set(outer_bytes + pattern_bytes + out.len());
                let called = self.protected_call.call::<(bool, Value)>(arguments);
                self.waiting_bytes.set(outer_bytes);
                // A library's function runs no instruction that the interpreter would count.
                self.limits.check(lua)?;
                match called? {
                    (true, value) => value,
                    (false, problem) => return Ok(Err(problem)),
                }
            }
        };
        if !is_true(&value) {
            return self.append(&found.text[found.whole.clone()], out).map(Ok);
        }
        let kind = type_name(&value);
        let invalid = || library::error(lua, format_args!("invalid replacement value (a {kind})"));
        let text = lua.coerce_string(value)?.ok_or_else(invalid)?;
        self.append(&text.as_bytes(), out).map(Ok)
    }

    /// Appends a template, with captures for `%0` to `%9`.
    fn expand(
        &self,
        lua: &Lua,
        mut template: &[u8],
        found: &Match<'_>,
        out: &mut Vec<u8>,
    ) -> mlua::Result<()> {
        while let Some(at) = memchr::memchr(b'%', template) {
            self.append(&template[..at], out)?;
            // After a final `%`, Lua reads the zero that ends the string.
            match template.get(at + 1).copied().unwrap_or(0) {
                b'0' => self.append(&found.text[found.whole.clone()], out)?,
                digit @ b'1'..=b'9' => match found.part(lua, usize::from(digit - b'1'))? {
                    Part::Text(text) => self.append(text, out)?,
                    Part::Position(position) => {
                        self.append(position.to_string().as_bytes(), out)?
                    }
                },
                other => self.append(&[other], out)?,
            }
            template = template.get(at + 2..).unwrap_or_default();
        }
        self.append(template, out)
    }

    #[inline]
    fn append(&self, bytes: &[u8], out: &mut Vec<u8>) -> mlua::Result<()> {
        if self.waiting_bytes.get() + out.len() + bytes.len() > MEMORY_BYTES_MAX {
            return Err(self.limits.end_for_memory());
        }
        out.extend_from_slice(bytes);
        self.limits.spend(1 + bytes.len())
    }

    fn parse(&self, lua: &Lua, source: &[u8]) -> mlua::Result<Rc<Pattern>> {
        let source = pattern::effective(source);
        if source.len() > PATTERN_BYTES_MAX {
            self.limits.note_refusal();
            let bytes = source.len();
            let text =
                format!("the pattern has {bytes} bytes; allowed are up to {PATTERN_BYTES_MAX}");
            return Err(library::error(lua, text));
        }
        self.limits.spend(source.len())?;
        let mut last = self.last.borrow_mut();
        if last.0 != source {
            *last = (source.to_vec(), Rc::new(Pattern::parse(source)));
        }
        Ok(Rc::clone(&last.1))
    }

    fn next<'m>(
        &self,
        lua: &Lua,
        matcher: &'m mut Matcher<'_, impl StepMeter>,
        text: &'m [u8],
        from: usize,
        is_anchored: bool,
    ) -> mlua::Result<Option<Match<'m>>> {
        match matcher.find(from, is_anchored) {
            Ok(whole) => Ok(whole.map(|whole| Match {
                text,
                whole,
                captures: &matcher.captures,
            })),
            Err(SearchError::Malformed(text)) => Err(library::error(lua, text)),
            Err(SearchError::Interrupted) => Err(self.limits.end_for_time()),
        }
    }
}

impl Replacement {
    fn of(lua: &Lua, value: Value) -> mlua::Result<Self> {
        match value {
            Value::Table(table) => Ok(Self::Table(table)),
            Value::Function(function) => Ok(Self::Function(function)),
            other => {
                let wrong = || argument_error(lua, "gsub", 3, "string/function/table expected");
                lua.coerce_string(other)?
                    .map(Self::Template)
                    .ok_or_else(wrong)
            }
        }
    }
}

/// A capture as scripts see it.
enum Part<'a> {
    Text(&'a [u8]),
    /// Counts from 1.
    Position(usize),
}

impl Match<'_> {
    /// The whole match stands in for the first capture of a pattern that has none.
    fn part(&self, lua: &Lua, number: usize) -> mlua::Result<Part<'_>> {
        match self.captures.get(number) {
            Some(Capture::Text(range)) => Ok(Part::Text(&self.text[range.clone()])),
            Some(Capture::Position(offset)) => Ok(Part::Position(offset + 1)),
            Some(Capture::Unfinished(_)) => Err(library::error(lua, "unfinished capture")),
            None if number == 0 => Ok(Part::Text(&self.text[self.whole.clone()])),
            None => Err(library::error(lua, "invalid capture index")),
        }
    }

    fn capture(&self, lua: &Lua, number: usize) -> mlua::Result<Value> {
        Ok(match self.part(lua, number)? {
            Part::Text(text) => Value::String(lua.create_string(text)?),
            Part::Position(position) => integer(position),
        })
    }

    fn values(&self, lua: &Lua) -> mlua::Result<MultiValue> {
        let numbers = 0..self.captures.len().max(1);
        numbers.map(|number| self.capture(lua, number)).collect()
    }

    /// After an empty match the search moves on by one byte.
    fn next_start(&self) -> usize {
        self.whole.end + usize::from(self.whole.is_empty())
    }
}

fn without_anchor(source: &[u8]) -> (&[u8], bool) {
    let rest = source.strip_prefix(b"^");
    (rest.unwrap_or(source), rest.is_some())
}

/// A position counts from 1, or from the end if it is negative.
fn start_offset(position: Option<i64>, text_bytes: usize) -> usize {
    let offset = match position.unwrap_or(1) {
        position @ ..0 => position + text_bytes as i64,
        position => position - 1,
    };
    offset.clamp(0, text_bytes as i64) as usize
}

fn is_true(value: &Value) -> bool {
    !matches!(value, Value::Nil | Value::Boolean(false))
}

fn integer(number: usize) -> Value {
    Value::Integer(number as i64)
}

fn no_match() -> MultiValue {
    MultiValue::from_vec(vec![Value::Nil])
}

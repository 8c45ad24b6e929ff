//! Runs scripts on a buffered record. Each thread has one interpreter, whose globals `sandbox.lua` defines.
//!
//! | job | modules |
//! |---|---|
//! | `redis.call` | `execution`, `conversion` |
//! | end a script at its limits | `limits`, `time_limit` |
//! | searches that those limits can interrupt | `string_search`, `matcher`, `pattern`, `byte_set` |
//! | `cjson` | `json` |

mod byte_set;
mod conversion;
mod execution;
mod json;
mod library;
mod limits;
mod matcher;
mod pattern;
mod shebang;
mod string_search;
#[cfg(test)]
mod tests;
mod time_limit;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use batchkv_security::Rights;
use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value};

use self::conversion::{read_reply, write_reply};
use self::execution::Execution;
pub(super) use self::execution::SECOND_KEY;
use self::library::{LibraryError, SCRIPT_NAME};
use self::limits::{ALLOCATED_BYTES_MAX, Limits, NO_EFFECT};
use self::shebang::Writes;
use super::buffered_record::BufferedRecord;
use super::replies::{Error, Replies};

/// An interpreter with more memory is replaced. That bounds its compiled scripts, and leaves the rest to the next script.
const KEPT_BYTES_MAX: usize = 4 << 20;

thread_local! {
    static INTERPRETER: Cell<Option<Box<Interpreter>>> = const { Cell::new(None) };
}

#[derive(Default)]
pub(super) struct Script {
    pub(super) sha: String,
    pub(super) source: Vec<u8>,
    /// The length of the source's `#!lua` line.
    code_start: usize,
    writes: Writes,
}

impl Script {
    /// Checks that a script compiles.
    pub(super) fn new(sha: String, source: &[u8]) -> Result<Self, Error> {
        let (writes, code) = shebang::split(source)?;
        let script = Self {
            sha,
            source: source.to_vec(),
            code_start: source.len() - code.len(),
            writes,
        };
        with_interpreter(|interpreter| interpreter.compile(&script).map(drop))?;
        Ok(script)
    }
}

/// A script with its arguments. The first `keys` of them name its key.
pub(super) struct Invocation {
    pub(super) script: Arc<Script>,
    pub(super) keys: usize,
    pub(super) arguments: Vec<Vec<u8>>,
    pub(super) is_read_only: bool,
}

impl Invocation {
    pub(super) fn key(&self) -> &[u8] {
        self.arguments[..self.keys].first().map_or(&[], |key| key)
    }
}

struct Interpreter {
    compiled: HashMap<String, Function, ahash::RandomState>,
    globals: Table,
    runner: Function,
    execution: SharedExecution,
    limits: Rc<Limits>,
    lua: Lua,
}

/// Has a value while a script runs.
type SharedExecution = Rc<RefCell<Option<Execution>>>;

pub(super) fn sha(source: &[u8]) -> String {
    sha1_smol::Sha1::from(source).digest().to_string()
}

/// Runs a script, and writes its reply.
pub(super) fn run(
    invocation: &Invocation,
    record: &mut BufferedRecord,
    rights: Rights,
    replies: &mut Replies<'_>,
) -> Result<(), Error> {
    let writes = invocation.script.writes;
    if invocation.is_read_only && writes == Writes::Yes {
        return Err("ERR Can not execute a script with write flag using *_ro command.".into());
    }
    record.has_met_limit = false;
    let execution = Execution {
        key: invocation.key().to_vec(),
        record: record.clone(),
        rights,
        is_read_only: invocation.is_read_only || writes == Writes::No,
    };
    with_interpreter(|interpreter| {
        interpreter.execution.replace(Some(execution));
        let result = interpreter.call(invocation);
        let ended = interpreter.execution.take().expect("it was set above");
        let (is_ok, value, line) = result?;
        if is_ok {
            write_reply(&value, 0, replies)?;
            *record = ended.record;
            return Ok(());
        }
        let text = value.to_string()?;
        if text.trim_start_matches("ERR ") == "not enough memory" {
            return Err(mlua::Error::MemoryError(text));
        }
        let text = format!(
            "{text:.1000} script: {}, on @user_script:{line}.",
            invocation.script.sha
        );
        if interpreter.limits.has_refused() || ended.record.has_met_limit {
            return fail(format!("{text} {NO_EFFECT}"));
        }
        *record = ended.record;
        fail(text)
    })
}

fn with_interpreter(work: impl FnOnce(&mut Interpreter) -> mlua::Result<()>) -> Result<(), Error> {
    let mut interpreter = INTERPRETER
        .take()
        .map_or_else(|| Interpreter::new().map(Box::new), Ok)
        .map_err(|it| message(&it))?;
    let result = work(&mut interpreter).map_err(|error| message(&error).into());
    INTERPRETER.set((interpreter.lua.used_memory() <= KEPT_BYTES_MAX).then_some(interpreter));
    result
}

fn fail<T>(text: String) -> mlua::Result<T> {
    Err(mlua::Error::RuntimeError(text))
}

/// The text of an error reply.
fn message(error: &mlua::Error) -> String {
    match error {
        mlua::Error::CallbackError { cause, .. } => message(cause),
        mlua::Error::RuntimeError(text) => text.clone(),
        mlua::Error::SyntaxError { message, .. } => {
            format!("ERR Error compiling script (new function): {message}")
        }
        mlua::Error::MemoryError(_) => limits::out_of_memory(),
        other => format!("ERR {other}"),
    }
}

/// The text of an error that Rust or a script has raised with a value other than a string, and whether it has one of Redis' codes.
fn text_of(problem: Value, limits: &Limits) -> (Option<String>, bool) {
    let mut error = match &problem {
        Value::Error(error) => &**error,
        Value::Table(table) => return (table.raw_get("err").ok(), true),
        _ => return (None, false),
    };
    while let mlua::Error::CallbackError { cause, .. } = error {
        error = cause;
    }
    if matches!(error, mlua::Error::MemoryError(_)) {
        limits.end_for_memory();
    }
    match error.downcast_ref() {
        Some(LibraryError(text)) => (Some(text.clone()), false),
        None => (Some(message(error)), true),
    }
}

/// The table `redis`, as far as it is written in Rust.
fn redis_functions(
    lua: &Lua,
    execution: &SharedExecution,
    limits: &Rc<Limits>,
) -> mlua::Result<Table> {
    let redis = lua.create_table()?;
    for (name, raises) in [("call", true), ("pcall", false)] {
        let execution = Rc::clone(execution);
        let limits = Rc::clone(limits);
        let call = move |lua: &Lua, words: MultiValue| {
            let mut execution = execution.borrow_mut();
            let execution = execution.as_mut().expect("only scripts call commands");
            let reply = Replies::collect(false, |replies| execution.call(&words, &limits, replies));
            limits.check_fatal()?;
            match &reply[..] {
                [b'-', text @ .., _, _] if raises => fail(String::from_utf8_lossy(text).into()),
                mut reply => read_reply(lua, &mut reply),
            }
        };
        redis.set(name, lua.create_function(call)?)?;
    }
    let sha1hex = |_: &Lua, text: LuaString| Ok(sha(&text.as_bytes()));
    redis.set("sha1hex", lua.create_function(sha1hex)?)?;
    Ok(redis)
}

impl Interpreter {
    fn new() -> mlua::Result<Self> {
        let lua = Lua::new_with(
            StdLib::STRING | StdLib::TABLE | StdLib::MATH,
            LuaOptions::default(),
        )?;
        let execution = SharedExecution::default();
        let limits = Rc::new(Limits::default());
        let state = Rc::clone(&limits);
        let check_limits = lua.create_function(move |lua, ()| state.check(lua))?;
        let state = Rc::clone(&limits);
        let note_refusal = lua.create_function(move |_, ()| {
            state.note_refusal();
            Ok(())
        })?;
        let state = Rc::clone(&limits);
        let text_of = lua.create_function(move |_, problem| Ok(text_of(problem, &state)))?;
        let sandbox = lua.load(include_str!("sandbox.lua")).set_name("@sandbox");
        let (globals, runner) = sandbox.call((
            redis_functions(&lua, &execution, &limits)?,
            json::functions(&lua, &limits)?,
            string_search::functions(&lua, &limits)?,
            check_limits,
            note_refusal,
            text_of,
        ))?;
        lua.set_memory_limit(ALLOCATED_BYTES_MAX)?;
        Ok(Self {
            compiled: HashMap::default(),
            globals,
            runner,
            execution,
            limits,
            lua,
        })
    }

    /// Returns whether the script has succeeded, its result or its error, and the error's line.
    fn call(&mut self, invocation: &Invocation) -> mlua::Result<(bool, Value, u32)> {
        let script = self.compile(&invocation.script)?;
        let lua = &self.lua;
        let table = |words: &[Vec<u8>]| {
            let table = lua.create_table_with_capacity(words.len(), 0)?;
            words
                .iter()
                .try_for_each(|word| table.raw_push(lua.create_string(word)?))
                .map(|()| table)
        };
        let (keys, arguments) = invocation.arguments.split_at(invocation.keys);
        let arguments = (script, table(keys)?, table(arguments)?);
        self.limits.start(lua)?;
        let result = self.runner.call(arguments);
        self.limits.stop(lua)?;
        result
    }

    fn compile(&mut self, script: &Script) -> mlua::Result<Function> {
        // Each takes a slot of a Lua stack, which has 8,000.
        const COMPILED_MAX: usize = 1000;
        if let Some(function) = self.compiled.get(&script.sha) {
            return Ok(function.clone());
        }
        if self.compiled.len() == COMPILED_MAX {
            self.compiled.clear();
        }
        let chunk = self
            .lua
            .load(&script.source[script.code_start..])
            .set_name(SCRIPT_NAME)
            .set_mode(ChunkMode::Text);
        let function = chunk
            .set_environment(self.globals.clone())
            .into_function()?;
        self.compiled.insert(script.sha.clone(), function.clone());
        Ok(function)
    }
}

//! Runs scripts on a buffered record. Each thread has one interpreter, whose globals `sandbox.lua` defines.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use batchkv_protocol::limits::VALUE_BYTES_MAX;
use batchkv_security::Rights;
use mlua::chunk::ChunkMode;
use mlua::{
    Function, HookTriggers, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value, VmState,
};

use super::buffered_record::BufferedRecord;
use super::commands::{self, Command};
use super::connection_commands::stateless;
use super::parse;
use super::replies::{Error, Replies};
use super::script_time::{self, ScriptTime};

pub(super) const SECOND_KEY: &str =
    "ERR a script may use only one key, and must name it in KEYS. This one had no effect";
/// Redis has none of our limits, so no script is written to survive a stop at one of them.
const NO_EFFECT: &str = "The script had no effect";
const MEMORY_BYTES_MAX: usize = 32 << 20;
/// An interpreter with more memory is replaced. That bounds its compiled scripts, and leaves the rest to the next script.
const KEPT_BYTES_MAX: usize = 4 << 20;
/// Most bytes of a script's reply, and of the arguments or the reply of a command in it.
const MESSAGE_BYTES_MAX: usize = 4 * VALUE_BYTES_MAX;
const DEPTH_MAX: usize = 64;

thread_local! {
    static INTERPRETER: Cell<Option<Box<Interpreter>>> = const { Cell::new(None) };
}

#[derive(Default)]
pub(super) struct Script {
    pub(super) sha: String,
    pub(super) source: Vec<u8>,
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
    running: Rc<RunState>,
    lua: Lua,
}

/// The state that an interpreter shares with its callbacks.
#[derive(Default)]
struct RunState {
    execution: RefCell<Option<Execution>>,
    /// The instructions between two checks of the limits.
    check_instructions: Cell<u32>,
}

/// The state of the running script.
struct Execution {
    key: Vec<u8>,
    record: BufferedRecord,
    rights: Rights,
    is_read_only: bool,
    time: ScriptTime,
    /// Whether a function has refused its arguments for their size, or the script has used a command or library that is missing here.
    has_met_limit: bool,
    /// An error that the script cannot catch.
    fatal: Option<String>,
}

pub(super) fn sha(source: &[u8]) -> String {
    sha1_smol::Sha1::from(source).digest().to_string()
}

/// Checks that a script compiles.
pub(super) fn check(script: &Script) -> Result<(), Error> {
    with_interpreter(|interpreter| interpreter.compile(script).map(drop))
}

/// Runs a script, and writes its reply.
pub(super) fn run(
    invocation: &Invocation,
    record: &mut BufferedRecord,
    rights: Rights,
    replies: &mut Replies<'_>,
) -> Result<(), Error> {
    with_interpreter(|interpreter| {
        let script = interpreter.compile(&invocation.script)?;
        let Interpreter {
            lua,
            runner,
            running,
            ..
        } = interpreter;
        let table = |words: &[Vec<u8>]| {
            let table = lua.create_table_with_capacity(words.len(), 0)?;
            words
                .iter()
                .try_for_each(|word| table.raw_push(lua.create_string(word)?))
                .map(|()| table)
        };
        let (keys, arguments) = invocation.arguments.split_at(invocation.keys);
        let arguments = (script, table(keys)?, table(arguments)?);
        record.has_met_limit = false;
        running.execution.replace(Some(Execution {
            key: invocation.key().to_vec(),
            record: record.clone(),
            rights,
            is_read_only: invocation.is_read_only,
            time: ScriptTime::start(),
            has_met_limit: false,
            fatal: None,
        }));
        adapt_checks(lua, running)?;
        let result = runner.call::<(bool, Value, u32)>(arguments);
        let ended = running.execution.take().expect("it was set above");
        ended.fatal.map_or(Ok(()), fail)?;
        let (is_ok, value, line) = result?;
        if is_ok {
            write_reply(&value, 0, replies)?;
            *record = ended.record;
            return Ok(());
        }
        let text = value.to_string()?;
        if text == "not enough memory" {
            return Err(mlua::Error::MemoryError(text));
        }
        let text = format!(
            "{text:.1000} script: {}, on @user_script:{line}.",
            invocation.script.sha
        );
        if ended.has_met_limit || ended.record.has_met_limit {
            return fail(format!("{text} {NO_EFFECT}"));
        }
        *record = ended.record;
        fail(text)
    })
}

/// Ends the running script if its time is over, or after an error that it cannot catch.
fn check_limits(lua: &Lua, running: &Rc<RunState>) -> mlua::Result<()> {
    if let Some(execution) = running.execution.borrow_mut().as_mut() {
        execution.check_limits()?;
    }
    adapt_checks(lua, running)
}

/// Makes the interpreter check the limits as often as its present memory requires.
fn adapt_checks(lua: &Lua, running: &Rc<RunState>) -> mlua::Result<()> {
    let instructions = script_time::check_instructions(lua.used_memory());
    if running.check_instructions.replace(instructions) == instructions {
        return Ok(());
    }
    let running = Rc::clone(running);
    lua.set_global_hook(
        HookTriggers::new().every_nth_instruction(instructions),
        move |lua, _| check_limits(lua, &running).map(|()| VmState::Continue),
    )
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
        mlua::Error::MemoryError(_) => {
            format!(
                "ERR the script needs more than the allowed {MEMORY_BYTES_MAX} bytes of memory. {NO_EFFECT}"
            )
        }
        other => format!("ERR {other}"),
    }
}

impl Interpreter {
    fn new() -> mlua::Result<Self> {
        let lua = Lua::new_with(
            StdLib::STRING | StdLib::TABLE | StdLib::MATH,
            LuaOptions::default(),
        )?;
        let running = Rc::new(RunState::default());
        let redis = lua.create_table()?;
        for (name, raises) in [("call", true), ("pcall", false)] {
            let running = Rc::clone(&running);
            let call = move |lua: &Lua, words: MultiValue| {
                let mut running = running.execution.borrow_mut();
                let execution = running.as_mut().expect("only scripts call commands");
                let reply = Replies::collect(false, |replies| execution.call(&words, replies));
                execution.fatal.clone().map_or(Ok(()), fail)?;
                match &reply[..] {
                    [b'-', text @ .., _, _] if raises => fail(String::from_utf8_lossy(text).into()),
                    mut reply => read_reply(lua, &mut reply),
                }
            };
            redis.set(name, lua.create_function(call)?)?;
        }
        redis.set(
            "sha1hex",
            lua.create_function(|_, text: LuaString| Ok(sha(&text.as_bytes())))?,
        )?;
        let state = Rc::clone(&running);
        let check = lua.create_function(move |lua, ()| check_limits(lua, &state))?;
        let state = Rc::clone(&running);
        let note_limit = lua.create_function(move |_, ()| {
            if let Some(execution) = state.execution.borrow_mut().as_mut() {
                execution.has_met_limit = true;
            }
            Ok(())
        })?;
        let message_of = lua.create_function(|_, problem: Value| {
            Ok(match problem {
                Value::Error(error) => Some(message(&error)),
                Value::Table(table) => table.raw_get("err").ok(),
                _ => None,
            })
        })?;
        let sandbox = lua.load(include_str!("sandbox.lua")).set_name("@sandbox");
        let (globals, runner) = sandbox.call((redis, check, note_limit, message_of))?;
        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        Ok(Self {
            compiled: HashMap::default(),
            globals,
            runner,
            running,
            lua,
        })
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
            .load(&script.source[..])
            .set_name("@user_script")
            .set_mode(ChunkMode::Text);
        let function = chunk
            .set_environment(self.globals.clone())
            .into_function()?;
        self.compiled.insert(script.sha.clone(), function.clone());
        Ok(function)
    }
}

impl Execution {
    fn check_limits(&mut self) -> mlua::Result<()> {
        if self.fatal.is_none() && self.time.is_over() {
            let millis = script_time::TIME_MAX.as_millis();
            self.fatal = Some(format!(
                "ERR the script was stopped after the allowed {millis} ms of CPU time. {NO_EFFECT}"
            ));
        }
        self.fatal.clone().map_or(Ok(()), fail)
    }

    /// Executes `redis.call`.
    fn call(&mut self, values: &MultiValue, replies: &mut Replies<'_>) -> Result<(), Error> {
        let mut bytes = 0;
        let mut counted = |part: Vec<u8>| {
            bytes += part.len();
            if bytes > MESSAGE_BYTES_MAX {
                self.has_met_limit = true;
                return Err(Error::from(too_long()));
            }
            Ok(part)
        };
        let words = values.iter().map(|value| match value {
            Value::String(text) => counted(text.as_bytes().to_vec()),
            Value::Integer(number) => Ok(number.to_string().into()),
            Value::Number(number) => Ok(number.to_string().into()),
            _ => Err("ERR Lua redis lib command arguments must be strings or integers".into()),
        });
        let words = words.collect::<Result<Vec<_>, _>>()?;
        let (name, arguments) = words
            .split_first()
            .ok_or("ERR Please specify at least one argument for this redis lib call")?;
        let Some(command) = Command::named(name) else {
            self.has_met_limit = true;
            return Err("ERR Unknown Redis command called from script".into());
        };
        if !command.takes(words.len()) {
            return Err("ERR Wrong number of args calling Redis command from script".into());
        }
        commands::check_rights(command, command.rights, self.rights)?;
        if self.is_read_only && command.rights.include(Rights::WRITE) {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        if !command.has_keys() {
            let is_known = stateless(
                command.job,
                arguments.first().map(Vec::as_slice),
                &|| self.record.clock.now(),
                replies,
            );
            self.has_met_limit |= !is_known;
            return Ok(is_known
                .then_some(())
                .ok_or("ERR This Redis command is not allowed from script")?);
        }
        if command.split(arguments).any(|part| part[0] != self.key) {
            self.fatal = Some(SECOND_KEY.to_owned());
            return Err(SECOND_KEY.into());
        }
        if !command.is_long() {
            return self
                .record
                .execute(command, &arguments[1..], self.rights, replies);
        }
        let parts = command.split(arguments).map(|part| {
            counted(Replies::collect(false, |replies| {
                self.record
                    .execute(command, &part[1..], self.rights, replies)
            }))
        });
        replies.raw(&command.join(parts.collect::<Result<_, _>>()?));
        Ok(())
    }
}

fn too_long() -> String {
    format!(
        "ERR a command or a reply of a script may have up to {MESSAGE_BYTES_MAX} bytes and {DEPTH_MAX} levels"
    )
}

/// Converts the first of this server's own replies in `rest`, which are in RESP2.
fn read_reply(lua: &Lua, rest: &mut &[u8]) -> mlua::Result<Value> {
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

fn write_reply(value: &Value, depth: usize, replies: &mut Replies<'_>) -> mlua::Result<()> {
    let refuse = || fail(format!("{}. {NO_EFFECT}", too_long()));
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

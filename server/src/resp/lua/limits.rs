//! The limits of a running script. The interpreter checks them every few instructions, and long functions as they work.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use mlua::{HookTriggers, Lua, VmState};

use super::matcher::StepMeter;
use super::time_limit::{self, ScriptTime, TIME_MAX};

/// Redis has none of our limits, so no script is written to survive a stop at one of them.
pub(super) const NO_EFFECT: &str = "The script had no effect";
/// The memory that a script may hold, without its garbage.
pub(super) const MEMORY_BYTES_MAX: usize = 32 << 20;
/// Near that limit, garbage is collected after this many new bytes.
const COLLECTION_BYTES: usize = 8 << 20;
/// Lua 5.1 does not collect garbage when an allocation fails. So the allocator leaves memory for the garbage of one more
/// instruction: a concatenation takes its result's length twice.
pub(super) const ALLOCATED_BYTES_MAX: usize = 3 * MEMORY_BYTES_MAX + COLLECTION_BYTES;
/// The steps of library functions between two looks at the clock.
const CHECK_STEPS: usize = 16 << 10;

/// One interpreter's state. [`start`](Self::start) resets it for each script.
#[derive(Default)]
pub(super) struct Limits {
    time: RefCell<Option<ScriptTime>>,
    unchecked_steps: Cell<usize>,
    /// The memory after the script's last collection.
    live_bytes: Cell<usize>,
    /// The instructions between two checks.
    check_instructions: Cell<u32>,
    has_refused: Cell<bool>,
    /// An error that the script cannot catch.
    fatal: RefCell<Option<String>>,
}

pub(super) fn out_of_memory() -> String {
    format!(
        "ERR the script needs more than the allowed {MEMORY_BYTES_MAX} bytes of memory. {NO_EFFECT}"
    )
}

impl Limits {
    pub(super) fn start(self: &Rc<Self>, lua: &Lua) -> mlua::Result<()> {
        self.time.replace(Some(ScriptTime::start()));
        self.live_bytes.set(0);
        self.has_refused.set(false);
        self.fatal.take();
        self.adapt_checks(lua)
    }

    /// Ends the script's run. The error is one that the script could not catch.
    pub(super) fn stop(&self, lua: &Lua) -> mlua::Result<()> {
        self.time.take();
        let checked = self.check_memory(lua);
        let fatal = self.fatal.take();
        checked.and(fatal.map_or(Ok(()), |text| Err(mlua::Error::runtime(text))))
    }

    /// Fails if the script must end.
    pub(super) fn check(self: &Rc<Self>, lua: &Lua) -> mlua::Result<()> {
        self.check_fatal()?;
        self.check_memory(lua)?;
        if self.is_time_over() {
            return Err(self.end_for_time());
        }
        self.adapt_checks(lua)
    }

    pub(super) fn check_fatal(&self) -> mlua::Result<()> {
        let fatal = self.fatal.borrow();
        fatal
            .as_ref()
            .map_or(Ok(()), |text| Err(mlua::Error::runtime(text)))
    }

    /// Counts the work of a library function.
    #[inline]
    pub(super) fn spend(&self, steps: usize) -> mlua::Result<()> {
        if self.allows(steps) {
            Ok(())
        } else {
            Err(self.end_for_time())
        }
    }

    /// Notes that a function has refused what Redis would do: a size, or a missing command or library.
    pub(super) fn note_refusal(&self) {
        self.has_refused.set(true);
    }

    pub(super) fn has_refused(&self) -> bool {
        self.has_refused.get()
    }

    /// Ends the script with this error, unless it has an earlier one.
    pub(super) fn end(&self, text: String) -> mlua::Error {
        mlua::Error::runtime(self.fatal.borrow_mut().get_or_insert(text))
    }

    pub(super) fn end_for_time(&self) -> mlua::Error {
        let millis = TIME_MAX.as_millis();
        self.end(format!(
            "ERR the script was stopped after the allowed {millis} ms of CPU time. {NO_EFFECT}"
        ))
    }

    pub(super) fn end_for_memory(&self) -> mlua::Error {
        self.end(out_of_memory())
    }

    fn is_time_over(&self) -> bool {
        self.time
            .borrow_mut()
            .as_mut()
            .is_some_and(ScriptTime::is_over)
    }

    fn check_memory(&self, lua: &Lua) -> mlua::Result<()> {
        if lua.used_memory() <= MEMORY_BYTES_MAX.max(self.live_bytes.get() + COLLECTION_BYTES) {
            return Ok(());
        }
        // Each collection frees only half of Lua's buffer for concatenations.
        for _ in 0..4 {
            lua.gc_collect()?;
            if lua.used_memory() <= MEMORY_BYTES_MAX {
                self.live_bytes.set(lua.used_memory());
                return Ok(());
            }
        }
        Err(self.end_for_memory())
    }

    /// Makes the interpreter check the limits as often as its present memory requires.
    fn adapt_checks(self: &Rc<Self>, lua: &Lua) -> mlua::Result<()> {
        let instructions = time_limit::check_instructions(lua.used_memory());
        if self.check_instructions.replace(instructions) == instructions {
            return Ok(());
        }
        let limits = Rc::clone(self);
        lua.set_global_hook(
            HookTriggers::new().every_nth_instruction(instructions),
            move |lua, _| limits.check(lua).map(|()| VmState::Continue),
        )
    }
}

impl StepMeter for Limits {
    #[inline]
    fn allows(&self, steps: usize) -> bool {
        let steps = self.unchecked_steps.get() + steps;
        if steps < CHECK_STEPS {
            self.unchecked_steps.set(steps);
            return true;
        }
        self.unchecked_steps.set(0);
        !self.is_time_over()
    }
}

//! Directories in memory that simulate the faults of disks and systems: errors, torn writes and lost data.
//!
//! The guarantees of POSIX hold: synced data survives. Of later writes, each sector of 512 bytes independently survives or is
//! lost. Names created and removed since the last sync of the directory survive up to some point of their order. A failed
//! sync may have lost the data that it should have written, and the next sync still succeeds.

use crate::random;
use batchkv_journal::{Directory, File};
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

const SECTOR_BYTES: usize = 512;

thread_local! {
    /// The directories of this thread's world, by path.
    static PRESENT: RefCell<BTreeMap<PathBuf, Faulty>> = const { RefCell::new(BTreeMap::new()) };
}

pub(crate) fn begin() {
    PRESENT.take();
}

/// A fault of one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trouble {
    /// The machine stops: this call and all later ones fail.
    Crash,
    /// The call fails; a write may have been carried out in part.
    Error,
    /// There is no space, reported as one of the errors in `NO_SPACE`.
    Full,
}

/// The errors for no space on the disk, within a quota, and for a file of that length.
const NO_SPACE: [io::ErrorKind; 3] = [
    io::ErrorKind::StorageFull,
    io::ErrorKind::QuotaExceeded,
    io::ErrorKind::FileTooLarge,
];

/// A simulated directory. Clones share the same files.
#[derive(Debug, Clone)]
pub struct Faulty(Arc<Mutex<State>>);

#[derive(Debug, Clone)]
struct State {
    files: Vec<Content>,
    names: BTreeMap<String, usize>,
    /// The durable names; `unsynced` has the later changes.
    durable_names: BTreeMap<String, usize>,
    unsynced: Vec<Naming>,
    random: Xoshiro256PlusPlus,
    calls: u64,
    trouble: Option<(u64, Trouble)>,
    /// Whether no file can grow.
    is_full: bool,
    /// The capacity for all files, the most that they have taken, and the number of calls that wanted more.
    capacity_bytes: Option<u64>,
    peak_bytes: u64,
    overflows: u64,
    written_bytes: u64,
    is_down: bool,
    /// Number of power losses of the machine.
    outages: u64,
}

#[derive(Debug, Clone)]
enum Naming {
    Gave(String, usize),
    Took(String),
    Moved(String, String),
}

#[derive(Debug, Clone, Default)]
struct Content {
    now: Vec<u8>,
    durable: Vec<u8>,
    /// Sectors that were written since the last sync, perhaps more than once.
    unsynced: Vec<usize>,
}

/// An open file.
#[derive(Debug)]
pub struct Open(Faulty, usize);

impl Faulty {
    /// Creates an empty directory, whose random faults come from the seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::of(State {
            files: Vec::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            unsynced: Vec::new(),
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            calls: 0,
            trouble: None,
            is_full: false,
            capacity_bytes: None,
            peak_bytes: 0,
            overflows: 0,
            written_bytes: 0,
            is_down: false,
            outages: 0,
        })
    }

    fn of(state: State) -> Self {
        Self(Arc::new(Mutex::new(state)))
    }

    /// Returns the directory at `path` in this thread's world, and creates it if it is missing.
    ///
    /// # Errors
    /// Never.
    pub fn take(path: &Path) -> io::Result<Self> {
        let make = || Self::new(random());
        Ok(PRESENT.with_borrow_mut(|all| all.entry(path.to_owned()).or_insert_with(make).clone()))
    }

    /// Ends the process that uses the directory at `path`: from now on all its calls fail. If `has_power` is false, the
    /// machine also loses its power, and data that was not synced may be lost.
    pub fn end(path: &Path, has_power: bool) {
        PRESENT.with_borrow_mut(|all| {
            if let Some(disk) = all.get_mut(path) {
                let next = disk.after_crash(!has_power);
                disk.state().is_down = true;
                *disk = next;
            }
        });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Plans a fault for call number `call`, counted from now.
    pub fn plan(&self, call: u64, trouble: Trouble) {
        let mut state = self.state();
        state.trouble = Some((state.calls + call, trouble));
    }

    /// Cancels a planned fault that has not happened yet.
    pub fn mend(&self) {
        self.state().trouble = None;
    }

    /// Sets whether the disk is full from now on.
    pub fn set_full(&self, is_full: bool) {
        self.state().is_full = is_full;
    }

    /// Sets the capacity for all files from now on; `None` is unlimited.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state().capacity_bytes = bytes;
    }

    /// Returns the most that the files have taken.
    pub fn peak_bytes(&self) -> u64 {
        self.state().peak_bytes
    }

    /// Returns the number of calls that the capacity has failed.
    pub fn overflows(&self) -> u64 {
        self.state().overflows
    }

    /// Returns the bytes of all writes so far.
    pub fn written_bytes(&self) -> u64 {
        self.state().written_bytes
    }

    /// Returns the number of calls so far that change something.
    pub fn calls(&self) -> u64 {
        self.state().calls
    }

    /// Number of power losses of the machine.
    pub fn outages(&self) -> u64 {
        self.state().outages
    }

    /// Returns the id of the machine's current boot.
    pub fn boot(&self) -> u64 {
        self.outages() + 1
    }

    /// Restarts the machine after a power loss, with the data that has survived.
    pub fn restart(&self) {
        let mut state = self.state();
        let state = &mut *state;
        let kept = below(&mut state.random, state.unsynced.len() as u64 + 1) as usize;
        let mut names = std::mem::take(&mut state.durable_names);
        state.unsynced[..kept]
            .iter()
            .for_each(|naming| naming.replay(&mut names));
        state.unsynced.clear();
        state.names = names.clone();
        state.durable_names = names;
        for (file, content) in state.files.iter_mut().enumerate() {
            match state.names.values().any(|named| *named == file) {
                true => content.crash(&mut state.random),
                // No process has the file open any more.
                false => *content = Content::default(),
            }
        }
        state.trouble = None;
        state.is_down = false;
        state.outages += 1;
    }

    /// Returns the same directory for the next process, after a power loss of the machine or without one.
    #[must_use]
    pub fn after_crash(&self, loses_power: bool) -> Self {
        let next = Self::of(self.state().clone());
        next.state().trouble = None;
        next.state().is_down = false;
        if loses_power {
            next.restart();
        }
        next
    }

    /// Returns the names and lengths of all files, for tests that damage them.
    pub fn files(&self) -> Vec<(String, usize)> {
        let state = self.state();
        let bytes = |&file: &usize| state.files[file].now.len();
        state
            .names
            .iter()
            .map(|(name, file)| (name.clone(), bytes(file)))
            .collect()
    }

    /// Flips a bit of a file on disk.
    pub fn flip(&self, name: &str, bit: usize) {
        let mut state = self.state();
        let file = state.names[name];
        let content = &mut state.files[file];
        content.now[bit / 8] ^= 1 << (bit % 8);
        content.durable = content.now.clone();
    }

    /// Replaces the last file by the last file of `other`.
    pub fn replace_last(&self, other: &Self) {
        let (mut state, other) = (self.state(), other.state());
        let last = |state: &State| {
            state
                .names
                .values()
                .next_back()
                .copied()
                .expect("it has files")
        };
        let content = other.files[last(&other)].clone();
        let file = last(&state);
        state.files[file] = content;
    }

    /// Returns an independent copy with the same files.
    pub fn copy(&self) -> Self {
        let copy = Self::new(0);
        {
            let (from, mut to) = (self.state(), copy.state());
            to.files = from.files.clone();
            to.names = from.names.clone();
            to.durable_names = from.names.clone();
        }
        copy
    }
}

impl State {
    /// Counts a call that changes something, and returns its fault, if it has one.
    fn call(&mut self) -> Option<Trouble> {
        if self.is_down {
            return Some(Trouble::Crash);
        }
        self.calls += 1;
        let met = self
            .trouble
            .filter(|(call, _)| *call == self.calls)
            .map(|(_, trouble)| trouble);
        self.is_down = met == Some(Trouble::Crash);
        met
    }

    /// Like `call`, for a call that makes a file `growth` bytes longer.
    fn call_for_space(&mut self, growth: u64) -> Option<Trouble> {
        let met = self.call();
        if met.is_some() || growth == 0 {
            return met;
        }
        let bytes = self.used_bytes() + growth;
        let overflows = self.capacity_bytes.is_some_and(|capacity| bytes > capacity);
        self.overflows += u64::from(overflows);
        if self.is_full || overflows {
            return Some(Trouble::Full);
        }
        self.peak_bytes = self.peak_bytes.max(bytes);
        None
    }

    fn used_bytes(&self) -> u64 {
        self.names
            .values()
            .map(|file| self.files[*file].now.len() as u64)
            .sum()
    }

    fn error(&self, trouble: Trouble) -> io::Error {
        match trouble {
            Trouble::Crash => io::Error::other("the machine is off"),
            Trouble::Error => io::Error::from_raw_os_error(5),
            Trouble::Full => NO_SPACE[self.calls as usize % NO_SPACE.len()].into(),
        }
    }

    fn name(&mut self, naming: Naming) {
        naming.replay(&mut self.names);
        self.unsynced.push(naming);
    }
}

impl Naming {
    fn replay(&self, names: &mut BTreeMap<String, usize>) {
        match self {
            Self::Gave(name, file) => {
                names.insert(name.clone(), *file);
            }
            Self::Took(name) => {
                names.remove(name);
            }
            Self::Moved(from, to) => {
                let file = names.remove(from).expect("it was there when it was moved");
                names.insert(to.clone(), file);
            }
        }
    }
}

impl Content {
    fn write(&mut self, bytes: &[u8], offset: usize) {
        let end = offset + bytes.len();
        if end > self.now.len() {
            self.now.resize(end, 0);
        }
        self.now[offset..end].copy_from_slice(bytes);
        self.unsynced
            .extend(offset / SECTOR_BYTES..=(end - 1) / SECTOR_BYTES);
    }

    /// Makes the writes since the last sync durable, but not those that an earlier, failed sync has lost.
    fn sync(&mut self) {
        self.durable.resize(self.now.len(), 0);
        for sector in self.unsynced.drain(..) {
            let range = sector * SECTOR_BYTES..((sector + 1) * SECTOR_BYTES).min(self.now.len());
            if !range.is_empty() {
                self.durable[range.clone()].copy_from_slice(&self.now[range]);
            }
        }
    }

    /// Loses data as in a crash: each sector that was not synced has its old or its new content, however often it was
    /// written.
    fn crash(&mut self, random: &mut Xoshiro256PlusPlus) {
        let mut after = self.durable.clone();
        if below(random, 2) == 0 {
            // The length survives independently of the content.
            after.resize(self.now.len(), 0);
        }
        for sector in BTreeSet::from_iter(std::mem::take(&mut self.unsynced)) {
            let range = sector * SECTOR_BYTES..((sector + 1) * SECTOR_BYTES).min(self.now.len());
            if below(random, 2) == 0 && !range.is_empty() {
                if after.len() < range.end {
                    after.resize(range.end, 0);
                }
                after[range.clone()].copy_from_slice(&self.now[range]);
            }
        }
        self.now = after.clone();
        self.durable = after;
    }
}

fn below(random: &mut Xoshiro256PlusPlus, bound: u64) -> u64 {
    random.next_u64() % bound
}

impl Directory for Faulty {
    type File = Open;

    fn free_bytes(&self) -> u64 {
        let state = self.state();
        state
            .capacity_bytes
            .map_or(u64::MAX, |bytes| bytes.saturating_sub(state.used_bytes()))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.state().names.keys().cloned().collect())
    }

    fn create(&self, name: &str, bytes: u64) -> io::Result<Open> {
        let mut state = self.state();
        if let Some(trouble) = state.call_for_space(bytes) {
            return Err(state.error(trouble));
        }
        if state.names.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let file = state.files.len();
        let now = vec![0; bytes as usize];
        let unsynced = (0..now.len().div_ceil(SECTOR_BYTES)).collect();
        state.files.push(Content {
            now,
            durable: Vec::new(),
            unsynced,
        });
        state.name(Naming::Gave(name.to_owned(), file));
        Ok(Open(self.clone(), file))
    }

    fn open(&self, name: &str) -> io::Result<Open> {
        let file = self.state().names.get(name).copied();
        let file = file.ok_or(io::ErrorKind::NotFound)?;
        Ok(Open(self.clone(), file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state();
        if let Some(trouble) = state.call() {
            return Err(state.error(trouble));
        }
        state.name(Naming::Moved(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        if !state.names.contains_key(name) {
            return Err(io::ErrorKind::NotFound.into());
        }
        if let Some(trouble) = state.call() {
            return Err(state.error(trouble));
        }
        state.name(Naming::Took(name.to_owned()));
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.state();
        if let Some(trouble) = state.call() {
            return Err(state.error(trouble));
        }
        state.durable_names = state.names.clone();
        state.unsynced.clear();
        Ok(())
    }
}

impl File for Open {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.0.state().files[self.1].now.len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let state = self.0.state();
        let from = state.files[self.1].now.get(offset as usize..);
        let from = from.and_then(|from| from.get(..buffer.len()));
        buffer.copy_from_slice(from.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.0.state();
        let growth = (offset as usize + bytes.len()).saturating_sub(state.files[self.1].now.len());
        let trouble = state.call_for_space(growth as u64);
        // A write that fails, or during which the machine stops, is carried out up to some byte.
        let carried_out = match trouble {
            None => bytes.len(),
            Some(Trouble::Full) => 0,
            Some(_) => below(&mut state.random, bytes.len() as u64 + 1) as usize,
        };
        state.written_bytes += carried_out as u64;
        if carried_out > 0 {
            state.files[self.1].write(&bytes[..carried_out], offset as usize);
        }
        trouble.map_or(Ok(()), |trouble| Err(state.error(trouble)))
    }

    fn cut(&self, bytes: u64) -> io::Result<()> {
        let mut state = self.0.state();
        if let Some(trouble) = state.call() {
            return Err(state.error(trouble));
        }
        // The cut takes effect at once. A crash before this call simulates the other case.
        let content = &mut state.files[self.1];
        content.now.truncate(bytes as usize);
        content.durable.truncate(bytes as usize);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.0.state();
        let trouble = state.call();
        let State { files, random, .. } = &mut *state;
        let content = &mut files[self.1];
        match trouble {
            None => content.sync(),
            // The system drops the data that it could not write, and treats it as written.
            Some(Trouble::Error) => {
                let now = content.now.clone();
                content.crash(random);
                content.now = now;
            }
            Some(_) => {}
        }
        trouble.map_or(Ok(()), |trouble| Err(state.error(trouble)))
    }
}

//! Tests of crashes, faults and damage: every acknowledged record is recovered, and damaged data is never accepted.

mod backup;
mod checkpoint;
mod group_commit;
mod rotation;

use batchkv_journal::{
    CheckpointWriter, Disk, Journal, JournalFault, OpenError, Options, RecoveryReport, Replay,
    Spare, WriteBuffer, check, open,
};
use batchkv_simulation::disk::{Faulty, Trouble};
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};

const OPTIONS: Options = Options {
    store: [7; 16],
    // Segments end on both sides of a sector boundary, where a disk may tear a write.
    segment_bytes: 2300,
    zeros_bytes: 0,
};
/// Steps of one schedule.
const STEPS: usize = 60;
/// Number of schedules. Each is interrupted at each of its calls. `BATCHKV_CRASH_SEEDS` sets another number.
const SEEDS: u64 = 12;
const FLIPS: usize = 10_000;

/// A state that is easy to compare: all bodies in order.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Bodies(Vec<Vec<u8>>);

impl Replay for Bodies {
    fn block(&mut self, body: &[u8]) -> Result<(), String> {
        self.0.push(body.to_vec());
        Ok(())
    }

    fn record(&mut self, _sequence: u64, body: &[u8]) -> Result<(), String> {
        self.0.push(body.to_vec());
        Ok(())
    }
}

/// Returns a body that contains its number. The number also determines the length.
fn body(number: u64) -> Vec<u8> {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(number);
    let length = 8 + random.next_u64() as usize % 400;
    let mut body = number.to_le_bytes().to_vec();
    body.resize_with(length, || random.next_u64() as u8);
    body
}

/// A store over a directory, and the number of acknowledged records.
struct Store {
    disk: Faulty,
    journal: Journal<Faulty>,
    tail: WriteBuffer,
    /// Bodies up to this number were acknowledged.
    acknowledged: u64,
    appended: u64,
}

impl Store {
    /// Starts the store. Checks that all acknowledged records are there, in order, and that no other data is.
    fn start(disk: &Faulty, acknowledged: u64, appended: u64) -> Result<Self, OpenError> {
        Self::start_with(OPTIONS, disk, acknowledged, appended)
    }

    fn start_with(
        options: Options,
        disk: &Faulty,
        acknowledged: u64,
        appended: u64,
    ) -> Result<Self, OpenError> {
        let mut bodies = Bodies::default();
        let (journal, _) = open(disk.clone(), options, &mut bodies)?;
        let found = bodies.0.len() as u64;
        assert!(
            acknowledged <= found && found <= appended,
            "{acknowledged} {found} {appended}"
        );
        assert!(
            bodies
                .0
                .iter()
                .zip(1..)
                .all(|(found, number)| *found == body(number))
        );
        let disk = disk.clone();
        let tail = journal.tail();
        // Recovered records are durable, because readers may already have seen them.
        Ok(Self {
            disk,
            journal,
            tail,
            acknowledged: found,
            appended: found,
        })
    }

    fn append(&mut self) {
        self.appended += 1;
        let body = body(self.appended);
        let durable = self.journal.durable();
        let sequence = self
            .tail
            .append(durable, |bytes| bytes.extend_from_slice(&body));
        assert_eq!(sequence, self.appended);
    }

    fn write(&mut self) -> Result<(), JournalFault> {
        self.journal.write(&self.tail)?;
        self.tail.clear();
        Ok(())
    }

    fn sync(&mut self) -> Result<(), JournalFault> {
        let synced = self.journal.sync(&self.tail);
        self.acknowledged = self.journal.durable();
        if synced.is_ok() {
            assert_eq!(self.acknowledged, self.appended);
            self.tail.clear();
        }
        synced
    }

    /// Syncs while more records are written. The sync does not cover records written after it began.
    fn sync_beside_writes(&mut self) -> Result<(), JournalFault> {
        self.write()?;
        let through = self.appended;
        let Some(syncing) = self.journal.begin_sync()? else {
            return Ok(());
        };
        self.append();
        let written = self.write();
        let synced = syncing.run();
        self.append();
        let written = written.and(self.write());
        let ended = self.journal.end_sync(&syncing, synced);
        self.acknowledged = self.journal.durable();
        if ended.is_ok() {
            assert!(self.acknowledged >= through);
        }
        written.and(ended)
    }

    /// Prepares the next segment.
    fn prepare(&mut self) {
        if let Some(bytes) = self.journal.spare_bytes_wanted() {
            // If this fails, the journal tries to create the segment when it is needed.
            if let Ok(spare) = Spare::make(&self.disk, bytes) {
                self.journal.give_spare(spare);
            }
        }
    }

    /// Writes a checkpoint of all acknowledged records, and removes the segments that it replaces.
    fn save(&mut self) -> std::io::Result<()> {
        let mut checkpoint = CheckpointWriter::begin(&self.disk, OPTIONS.store, self.acknowledged)?;
        for number in 1..=self.acknowledged {
            checkpoint.block(&body(number))?;
        }
        checkpoint.finish()?;
        self.journal.purge(self.acknowledged)
    }

    /// Runs one step of a schedule. Returns `false` after a permanent fault.
    fn step(&mut self, random: &mut Xoshiro256PlusPlus) -> bool {
        let done = match random.next_u64() % 20 {
            0..8 => {
                self.append();
                Ok(())
            }
            8 => self.write(),
            9..15 => self.sync(),
            15..17 => self.sync_beside_writes(),
            17..19 => {
                self.prepare();
                Ok(())
            }
            // A checkpoint that could not be written does not change the store.
            _ => self.save().map_or_else(|_| self.write(), |()| Ok(())),
        };
        !matches!(done, Err(JournalFault::Failed { .. }))
    }
}

fn seeds() -> u64 {
    let asked = std::env::var("BATCHKV_CRASH_SEEDS").ok();
    asked.map_or(SEEDS, |asked| {
        asked.parse().expect("BATCHKV_CRASH_SEEDS is a number")
    })
}

/// Runs a schedule with the fault `trouble` at call number `call`, restarts the machine, and continues. Returns whether the
/// fault occurred.
fn survive(seed: u64, call: u64, trouble: Trouble) -> bool {
    let disk = Faulty::new(seed);
    let options = Options {
        zeros_bytes: [0, 300][seed as usize % 2],
        ..OPTIONS
    };
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    disk.plan(call, trouble);
    let (mut acknowledged, mut appended) = (0, 0);
    for _life in 0..3 {
        if let Ok(mut store) = Store::start_with(options, &disk, acknowledged, appended) {
            for _ in 0..STEPS {
                if !store.step(&mut random) {
                    break;
                }
            }
            (acknowledged, appended) = (store.acknowledged, store.appended);
        }
        let met = disk.calls() >= call;
        disk.restart();
        if met {
            check(&disk, &mut Bodies::default()).expect("a crash damages nothing");
            let store = Store::start_with(options, &disk, acknowledged, appended);
            let mut store =
                store.unwrap_or_else(|error| panic!("seed {seed}, call {call}: {error}"));
            store.append();
            store.sync().expect("all is well again");
            disk.restart();
            Store::start_with(options, &disk, store.acknowledged, store.appended)
                .expect("it was stopped in good order");
            return true;
        }
        disk.plan(call.saturating_sub(disk.calls()).max(1), trouble);
    }
    false
}

#[test]
#[ignore = "full tier"]
fn acknowledged_records_survive_a_crash_at_any_call() {
    let mut crashes = 0;
    for seed in 0..seeds() {
        crashes += (1..)
            .take_while(|&call| survive(seed, call, Trouble::Crash))
            .count();
    }
    assert!(seeds() < SEEDS || crashes >= 1000, "{crashes} crashes");
}

#[test]
#[ignore = "full tier"]
fn no_failed_call_acknowledges_a_missing_record() {
    for trouble in [Trouble::Error, Trouble::Full] {
        for seed in 0..seeds() / 3 {
            assert!(
                (1..)
                    .take_while(|&call| survive(seed, call, trouble))
                    .count()
                    > 50
            );
        }
    }
}

#[test]
fn records_of_a_failed_sync_are_rewritten_at_the_next_start() {
    for seed in 0..50 {
        let disk = Faulty::new(seed);
        let mut store = Store::start(&disk, 0, 0).expect("it is empty");
        store.append();
        store.sync().expect("nothing fails");
        (0..5).for_each(|_| store.append());
        disk.plan(2, Trouble::Error);
        assert!(matches!(store.sync(), Err(JournalFault::Failed { .. })));
        // The machine keeps running, so reads return data that may not be on disk.
        let found = Store::start(&disk, store.acknowledged, store.appended);
        let found = found.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        disk.restart();
        let found = Store::start(&disk, found.acknowledged, found.appended);
        assert_eq!(
            found.map(|store| store.appended).ok(),
            Some(6),
            "seed {seed}"
        );
    }
}

#[test]
fn a_sync_that_failed_is_never_made_good_by_a_later_one() {
    let disk = Faulty::new(1);
    let mut store = Store::start(&disk, 0, 0).expect("it is empty");
    store.append();
    disk.plan(2, Trouble::Error);
    assert!(matches!(store.sync(), Err(JournalFault::Failed { .. })));
    assert!(matches!(store.sync(), Err(JournalFault::Failed { .. })));
    store.append();
    assert!(matches!(store.write(), Err(JournalFault::Failed { .. })));
    assert_eq!(store.journal.durable(), 0);
}

#[test]
fn appends_to_a_full_disk_resume_when_there_is_space() {
    for spelling in 0..3 {
        let disk = Faulty::new(1);
        let mut store = Store::start(&disk, 0, 0).expect("it is empty");
        store.append();
        store.sync().expect("there is space");
        while store.tail.bytes().len() < OPTIONS.segment_bytes as usize {
            store.append();
        }
        // The simulated disk alternates between all errors that report a lack of space.
        for _call in 0..spelling {
            batchkv_journal::Directory::sync(&disk).expect("nothing fails");
        }
        disk.plan(1, Trouble::Full);
        assert!(matches!(store.sync(), Err(JournalFault::Full)));
        assert_eq!((store.acknowledged, store.journal.segments()), (1, 1));
        store.append();
        store.sync().expect("there is space again");
        assert_eq!(store.journal.segments(), 2);
        disk.restart();
        Store::start(&disk, store.acknowledged, store.appended).expect("nothing is damaged");
    }
}

#[test]
fn a_store_on_a_full_disk_starts_and_goes_on_when_there_is_space() {
    let disk = Faulty::new(1);
    let mut store = Store::start(&disk, 0, 0).expect("it is empty");
    for segments in [1, 3] {
        while store.journal.segments() < segments {
            store.append();
            store.sync().expect("there is space");
        }
        disk.set_full(true);
        for _start in 0..3 {
            store = Store::start(&disk, store.acknowledged, store.appended)
                .unwrap_or_else(|error| panic!("{segments} segments: {error}"));
            assert!(store.journal.spare_bytes_wanted().is_some());
        }
        store.append();
        assert!(matches!(store.sync(), Err(JournalFault::Full)));
        disk.set_full(false);
        store.append();
        store.sync().expect("there is space again");
        disk.restart();
        store = Store::start(&disk, store.acknowledged, store.appended).expect("all is there");
    }
}

#[test]
fn a_spare_segment_is_used_or_dropped_when_too_short() {
    let disk = Faulty::new(1);
    let mut store = Store::start(&disk, 0, 0).expect("it is empty");
    let has_spare = |disk: &Faulty| disk.files().iter().any(|(name, _)| name.contains("spare"));
    for long in [false, true] {
        assert!(store.journal.spare_bytes_wanted().is_none());
        while store.journal.spare_bytes_wanted().is_none() {
            store.append();
            store.sync().expect("nothing fails");
        }
        store.prepare();
        assert!(has_spare(&disk) && store.journal.spare_bytes_wanted().is_none());
        while long && store.tail.bytes().len() < 2 * OPTIONS.segment_bytes as usize {
            store.append();
        }
        let before = store.journal.segments();
        while store.journal.segments() == before {
            store.append();
            store.sync().expect("nothing fails");
        }
        assert!(!has_spare(&disk));
    }
    // An unused spare segment is removed at the next start, and does not prevent it.
    while store.journal.spare_bytes_wanted().is_none() {
        store.append();
        store.sync().expect("nothing fails");
    }
    store.prepare();
    Store::start(&disk, store.acknowledged, store.appended).expect("it is no segment");
    assert!(!has_spare(&disk));
}

#[test]
fn a_flipped_bit_is_found_or_changes_nothing() {
    let disk = Faulty::new(3);
    let mut store = Store::start(&disk, 0, 0).expect("it is empty");
    let mut random = Xoshiro256PlusPlus::seed_from_u64(3);
    while store.journal.segments() < 5 {
        assert!(store.step(&mut random));
    }
    store.save().expect("nothing fails");
    while store.journal.segments() < 4 {
        store.append();
        store.sync().expect("nothing fails");
    }
    let (acknowledged, files) = (store.acknowledged, disk.files());
    assert!(files.len() > 3, "{files:?}");
    let bits = files.iter().map(|(_, bytes)| bytes * 8).sum::<usize>();
    let mut found = 0;
    for _ in 0..FLIPS {
        let mut bit = random.next_u64() as usize % bits;
        let copy = disk.copy();
        for (name, bytes) in &files {
            if bit < bytes * 8 {
                copy.flip(name, bit);
                break;
            }
            bit -= bytes * 8;
        }
        let before = copy.calls();
        let checked = check(&copy, &mut Bodies::default()).map(|_| ());
        assert_eq!(copy.calls(), before, "a check changes nothing");
        let started = Store::start(&copy, acknowledged, acknowledged);
        let told = |error: &OpenError| error.to_string();
        assert_eq!(
            checked.as_ref().err().map(told),
            started.as_ref().err().map(told)
        );
        match started {
            Ok(_) => {}
            Err(OpenError::Damaged(_) | OpenError::Version { .. }) => found += 1,
            Err(other) => panic!("{other}"),
        }
    }
    assert!(found > FLIPS / 4, "{found} of {FLIPS} were found");
}

#[test]
fn files_of_another_store_and_gaps_are_refused() {
    let disk = Faulty::new(1);
    let mut store = Store::start(&disk, 0, 0).expect("it is empty");
    while store.journal.segments() < 4 {
        store.append();
        store.sync().expect("nothing fails");
    }
    let other = Options {
        store: [8; 16],
        ..OPTIONS
    };
    let opened = open(disk.copy(), other, &mut Bodies::default());
    let (mut journal, _) = opened.expect("the store keeps its name");
    assert_eq!(journal.store(), OPTIONS.store);
    let mut tail = journal.tail();
    tail.append(0, |bytes| bytes.extend_from_slice(b"more"));
    journal.sync(&tail).expect("nothing fails");
    let (own, theirs) = (disk.copy(), Faulty::new(2));
    drop(open(theirs.clone(), other, &mut Bodies::default()).expect("it is empty"));
    own.replace_last(&theirs);
    let opened = open(own, OPTIONS, &mut Bodies::default());
    assert!(matches!(opened, Err(OpenError::Foreign { .. })));
    for (number, (name, _)) in disk.files().into_iter().enumerate().take(3) {
        let copy = disk.copy();
        batchkv_journal::Directory::remove(&copy, &name).expect("it is there");
        let opened = Store::start(&copy, 0, store.appended);
        assert!(
            matches!(opened, Err(OpenError::Damaged(_))),
            "without file {number}"
        );
    }
}

#[test]
fn a_real_directory_belongs_to_one_journal_and_keeps_what_it_was_given() {
    let path = std::env::temp_dir().join(format!("batchkv-journal-{}", std::process::id()));
    let mut bodies = Bodies::default();
    let disk = Disk::take(&path).expect("it is new");
    assert_eq!(
        Disk::take(&path).map_err(|error| error.kind()).err(),
        Some(std::io::ErrorKind::WouldBlock)
    );
    let (mut journal, recovered) = open(disk, OPTIONS, &mut bodies).expect("it is empty");
    assert_eq!(recovered, RecoveryReport::default());
    let mut tail = journal.tail();
    for number in 1..=40 {
        tail.append(journal.durable(), |bytes| bytes.extend(body(number)));
        journal.sync(&tail).expect("the disk works");
        tail.clear();
    }
    assert!(journal.segments() > 2);
    drop(journal);
    let disk = Disk::take(&path).expect("nobody has it");
    let (_journal, recovered) = open(disk, OPTIONS, &mut bodies).expect("nothing is damaged");
    assert_eq!((recovered.records, recovered.cut_bytes), (40, 0));
    assert!(
        bodies
            .0
            .iter()
            .zip(1..)
            .all(|(found, number)| *found == body(number))
    );
    std::fs::remove_dir_all(&path).expect("it is ours");
}

#[test]
fn a_first_record_that_is_longer_than_a_segment_goes_as_others_do() {
    let disk = Faulty::new(1);
    let mut store = Store::start(&disk, 0, 0).expect("it is empty");
    while store.tail.bytes().len() < 2 * OPTIONS.segment_bytes as usize {
        store.append();
    }
    for _ in 0..2 {
        store.sync().expect("there is space");
        store.save().expect("nothing fails");
        store.append();
    }
    disk.restart();
    Store::start(&disk, store.acknowledged, store.appended).expect("all is there");
}

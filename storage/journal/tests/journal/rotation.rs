//! Tests of the change from one segment to the next during writes. No record is lost, whichever call the machine or the
//! process stops in.

use batchkv_journal::JournalFault;
use batchkv_simulation::disk::{Faulty, Trouble};

use super::Store;

/// Appends a record, and writes it if there is space. During a change of segments no further segment can be started.
fn write_if_fits(store: &mut Store) -> Result<(), JournalFault> {
    store.append();
    match store.tail.bytes().len() as u64 <= store.journal.writable_bytes() {
        true => store.write(),
        false => Ok(()),
    }
}

/// Writes through several changes of segments, until the last step or until the machine has stopped.
fn rotate(disk: &Faulty, store: &mut Store) -> Result<(), JournalFault> {
    for _ in 0..60 {
        store.append();
        store.write()?;
        store.prepare();
        let Some(rotation) = store.journal.begin_rotation()? else {
            continue;
        };
        write_if_fits(store)?;
        let run = rotation.run(disk);
        write_if_fits(store)?;
        store.journal.end_rotation(&rotation, run)?;
        store.acknowledged = store.journal.durable();
        rotation.cut();
        store.append();
        store.sync()?;
    }
    Ok(())
}

#[test]
fn what_is_written_while_the_next_segment_begins_is_there_after_it() {
    for loses_power in [true, false] {
        let mut rotations = 0;
        // Stops the machine at each call in turn. There are fewer calls than this limit.
        for call in 1..2000 {
            let disk = Faulty::new(call);
            let mut store = Store::start(&disk, 0, 0).expect("a new store");
            disk.plan(call, Trouble::Crash);
            let is_over = rotate(&disk, &mut store).is_ok();
            rotations += usize::from(store.journal.segments() > 1);
            let acknowledged = match loses_power {
                true => store.acknowledged,
                // Written records survive the end of the process.
                false => store.journal.written(),
            };
            let (disk, appended) = (disk.after_crash(loses_power), store.appended);
            let found = Store::start(&disk, acknowledged, appended);
            let mut store = found.unwrap_or_else(|error| panic!("call {call}: {error}"));
            store.append();
            store.sync().expect("all is well again");
            Store::start(&disk, store.acknowledged, store.appended).expect("once more");
            if is_over {
                break;
            }
            assert!(call < 1999, "it never ends");
        }
        assert!(rotations > 100, "{rotations}");
    }
}

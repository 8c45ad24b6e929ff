//! The body of a record in the log of a single server or of a member, after its checksum has passed.
#![no_main]

use batchkv_journal::{LastVersion, LogRow};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut rest = input;
    while let Some(row) = LogRow::read(&mut rest) {
        let mut written = Vec::new();
        row.write(&mut written);
        assert_eq!(LogRow::read(&mut &written[..]), Some(row));
    }
    if let Some(version) = LastVersion::decode(input) {
        assert_eq!(version.encode(), input);
    }
    batchkv_consensus::fuzzing::journal_record(input);
});

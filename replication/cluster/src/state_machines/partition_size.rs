//! Estimates the memory of one partition's records, because an engine counts only that of all partitions together.

use batchkv_store::{ExportCursor, Exportable};

/// A sample ends after the step that reaches this many records or bytes.
const SAMPLE_RECORDS: u64 = 1000;
const SAMPLE_BYTES: u64 = 8 << 20;
const STEP_BYTES: usize = 1 << 20;

/// The larger of two estimates for the partition in `slot`: by the engine's mean record, and by a sample of its own records.
///
/// The mean is far too low for an old copy with long values, if newer copies of other partitions have short ones.
pub(super) fn estimate(engine: &impl Exportable, slot: u32) -> u64 {
    let mean_bytes = engine.live_bytes() as f64 / engine.usage().records.max(1) as f64;
    let bytes_each = mean_bytes.max(sampled_mean_bytes(engine, slot));
    let bytes = (engine.records(slot) as f64 * bytes_each).ceil() as u64;
    bytes.min(engine.live_bytes())
}

fn sampled_mean_bytes(engine: &impl Exportable, slot: u32) -> f64 {
    let mut records = 0;
    let mut bytes = 0;
    let mut next = Some(ExportCursor::default());
    while let Some(cursor) = next.filter(|_| records < SAMPLE_RECORDS && bytes < SAMPLE_BYTES) {
        next = engine.export(slot, &cursor, STEP_BYTES, &mut |key, record| {
            records += 1;
            bytes += (key.len() + record.value.len()) as u64;
        });
    }
    bytes as f64 / records.max(1) as f64
}

#[cfg(test)]
mod tests {
    use batchkv_store::{Dashmap, Engine as _};

    use super::*;

    #[test]
    fn few_long_records_count_in_full_beside_many_short_ones_of_another_partition() {
        let engine = Dashmap::new(2, None);
        for key in 0..1000_u32 {
            engine.import(0, &key.to_le_bytes(), &[7; 100]).unwrap();
        }
        let short_bytes = engine.live_bytes();
        assert_eq!(estimate(&engine, 0), short_bytes);
        for key in 1000..1010_u32 {
            engine.import(1, &key.to_le_bytes(), &[7; 100_000]).unwrap();
        }
        assert_eq!(estimate(&engine, 1), 10 * 100_004);
    }
}

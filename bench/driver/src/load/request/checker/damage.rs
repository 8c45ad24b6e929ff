//! Says how a damaged value differs from the one that was written.

use batchkv_workload::{Spec, Stamp};

/// After the stamp, another key's value matches this key's in few bytes, by chance.
const MATCHING_SHARE_MAX: f64 = 0.25;

/// Both lengths, the first wrong byte, and the likely kind of damage. The value's stamp names the write that it should equal.
#[cold]
pub(super) fn describe(spec: &Spec, run: u16, record: u64, value: &[u8]) -> String {
    let format = spec.value_format();
    let came_bytes = value.len();
    let claimed = format
        .claimed_stamp(value)
        .filter(|_| !spec.has_short_values());
    let Some(stamp) = claimed.filter(|stamp| stamp.run == run) else {
        // The value may be the user's, and people share their results. So the description does not quote it.
        let sizes = spec.value_sizes();
        let wrong = first_wrong_byte_of_run(spec, run, value);
        let wrong = wrong.as_deref().unwrap_or("its checksum does not fit");
        return format!("{came_bytes} bytes came and {sizes} were due; {wrong}");
    };
    let due = written(spec, record, stamp);
    let head = format!("{came_bytes} bytes came and {} were due", due.len());
    let Some(at) = value.iter().zip(&due).position(|(came, due)| came != due) else {
        let what = if came_bytes < due.len() {
            "it is cut off"
        } else {
            "it has extra bytes"
        };
        return format!(
            "{head}; {what} after {} correct bytes",
            came_bytes.min(due.len())
        );
    };
    let later = value[at..].iter().zip(&due[at..]);
    let matching = later.clone().filter(|(came, due)| came == due).count();
    let kind = if at + 1 == came_bytes {
        "no byte follows it"
    } else if matching as f64 > MATCHING_SHARE_MAX * later.count() as f64 {
        "much of the rest is correct, so bytes were changed"
    } else if at < format.stamped_bytes_min() {
        "the rest differs too, as in another key's value"
    } else {
        "the rest differs too, as in a mix of two values"
    };
    format!("{head}; {}, and {kind}", wrong_byte(at, value, &due))
}

fn written(spec: &Spec, record: u64, stamp: Stamp) -> Vec<u8> {
    let mut value = vec![0; spec.value_sizes().bytes(record, stamp)];
    let key_hash = spec.keys().key(record).hash();
    spec.value_format().write(key_hash, stamp, &mut value);
    value
}

/// All stamped values of a run begin with the same two bytes.
fn first_wrong_byte_of_run(spec: &Spec, run: u16, value: &[u8]) -> Option<String> {
    if spec.has_short_values() {
        return None;
    }
    let stamp = Stamp {
        run,
        writer: 0,
        sequence: 0,
    };
    let due = written(spec, 0, stamp);
    let at = value
        .iter()
        .zip(&due[..2])
        .position(|(came, due)| came != due)?;
    Some(format!("the first wrong byte is at offset {at}"))
}

fn wrong_byte(at: usize, value: &[u8], due: &[u8]) -> String {
    format!(
        "the first wrong byte is at offset {at}, {:#04x} instead of {:#04x}",
        value[at], due[at]
    )
}

#[cfg(test)]
mod tests {
    use batchkv_workload::{Options, ValueFormat};

    use super::*;

    #[test]
    fn cut_torn_swapped_and_changed_values_are_told_apart() {
        let stamp = |sequence| Stamp {
            run: 0x1234,
            writer: 1,
            sequence,
        };
        for format in [ValueFormat::Binary, ValueFormat::Text] {
            let spec = Spec::new(Options {
                value_format: format,
                ..Options::default()
            })
            .unwrap();
            let good = written(&spec, 7, stamp(1));
            let torn = [&good[..64], &written(&spec, 7, stamp(2))[64..]].concat();
            let mut changed = good.clone();
            changed[40] ^= 1;
            let mut changed_end = good.clone();
            changed_end[127] ^= 1;
            for (value, words) in [
                (
                    &good[..100],
                    [
                        "100 bytes came and 128 were due",
                        "cut off after 100 correct bytes",
                    ],
                ),
                (
                    &[&good[..], b"\r\n"].concat(),
                    ["130 bytes came", "extra bytes after 128"],
                ),
                (&torn, ["at offset 64", "a mix of two values"]),
                (
                    &written(&spec, 8, stamp(1)),
                    ["128 bytes came", "another key's value"],
                ),
                (&changed, ["at offset 40", "bytes were changed"]),
                (&changed_end, ["at offset 127", "no byte follows it"]),
                (b"hello", ["5 bytes came and 128 were due", "at offset 0"]),
                (b"", ["0 bytes came", "checksum does not fit"]),
            ] {
                let text = describe(&spec, 0x1234, 7, value);
                assert!(
                    words.iter().all(|it| text.contains(it))
                        && !text.contains("hello")
                        && !text.contains("0, 0x68"),
                    "{format:?}: {text}"
                );
            }
        }
    }
}

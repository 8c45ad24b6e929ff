//! Keys, values and operations are part of the benchmark's definition. The expected digests come from the code of 33a2a93.

use batchkv_workload::counters::FIRST_RECORD;
use batchkv_workload::distribution::RankDistribution;
use batchkv_workload::random::Random;
use batchkv_workload::zipf::Zipf;
use batchkv_workload::{KeyFormat, KeyStyle, Writer, values};

fn digest(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, |sum, number| {
        (sum.rotate_left(5) ^ number).wrapping_mul(0x100_0000_01B3)
    })
}

#[test]
fn keys_of_every_length_keep_their_hashes() {
    let mut hashes = Vec::new();
    for prefix_bytes in 0..=70 {
        let prefix: String = ('0'..).take(prefix_bytes).collect();
        for style in [KeyStyle::Decimal, KeyStyle::User] {
            let format = KeyFormat::new(style, prefix.parse().ok());
            let records = (0..64)
                .map(|bits| u64::MAX >> bits)
                .chain(0..3000)
                .chain([FIRST_RECORD + 17]);
            hashes.extend(records.map(|record| format.key(record).hash()));
        }
    }
    assert_eq!(digest(hashes.into_iter()), 0xF2C1_8C79_7C56_C1EA);
}

#[test]
fn values_of_every_length_keep_their_bytes() {
    let mut writer = Writer::new(1, 2);
    let bytes = (1..=300).flat_map(|bytes| {
        let mut value = vec![0; bytes];
        values::write(3, writer.next_stamp(), &mut value);
        value
    });
    assert_eq!(digest(bytes.map(u64::from)), 0x43E1_31F6_F7D4_B23D);
}

#[test]
fn a_seed_keeps_its_ranks() {
    let ranks = [0.2, 0.99, 1.2].into_iter().flat_map(|theta| {
        let zipf = Zipf::new(1_000_000, RankDistribution::exact(1_000_000, theta));
        let mut random = Random::new(&[1]);
        (0..1_000_000).map(move |_| zipf.draw(&mut random))
    });
    assert_eq!(digest(ranks), 0x85A0_E1EC_F848_FD75);
}

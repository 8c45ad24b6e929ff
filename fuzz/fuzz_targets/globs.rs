//! A pattern of `KEYS` and a key, separated by a line feed.
#![no_main]

use batchkv_server::resp::{glob_matches as matches, glob_prefix as prefix};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut lines = input.splitn(2, |byte| *byte == b'\n');
    let pattern = lines.next().unwrap_or_default();
    let key = lines.next().unwrap_or_default();
    // A listing reads only the keys with the prefix.
    assert!(!matches(pattern, key) || key.starts_with(prefix(pattern)));

    let escaped: Vec<u8> = key.iter().flat_map(|byte| [b'\\', *byte]).collect();
    assert!(matches(&escaped, key));

    let key = &key[..key.len().min(32)];
    let matches_an_end = (0..=key.len()).any(|start| matches(pattern, &key[start..]));
    assert_eq!(matches(&[b"*", pattern].concat(), key), matches_an_end);
});

//! The public hash that assigns keys to partitions. It never changes, so that all clients and servers agree.
//!
//! Version 1, over a key of `n >= 1` bytes, all integers 64-bit little-endian and wrapping:
//!
//! ```text
//! fold(x, y) = low64(x * y) xor high64(x * y)          the product taken at 128 bits
//! h = P0 xor n
//! while more than 16 bytes are left: h = fold(word(first 8) xor P1, word(next 8) xor h); drop these 16
//! (a, b) of the m = 1..=16 bytes that are left:
//!     m >  8: a = word(first 8),                      b = word(last 8), they overlap when m < 16
//!     m <= 8: a = the m bytes, padded with zeros,     b = 0
//! h = fold(a xor P1, b xor h)
//! placement = fold(h xor P2, P3)
//! ```
//!
//! P0 to P3 are the first 256 bits of pi's fraction. A key belongs to the partition `key_placement mod partitions`. The test
//! vectors in this module are part of the definition. The idea of folded multiplication comes from wyhash (Wang Yi); this
//! definition is our own.
//!
//! The hash is public, so an attacker can choose keys that all belong to one partition. Hash tables must therefore not use
//! it: the server's store has its own keyed hash.

use std::hint::select_unpredictable;

use crate::key::Key;

const P0: u64 = 0x243F_6A88_85A3_08D3;
const P1: u64 = 0x1319_8A2E_0370_7344;
const P2: u64 = 0xA409_3822_299F_31D0;
const P3: u64 = 0x082E_FA98_EC4E_6C89;

/// The 64-bit placement hash of `key`. The key must not be empty: an empty key has a fixed hash, but the protocol refuses it.
///
/// ```
/// assert_eq!(batchkv_protocol::key_placement(b"1"), 0xFFBC_078D_9C5B_7389);
/// ```
#[inline(always)]
#[must_use]
pub fn key_placement<'a>(key: impl Into<Key<'a>>) -> u64 {
    let key = key.into();
    let start = P0 ^ key.len() as u64;
    let last = match key.short_word() {
        Some(word) => fold(word ^ P1, start),
        None => fold_long(start, key.bytes()),
    };
    fold(last ^ P2, P3)
}

/// Folds all of a key of more than 8 bytes into `start`.
#[inline(always)]
fn fold_long(start: u64, bytes: &[u8]) -> u64 {
    let (blocks, _) = bytes[..bytes.len() - 1].as_chunks::<16>();
    let h = blocks.iter().fold(start, |h, block| {
        fold(word(&block[..8]) ^ P1, word(&block[8..]) ^ h)
    });
    // No branch, because keys with numbers differ in length. A shift drops the bytes before a short rest.
    let rest_bytes = bytes.len() - 16 * blocks.len();
    let read_bytes = rest_bytes.max(8);
    let a = word(&bytes[bytes.len() - read_bytes..][..8]) >> (8 * (read_bytes - rest_bytes));
    let b = select_unpredictable(rest_bytes > 8, word(&bytes[bytes.len() - 8..]), 0);
    fold(a ^ P1, b ^ h)
}

#[inline]
fn fold(x: u64, y: u64) -> u64 {
    let product = u128::from(x) * u128::from(y);
    product as u64 ^ (product >> 64) as u64
}

#[inline]
fn word(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(bytes.try_into().expect("eight bytes"))
}

#[cfg(test)]
mod tests {
    use super::key_placement;

    /// Computed by a second implementation in another language, from the definition above.
    const VECTORS: [(&[u8], u64); 14] = [
        (b"0", 0x1DA6_594D_A13F_CEBD),
        (b"1", 0xFFBC_078D_9C5B_7389),
        (b"42", 0x836B_84DC_EA1F_D7C9),
        (b"999", 0x8604_5499_CEB4_29D9),
        (b"1234", 0x1B84_B0FE_F6C0_00EC),
        (b"99999", 0x370C_5DF0_02CC_477D),
        (b"1234567", 0x7290_0019_0FD7_BBF8),
        (b"12345678", 0xA13E_4281_95E1_8238),
        (b"123456789012345", 0x0E8F_DD90_F26D_2E5F),
        (b"1234567890123456", 0x5195_F6D6_0372_2BEE),
        (b"12345678901234567", 0xCC83_6632_B3F8_7B99),
        (b"user6284781860667377211", 0x2ADE_BD1C_D27D_AF86),
        (b"\x00", 0x6A9D_80B2_6DAA_6F7F),
        (b"\x00\x00", 0x3001_D578_0507_37A4),
    ];

    #[test]
    fn test_vectors() {
        for (key, expected) in VECTORS {
            assert_eq!(key_placement(key), expected, "{key:?}");
        }
        let long: Vec<u8> = (0..33).collect();
        assert_eq!(key_placement(&long[..32]), 0x102B_F1AF_C095_E0FC);
        assert_eq!(key_placement(long.as_slice()), 0x6856_D638_83F2_F65A);
        assert_eq!(key_placement(&[0xFF; 64]), 0xD1F7_8B87_86B2_4A52);
    }

    /// The expected value comes from the code of 33a2a93.
    #[test]
    fn keys_of_every_length_keep_their_placement() {
        let text: Vec<u8> = (100..200).collect();
        let all = (1..=100).fold(0, |all, bytes| all ^ key_placement(&text[..bytes]));
        assert_eq!(all, 0x1C27_02B7_F308_AC3F);
    }

    #[test]
    fn decimal_keys_spread_evenly() {
        const PARTITIONS: usize = 256;
        const KEYS: usize = 200_000;
        let mut counts = [0_usize; PARTITIONS];
        for record in 0..KEYS {
            counts[key_placement(record.to_string().as_bytes()) as usize % PARTITIONS] += 1;
        }
        // Binomial: mean 781, deviation 28. The keys are fixed, so the result is fixed as well.
        assert!(
            counts.iter().all(|count| (600..960).contains(count)),
            "{counts:?}"
        );
    }
}

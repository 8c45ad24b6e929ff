//! The hashes of this crate. The protocol has its own hash for placing keys on servers, with another function and other
//! constants.

/// SplitMix64's increment: 2^64 divided by the golden ratio, odd.
pub(crate) const GOLDEN: u64 = 0x9E37_79B9_7F4A_7C15;

/// SplitMix64's finaliser (Steele, Lea, Flood 2014): a bijection of 64 bits.
#[inline]
pub(crate) fn mix(mut word: u64) -> u64 {
    word = (word ^ (word >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    word ^ (word >> 31)
}

/// The hash of a list of words, which depends on their order.
pub(crate) fn words(list: &[u64]) -> u64 {
    list.iter().fold(
        GOLDEN,
        |state, &word| mix(state.wrapping_add(GOLDEN) ^ word),
    )
}

/// The 128-bit product of two words, its halves xor-ed.
#[inline]
pub(crate) fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product as u64) ^ ((product >> 64) as u64)
}

/// `random * n / 2^64` and the remainder: a number in `0..n`, and a fraction of 2^64 that is nearly independent of it (in steps
/// of `n`).
#[inline]
pub(crate) fn scale(random: u64, n: u64) -> (u64, u64) {
    let product = u128::from(random) * u128::from(n);
    ((product >> 64) as u64, product as u64)
}

/// YCSB's `Utils.FNVhash64`: the eight octets, low byte first, xor before multiply; then Java's
/// `Math.abs` of the signed result.
#[inline]
pub(crate) fn ycsb(number: u64) -> u64 {
    const PRIME: u64 = 1_099_511_628_211;
    let step = |hash: u64, &octet: &u8| (hash ^ u64::from(octet)).wrapping_mul(PRIME);
    let octets = number.to_le_bytes();
    let (low, high) = octets.split_at(4);
    let half = low.iter().fold(0xCBF2_9CE4_8422_2325, step);
    // Octets of zero only multiply.
    let hash = if number >> 32 == 0 {
        half.wrapping_mul(const { PRIME.wrapping_pow(4) })
    } else {
        high.iter().fold(half, step)
    };
    (hash as i64).unsigned_abs()
}

/// Up to 16 bytes as two words that contain every byte at least once. Bytes after the 16th are not read. The caller must add
/// the length to the hash.
#[inline]
fn short(bytes: &[u8]) -> (u64, u64) {
    if let (Some(first), Some(last)) = (bytes.first_chunk::<8>(), bytes.last_chunk::<8>()) {
        (u64::from_le_bytes(*first), u64::from_le_bytes(*last))
    } else if let (Some(first), Some(last)) = (bytes.first_chunk::<4>(), bytes.last_chunk::<4>()) {
        (
            u64::from(u32::from_le_bytes(*first)),
            u64::from(u32::from_le_bytes(*last)),
        )
    } else if let (Some(&first), Some(&last)) = (bytes.first(), bytes.last()) {
        let middle = bytes[bytes.len() / 2];
        (u64::from(first) | u64::from(middle) << 8, u64::from(last))
    } else {
        (0, 0)
    }
}

/// [`short`] for the last `count` of `bytes`, 0 to 16. If `bytes` has 16 or more, no branch depends on `count`.
#[inline(always)]
pub(crate) fn short_end(bytes: &[u8], count: usize) -> (u64, u64) {
    let Some(end) = bytes.last_chunk::<16>() else {
        return short(&bytes[bytes.len() - count..]);
    };
    let layout = &END_LAYOUTS[count];
    let (first, last) = short(&end[16 - count.max(8)..]);
    let low = ((first & layout.low_mask) >> layout.low_shift) * u64::from(layout.low_factor);
    (low, (last & layout.high_mask) >> layout.high_shift)
}

/// Where [`short_end`] finds its results in two words that it has read. The factor repeats a single byte.
#[derive(Clone, Copy)]
struct EndLayout {
    low_mask: u64,
    high_mask: u64,
    low_shift: u8,
    high_shift: u8,
    low_factor: u16,
}

/// By the number of bytes.
const END_LAYOUTS: [EndLayout; 17] = {
    let mut layouts = [EndLayout {
        low_mask: 0,
        high_mask: 0,
        low_shift: 0,
        high_shift: 0,
        low_factor: 0,
    }; 17];
    let mut count: u8 = 1;
    while count <= 16 {
        let (low_bits, high_bits) = match count {
            ..4 => (16, 8),
            4..8 => (32, 32),
            _ => (64, 64),
        };
        let low_shift = 64_u8.saturating_sub(8 * count);
        layouts[count as usize] = EndLayout {
            low_mask: (u64::MAX >> (64 - low_bits)) << low_shift,
            high_mask: u64::MAX,
            low_shift,
            high_shift: 64 - high_bits,
            low_factor: if count == 1 { 0x101 } else { 1 },
        };
        count += 1;
    }
    layouts
};

/// The hash of a key of at most eight bytes, in the form of a word that is padded with zeros.
#[inline]
pub(crate) fn short_key(word: u64, key_bytes: usize) -> u64 {
    fold(word ^ KEY_START ^ key_bytes as u64, KEY_STEP)
}

/// The hash of a key. Keys of up to eight bytes use [`short_key`]. Longer ones take 16 bytes per step, and [`short`] for the
/// last bytes, with the length.
#[inline]
pub(crate) fn key(key: &[u8]) -> u64 {
    if key.len() <= 8 {
        let mut word = [0; 8];
        word[..key.len()].copy_from_slice(key);
        return short_key(u64::from_le_bytes(word), key.len());
    }
    long_key(key)
}

/// [`key`] for more than eight bytes.
#[inline(always)]
pub(crate) fn long_key(key: &[u8]) -> u64 {
    let (blocks, _) = key[..key.len() - 1].as_chunks::<16>();
    let mut state = KEY_START ^ key.len() as u64;
    for block in blocks {
        let (low, high) = short(block);
        state = fold(low ^ state, high ^ 0x8BB8_4B93_962E_ACC9);
    }
    let (low, high) = short_end(key, key.len() - 16 * blocks.len());
    fold(low ^ state, high ^ KEY_STEP)
}

/// Constants of the key's hash: random words with 32 bits set.
const KEY_START: u64 = 0x2D35_8DCC_AA6C_78A5;
const KEY_STEP: u64 = 0x4B33_A62E_D433_D4A3;

#[cfg(test)]
mod tests {
    use super::{short, short_end};

    #[test]
    fn the_end_of_bytes_gives_the_same_words_as_those_bytes_alone() {
        let bytes: Vec<u8> = (200..240).collect();
        for end in 0..=bytes.len() {
            for count in 0..=end.min(16) {
                assert_eq!(
                    short_end(&bytes[..end], count),
                    short(&bytes[end - count..end])
                );
            }
        }
    }
}

//! Everything that the engines use of the language and the system: shared words and their memory, locks, waiting, random seeds.
//!
//! With the feature `loom`, the module `system_loom` replaces this one and provides loom's types instead.
//!
//! All unsafe code of this crate is here: it views zeroed pages as words and returns them, prefetches lines and copies them.
//!
//! Buckets and values lie in one mapping with huge pages. Parts with returned pages get none, or the kernel would refill them.
//! Huge pages above 2 MiB are refused, such as the 512 MiB of some ARM systems.
#![allow(unsafe_code)]

pub(crate) use std::hash::RandomState;
pub(crate) use std::hint::spin_loop;
pub(crate) use std::sync::atomic::{AtomicU64, fence};
pub(crate) use std::sync::{Mutex, MutexGuard};
pub(crate) use std::thread::yield_now;
pub(crate) use thread_local::ThreadLocal;

#[cfg(target_os = "linux")]
use memmap2::{Advice, UncheckedAdvice};
use memmap2::{MmapMut, MmapOptions};
#[cfg(target_arch = "x86_64")]
use std::arch::{asm, x86_64::__m256i};
use std::io;
use std::ops::{Deref, Range};
use std::slice;
#[cfg(target_os = "linux")]
use std::{fs, sync::LazyLock};

/// The fewest tables that a store has, even with fewer partitions: each table has its own lock for resizing.
pub(crate) const TABLES_MIN: u32 = 16;
/// A thread checks a table's size after this many inserts or deletes at most. More would only lengthen the pause of one of them.
pub(crate) const RESIZE_INTERVAL_MAX: u64 = 256;
/// Once several threads write, each may cache this many bytes of free blocks, however few records the store has.
pub(crate) const CACHE_BYTES_MIN: usize = 16 << 10;
/// A multiple of the system's page size. Other processors have pages of up to 64 KiB.
pub(crate) const PAGE_BYTES: usize = if cfg!(target_arch = "x86_64") {
    4 << 10
} else {
    64 << 10
};
/// The engine uses no larger pages.
pub(crate) const HUGE_PAGE_BYTES: usize = 2 << 20;
/// So much freed memory may stay resident. It exceeds the largest block, so that overwriting one needs no system call.
pub(crate) const IDLE_BYTES_MIN: usize = 2 << 20;

/// Whether the engine asks for huge pages on this system.
#[cfg(target_os = "linux")]
static WANTS_HUGE_PAGES: LazyLock<bool> = LazyLock::new(|| {
    let size = fs::read_to_string("/sys/kernel/mm/transparent_hugepage/hpage_pmd_size");
    wants_huge_pages(size.as_deref().unwrap_or_default())
});

/// `size_bytes` is the kernel's text, and empty if a container hides it. With pages of 64 KiB, ARM has huge pages of 512 MiB.
/// One record would make a whole one resident, whatever the memory limit.
#[cfg(target_os = "linux")]
fn wants_huge_pages(size_bytes: &str) -> bool {
    let size_bytes = size_bytes.trim().parse::<usize>();
    size_bytes.map_or(cfg!(target_arch = "x86_64"), |bytes| {
        bytes <= HUGE_PAGE_BYTES
    })
}

/// Words that are zero at first and begin at a cache line. Pages take memory only once they are written.
#[derive(Debug)]
pub(crate) struct Words(MmapMut);

impl Words {
    /// # Errors
    /// When the system has no address space left.
    pub(crate) fn zeroed(count: usize) -> io::Result<Self> {
        let bytes = count * size_of::<AtomicU64>();
        // Most of the memory is never used, so the system reserves no swap space for it.
        let memory = MmapOptions::new().len(bytes).no_reserve_swap().map_anon()?;
        // Huge pages avoid most page walks. Without them, the engine is slower but correct.
        let words = Self(memory);
        words.set_huge_pages(0..count, true);
        Ok(words)
    }

    /// Allows or forbids huge pages for `words`, which begin at a page. A system without huge pages ignores that.
    pub(crate) fn set_huge_pages(&self, words: Range<usize>, are_allowed: bool) {
        #[cfg(target_os = "linux")]
        {
            let advice = if are_allowed && *WANTS_HUGE_PAGES {
                Advice::HugePage
            } else {
                Advice::NoHugePage
            };
            let _unsupported = self.0.advise_range(
                advice,
                words.start * size_of::<u64>(),
                size_of_val(&self[words]),
            );
        }
        #[cfg(not(target_os = "linux"))]
        let _ = (words, are_allowed);
    }

    /// Returns the memory of `words`, which are whole pages, to the system. Each word then is zero or keeps its value.
    pub(crate) fn discard(&self, words: Range<usize>) {
        let (offset, bytes) = (words.start * size_of::<u64>(), size_of_val(&self[words]));
        assert!(offset.is_multiple_of(PAGE_BYTES) && bytes.is_multiple_of(PAGE_BYTES));
        // SAFETY: the pages lie in the mapping and stay mapped. All references to them are to atomic words, for which the call is
        // like a store of zero by another thread.
        #[cfg(target_os = "linux")]
        let _ = unsafe {
            self.0
                .unchecked_advise_range(UncheckedAdvice::DontNeed, offset, bytes)
        };
    }
}

impl Deref for Words {
    type Target = [AtomicU64];

    #[inline]
    fn deref(&self) -> &[AtomicU64] {
        let count = self.0.len() / size_of::<AtomicU64>();
        // SAFETY: a mapping begins at a page boundary, so it is aligned for words. It contains `count` words, which live as long
        // as `self`. Any bytes are a valid AtomicU64. No other code accesses the memory in another way: it is private, and never
        // lent as bytes.
        unsafe { slice::from_raw_parts(self.0.as_ptr().cast(), count) }
    }
}

/// Prefetches the cache line at `offset_bytes` from the start of `items`. It may lie after their end.
/// The line goes to the first-level cache: prefetching only into the second makes a lookup a fifth slower.
#[inline(always)]
pub(crate) fn prefetch<T>(items: &[T], offset_bytes: usize) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        let address = items.as_ptr().cast::<i8>().wrapping_add(offset_bytes);
        // SAFETY: SSE is part of x86_64, and a prefetch has no effect that a program can observe, whatever the address.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(address) };
    }
    #[cfg(target_arch = "aarch64")]
    {
        let address = items.as_ptr().cast::<u8>().wrapping_add(offset_bytes);
        // SAFETY: every aarch64 processor has `prfm`. It never faults, and changes neither memory nor registers.
        unsafe {
            std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, readonly, preserves_flags));
        }
    }
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let _ = (items, offset_bytes);
}

/// Fills `bytes` from the first words with vector instructions, which no compiler uses for atomic words. Returns `false`, and copies
/// nothing, if there are fewer than 16 bytes or too few words, or the processor lacks AVX2.
#[cfg(target_arch = "x86_64")]
#[inline(always)]
pub(crate) fn try_copy_vectors(words: &[AtomicU64], bytes: &mut [u8]) -> bool {
    let count = bytes.len();
    if count < 16 || count > size_of_val(words) || !is_x86_feature_detected!("avx2") {
        return false;
    }
    // SAFETY: the processor has AVX2, and both sides have `count` bytes.
    unsafe { copy_vectors(words.as_ptr().cast(), bytes.as_mut_ptr(), count) };
    true
}

#[cfg(not(target_arch = "x86_64"))]
pub(crate) fn try_copy_vectors(_words: &[AtomicU64], _bytes: &mut [u8]) -> bool {
    false
}

/// Copies in parts that overlap, so that similar lengths take the same branches.
///
/// # Safety
/// Both sides must have `count` bytes, at least 16, and `from` must point to atomic words.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
#[inline]
unsafe fn copy_vectors(from: *const u8, to: *mut u8, count: usize) {
    // SAFETY: each part ends within `count` bytes.
    unsafe {
        if let Some(last) = count.checked_sub(64) {
            let mut first = 0;
            while last - first > 128 {
                copy_64(from, to, first);
                first += 64;
            }
            for at in [first, (first + last) / 2, last] {
                copy_64(from, to, at);
            }
        } else {
            let last = count - 16;
            for at in [0, last.min(16), last.min(32), last] {
                copy_16(from, to, at);
            }
        }
    }
}

/// # Safety
/// Both sides must have 16 bytes from `at` on, and `from` must point to atomic words.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
#[inline]
unsafe fn copy_16(from: *const u8, to: *mut u8, at: usize) {
    // SAFETY: another thread may write the words meanwhile. Each byte is then one that a relaxed load of its word could return.
    unsafe {
        asm!(
            "vmovups {a}, [{from} + {at}]",
            "vmovups [{to} + {at}], {a}",
            from = in(reg) from,
            to = in(reg) to,
            at = in(reg) at,
            a = out(xmm_reg) _,
            options(nostack, preserves_flags),
        );
    }
}

/// # Safety
/// As for [`copy_16`], with 64 bytes.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
#[inline]
unsafe fn copy_64(from: *const u8, to: *mut u8, at: usize) {
    let (first, second): (__m256i, __m256i);
    // SAFETY: as in `copy_16`.
    unsafe {
        asm!(
            "vmovups {first}, [{from} + {at}]",
            "vmovups {second}, [{from} + {at} + 32]",
            from = in(reg) from,
            at = in(reg) at,
            first = out(ymm_reg) first,
            second = out(ymm_reg) second,
            options(nostack, preserves_flags, readonly),
        );
        to.add(at)
            .cast::<[__m256i; 2]>()
            .write_unaligned([first, second]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn only_small_huge_pages_are_wanted() {
        let sizes = ["2097152\n", "33554432\n", "536870912\n"];
        assert_eq!(sizes.map(wants_huge_pages), [true, false, false]);
    }

    #[test]
    fn a_copy_of_any_length_fills_its_bytes_and_no_others() {
        let content: Vec<u8> = (1..=251).cycle().take(512).collect();
        let words = content.as_chunks().0.iter();
        let words: Vec<_> = words.map(|word| u64::from_le_bytes(*word).into()).collect();
        for count in 0..=content.len() + 1 {
            let mut bytes = [0; 640];
            let mut expected = bytes;
            let is_copied = try_copy_vectors(&words, &mut bytes[65..][..count]);
            #[cfg(target_arch = "x86_64")]
            assert_eq!(
                is_copied,
                (16..=content.len()).contains(&count) && is_x86_feature_detected!("avx2")
            );
            if is_copied {
                expected[65..][..count].copy_from_slice(&content[..count]);
            }
            assert_eq!(bytes, expected, "{count} bytes");
        }
    }
}

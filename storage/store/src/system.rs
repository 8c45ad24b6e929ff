//! Everything that the engines use of the language and the system: shared words and their memory, locks, waiting, random seeds.
//!
//! With the feature `loom`, the module `system_loom` replaces this one and provides loom's types instead.
//!
//! All unsafe code of this crate is here: it views zeroed pages as words and returns them, prefetches lines and copies them.
#![allow(unsafe_code)]

pub(crate) use std::hash::RandomState;
pub(crate) use std::hint::spin_loop;
pub(crate) use std::sync::Mutex;
pub(crate) use std::sync::atomic::{AtomicU64, fence};
pub(crate) use std::thread::yield_now;

#[cfg(target_os = "linux")]
use memmap2::{Advice, UncheckedAdvice};
use memmap2::{MmapMut, MmapOptions};
#[cfg(target_arch = "x86_64")]
use std::arch::asm;
use std::io;
use std::ops::{Deref, Range};
use std::slice;

/// The fewest tables that a store has, even with fewer partitions: each table has its own lock for resizing.
pub(crate) const TABLES_MIN: u32 = 16;
/// A multiple of the system's page size. Other processors have pages of up to 64 KiB.
pub(crate) const PAGE_BYTES: usize = if cfg!(target_arch = "x86_64") {
    4 << 10
} else {
    64 << 10
};
/// So much freed memory may stay resident. It exceeds the largest block, so that overwriting one needs no system call.
pub(crate) const IDLE_BYTES_MIN: usize = 2 << 20;
#[cfg(target_arch = "x86_64")]
const CACHE_LINE_BYTES: usize = 64;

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
        #[cfg(target_os = "linux")]
        let _ = memory.advise(Advice::HugePage);
        Ok(Self(memory))
    }

    /// Allows or forbids huge pages for `words`, which begin at a page. A system without huge pages ignores that.
    pub(crate) fn set_huge_pages(&self, words: Range<usize>, are_allowed: bool) {
        #[cfg(target_os = "linux")]
        {
            let advice = if are_allowed {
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

/// Prefetches one cache line for each 64 of `bytes`, from the word `first` on. There may be fewer words.
/// The lines go to the first-level cache: prefetching only into the second makes a lookup a fifth slower.
#[inline(always)]
pub(crate) fn prefetch(words: &[AtomicU64], first: usize, bytes: usize) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        let address = words.as_ptr().wrapping_add(first).cast::<i8>();
        let mut ahead = 0;
        while ahead < bytes {
            // SAFETY: SSE is part of x86_64, and a prefetch has no effect that a program can observe, whatever the address.
            unsafe { _mm_prefetch::<_MM_HINT_T0>(address.wrapping_add(ahead)) };
            ahead += CACHE_LINE_BYTES;
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = (words, first, bytes);
}

/// Copies a line of words out, each as a relaxed load does. It uses 16 bytes per instruction instead of 8, which no compiler does
/// for atomic words.
#[cfg(target_arch = "x86_64")]
#[inline(always)]
pub(crate) fn copy_line_out(words: &[AtomicU64; 8], bytes: &mut [u8; 64]) {
    // SAFETY: both are 64 bytes long, and SSE is part of x86_64. Another thread may write the words meanwhile. The processor
    // reads the aligned halves of such a load as it reads words, so the result is one that eight relaxed loads could return.
    unsafe {
        asm!(
            "movups {a}, [{from}]",
            "movups {b}, [{from} + 16]",
            "movups {c}, [{from} + 32]",
            "movups {d}, [{from} + 48]",
            "movups [{to}], {a}",
            "movups [{to} + 16], {b}",
            "movups [{to} + 32], {c}",
            "movups [{to} + 48], {d}",
            from = in(reg) words.as_ptr(),
            to = in(reg) bytes.as_mut_ptr(),
            a = out(xmm_reg) _,
            b = out(xmm_reg) _,
            c = out(xmm_reg) _,
            d = out(xmm_reg) _,
            options(nostack, preserves_flags),
        );
    }
}

/// Copies a line of words out.
#[cfg(not(target_arch = "x86_64"))]
pub(crate) fn copy_line_out(words: &[AtomicU64; 8], bytes: &mut [u8; 64]) {
    for (chunk, word) in bytes.as_chunks_mut().0.iter_mut().zip(words) {
        *chunk = word
            .load(std::sync::atomic::Ordering::Relaxed)
            .to_le_bytes();
    }
}

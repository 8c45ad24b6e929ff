//! A table of 32-bit words for random accesses. A large one lies in huge pages: with small ones most accesses miss the TLB.

use memmap2::MmapMut;

const HUGE_PAGE_BYTES: usize = 2 << 20;
const WORD_BYTES: usize = size_of::<u32>();

/// Each word is a `u32` in the machine's byte order.
#[derive(Debug)]
pub(crate) struct WordTable {
    memory: MmapMut,
    /// The first word's offset in `memory`, which is the start of a huge page.
    start: usize,
    count: usize,
}

impl WordTable {
    pub(crate) fn zeroed(count: usize) -> Self {
        let bytes = count * WORD_BYTES;
        let mapped = MmapMut::map_anon(bytes.next_multiple_of(HUGE_PAGE_BYTES) + HUGE_PAGE_BYTES);
        let memory = mapped.expect("the system has memory, as for any allocation");
        #[cfg(target_os = "linux")]
        if bytes >= HUGE_PAGE_BYTES {
            let _small_pages_work_too = memory.advise(memmap2::Advice::HugePage);
        }
        let start = memory.as_ptr().align_offset(HUGE_PAGE_BYTES);
        let mut table = Self {
            memory,
            start,
            count,
        };
        // The fault of a huge page would later delay an operation.
        table.words_mut().fill([0; WORD_BYTES]);
        table
    }

    /// A copy with `count` words, which are at least as many as before.
    pub(crate) fn grown(&self, count: usize) -> Self {
        let mut table = Self::zeroed(count);
        table.words_mut()[..self.count].copy_from_slice(self.words());
        table
    }

    #[inline]
    pub(crate) fn words(&self) -> &[[u8; WORD_BYTES]] {
        &self.memory[self.start..].as_chunks().0[..self.count]
    }

    #[inline]
    pub(crate) fn words_mut(&mut self) -> &mut [[u8; WORD_BYTES]] {
        &mut self.memory[self.start..].as_chunks_mut().0[..self.count]
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = u32> {
        self.words().iter().copied().map(u32::from_ne_bytes)
    }
}

impl Clone for WordTable {
    fn clone(&self) -> Self {
        self.grown(self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_keeps_its_words_when_it_grows() {
        let mut table = WordTable::zeroed(0).grown(2);
        table.words_mut()[1] = 7_u32.to_ne_bytes();
        let large = table.grown(1_000_000).clone();
        assert_eq!(large.values().take(3).collect::<Vec<_>>(), [0, 7, 0]);
        assert_eq!(large.words().len(), 1_000_000);
    }
}

//! A table of 32-bit words for random accesses. A large one lies in huge pages: with small ones most accesses miss the TLB.

use memmap2::MmapMut;

const HUGE_PAGE_BYTES: usize = 2 << 20;
const WORD_BYTES: usize = size_of::<u32>();
/// These are written at once, so that a run of the default size meets no fault of a huge page.
const PREFAULTED_WORDS_MAX: usize = 1 << 20;

/// Each word is a `u32` in the machine's byte order.
#[derive(Debug)]
pub(crate) struct WordTable {
    memory: MmapMut,
    /// The first word's offset in `memory`, which is the start of a huge page.
    start_bytes: usize,
    count: usize,
    count_max: usize,
}

impl WordTable {
    /// `count` words, with address space for `count_max`. Pages take memory only once they are written.
    pub(crate) fn zeroed(count: usize, count_max: usize) -> Self {
        let mapped = MmapMut::map_anon(count_max * WORD_BYTES + HUGE_PAGE_BYTES);
        let memory = mapped.expect("the system has memory, as for any allocation");
        #[cfg(target_os = "linux")]
        if count * WORD_BYTES >= HUGE_PAGE_BYTES {
            let _small_pages_work_too = memory.advise(memmap2::Advice::HugePage);
        }
        let start_bytes = memory.as_ptr().align_offset(HUGE_PAGE_BYTES);
        let mut table = Self {
            memory,
            start_bytes,
            count,
            count_max,
        };
        table.words_mut()[..count.min(PREFAULTED_WORDS_MAX)].fill([0; WORD_BYTES]);
        table
    }

    /// Raises a word to at least `value`, and extends the table up to it. Does nothing from `count_max` on.
    #[inline]
    pub(crate) fn raise(&mut self, index: usize, value: u32) {
        if index < self.count_max {
            self.count = self.count.max(index + 1);
            let word = &mut self.words_mut()[index];
            *word = u32::from_ne_bytes(*word).max(value).to_ne_bytes();
        }
    }

    #[inline]
    pub(crate) fn words(&self) -> &[[u8; WORD_BYTES]] {
        &self.memory[self.start_bytes..].as_chunks().0[..self.count]
    }

    #[inline]
    fn words_mut(&mut self) -> &mut [[u8; WORD_BYTES]] {
        &mut self.memory[self.start_bytes..].as_chunks_mut().0[..self.count]
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = u32> {
        self.words().iter().copied().map(u32::from_ne_bytes)
    }
}

impl Clone for WordTable {
    fn clone(&self) -> Self {
        let mut table = Self::zeroed(self.count, self.count_max);
        table.words_mut().copy_from_slice(self.words());
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_keeps_its_words_when_it_grows() {
        let mut table = WordTable::zeroed(1, 4);
        for (index, value) in [(0, 7), (0, 5), (2, 1), (4, 9)] {
            table.raise(index, value);
        }
        assert_eq!(table.clone().values().collect::<Vec<_>>(), [7, 0, 1]);
    }
}

//! Divides the slab's address range into spans and table segments, and returns free pages to the system.
//!
//! ```text
//!  | spans, first segments, idle and returned ranges -> |  never used  | <- later segments, in use or retired |
//! ```
//!
//! The range of a span can serve any size class next. A segment's range stays with its table, because a lookup that is under way
//! may still read or try to lock its buckets. Segments lie side by side, so small ones also add up to whole pages.
//!
//! All numbers are units of the slab, and multiples of a line.

use super::words::{UNIT_BYTES, UNIT_WORDS};
use crate::system::{HUGE_PAGE_BYTES, PAGE_BYTES, Words, fence};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::Ordering::Release;

const PAGE_UNITS: usize = PAGE_BYTES / UNIT_BYTES;
const HUGE_PAGE_UNITS: usize = HUGE_PAGE_BYTES / UNIT_BYTES;

/// The free parts of the address range.
#[derive(Debug)]
#[repr(align(64))]
pub(super) struct AddressSpace {
    never_used: Range<usize>,
    /// Former spans that are still resident, so that their reuse costs no page fault.
    idle: Ranges,
    /// Former spans whose whole pages the system has taken back.
    returned: ReturnedRanges,
    /// Segments that their tables do not use at present. The system has taken back their whole pages.
    retired: ReturnedRanges,
}

impl AddressSpace {
    pub(super) fn new(never_used: Range<usize>) -> Self {
        Self {
            never_used,
            idle: Ranges::default(),
            returned: ReturnedRanges::default(),
            retired: ReturnedRanges::default(),
        }
    }

    /// The first of `units` with arbitrary content.
    pub(super) fn take(&mut self, words: &Words, units: usize) -> Option<usize> {
        if let Some(first) = self.idle.best_fit(units) {
            self.idle.cut(first..first + units);
            return Some(first);
        }
        if let Some(first) = self.returned.ranges.best_fit(units) {
            self.returned.cut(words, first..first + units);
            return Some(first);
        }
        (self.never_used.len() >= units).then(|| {
            self.never_used.start += units;
            self.never_used.start - units
        })
    }

    /// Frees a part of a span. Idle memory above `idle_units_max` goes back to the system, the highest addresses first.
    pub(super) fn give(&mut self, words: &Words, range: Range<usize>, idle_units_max: usize) {
        self.idle.insert(range);
        while self.idle.units > idle_units_max
            && let Some(range) = self.idle.pop_last()
        {
            self.returned.insert(words, range);
        }
    }

    /// The first unit of a segment whose versions are zero: the retired one at `first`, or a new one if `first` is 0.
    pub(super) fn take_segment(
        &mut self,
        words: &Words,
        first: usize,
        units: usize,
    ) -> Option<usize> {
        if first != 0 {
            self.retired.cut(words, first..first + units);
            return Some(first);
        }
        (self.never_used.len() >= units).then(|| {
            self.never_used.end -= units;
            self.never_used.end
        })
    }

    pub(super) fn retire_segment(&mut self, words: &Words, range: Range<usize>) {
        self.retired.insert(words, range);
    }
}

/// Free ranges whose whole pages the system has taken back.
///
/// The kernel fills the holes in a partly used huge page again within minutes. So huge pages are forbidden where such holes are.
#[derive(Debug, Default)]
struct ReturnedRanges {
    ranges: Ranges,
    /// The first units of the forbidden huge pages.
    forbidden: BTreeSet<usize>,
}

impl ReturnedRanges {
    /// Adds `range`, and returns the free pages around it to the system. This covers its huge pages as far as they are free,
    /// because the first use of a free huge page has filled all of it.
    fn insert(&mut self, words: &Words, range: Range<usize>) {
        let merged = self.ranges.insert(range.clone());
        for huge_page in huge_pages(&range) {
            let free = whole_pages(&merged, &huge_page);
            if !free.is_empty() {
                self.set_allowed(words, &huge_page, free == huge_page);
                // A reader that sees the zeros also sees the bucket change that freed the memory.
                fence(Release);
                words.discard(free.start * UNIT_WORDS..free.end * UNIT_WORDS);
            }
        }
    }

    /// Removes units that are in the set.
    fn cut(&mut self, words: &Words, part: Range<usize>) {
        self.ranges.cut(part.clone());
        for huge_page in huge_pages(&part) {
            let earlier = self.ranges.ends.range(..huge_page.end).rev();
            let mut within = earlier.take_while(|(_, end)| **end > huge_page.start);
            if within.all(|(start, end)| whole_pages(&(*start..*end), &huge_page).is_empty()) {
                self.set_allowed(words, &huge_page, true);
            }
        }
    }

    fn set_allowed(&mut self, words: &Words, huge_page: &Range<usize>, is_allowed: bool) {
        let has_changed = if is_allowed {
            self.forbidden.remove(&huge_page.start)
        } else {
            self.forbidden.insert(huge_page.start)
        };
        if has_changed {
            words.set_huge_pages(
                huge_page.start * UNIT_WORDS..huge_page.end * UNIT_WORDS,
                is_allowed,
            );
        }
    }
}

/// The huge pages that `range` touches.
fn huge_pages(range: &Range<usize>) -> impl Iterator<Item = Range<usize>> + use<> {
    let first = range.start - range.start % HUGE_PAGE_UNITS;
    let starts = (first..range.end).step_by(HUGE_PAGE_UNITS);
    starts.map(|start| start..start + HUGE_PAGE_UNITS)
}

/// The whole pages of `range` within a huge page.
fn whole_pages(range: &Range<usize>, huge_page: &Range<usize>) -> Range<usize> {
    let start = range.start.max(huge_page.start);
    let end = range.end.min(huge_page.end);
    start.next_multiple_of(PAGE_UNITS)..end - end % PAGE_UNITS
}

/// A set of units as ranges, no two of which touch.
#[derive(Debug, Default)]
struct Ranges {
    /// The end of each range, by its start.
    ends: BTreeMap<usize, usize>,
    /// The length and the start of each range.
    by_length: BTreeSet<(usize, usize)>,
    units: usize,
}

impl Ranges {
    /// Adds units that are not in the set, and returns the range that they are part of now.
    fn insert(&mut self, mut range: Range<usize>) -> Range<usize> {
        if let Some((&start, &end)) = self.ends.range(..range.start).next_back()
            && end == range.start
        {
            self.unlink(start..end);
            range.start = start;
        }
        if let Some(&end) = self.ends.get(&range.end) {
            self.unlink(range.end..end);
            range.end = end;
        }
        self.link(range.clone());
        range
    }

    /// The start of the shortest range that has `units`.
    fn best_fit(&self, units: usize) -> Option<usize> {
        let &(_, start) = self.by_length.range((units, 0)..).next()?;
        Some(start)
    }

    fn pop_last(&mut self) -> Option<Range<usize>> {
        let (&start, &end) = self.ends.last_key_value()?;
        self.unlink(start..end);
        Some(start..end)
    }

    /// Removes units that are in the set.
    fn cut(&mut self, part: Range<usize>) {
        let whole = self.ends.range(..=part.start).next_back();
        let (&start, &end) = whole.expect("the set has the units");
        self.unlink(start..end);
        self.link(start..part.start);
        self.link(part.end..end);
    }

    fn link(&mut self, range: Range<usize>) {
        if !range.is_empty() {
            self.ends.insert(range.start, range.end);
            self.by_length.insert((range.len(), range.start));
            self.units += range.len();
        }
    }

    fn unlink(&mut self, range: Range<usize>) {
        self.ends.remove(&range.start);
        self.by_length.remove(&(range.len(), range.start));
        self.units -= range.len();
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    /// Whether the kernel may not use a huge page for the first word.
    fn is_forbidden<T>(words: &[T]) -> bool {
        let maps = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let has_words = |line: &str| {
            let mut ends = line
                .split(['-', ' '])
                .map(|it| usize::from_str_radix(it, 16));
            matches!((ends.next(), ends.next()), (Some(Ok(start)), Some(Ok(end))) if (start..end).contains(&words.as_ptr().addr()))
        };
        let mut lines = maps.lines().skip_while(|line| !has_words(line));
        lines
            .find(|line| line.starts_with("VmFlags:"))
            .unwrap()
            .contains(" nh")
    }

    #[test]
    fn huge_pages_are_forbidden_only_while_they_have_holes() {
        // A kernel without huge pages refuses the advice, and QEMU ignores it.
        let mapping = memmap2::MmapMut::map_anon(HUGE_PAGE_BYTES).unwrap();
        let has_huge_pages =
            mapping.advise(memmap2::Advice::NoHugePage).is_ok() && is_forbidden(&mapping);
        let words = Words::zeroed(2 * HUGE_PAGE_UNITS * UNIT_WORDS).unwrap();
        // On other CPUs, huge pages may be too large for the engine.
        let are_all_forbidden = !cfg!(target_arch = "x86_64") && is_forbidden(&words);
        let check = |space: &AddressSpace, has_holes: bool| {
            assert_eq!(space.returned.forbidden.contains(&0), has_holes);
            assert_eq!(
                is_forbidden(&words),
                are_all_forbidden || has_holes && has_huge_pages
            );
        };
        let mut space = AddressSpace::new(0..2 * HUGE_PAGE_UNITS);
        space.take(&words, HUGE_PAGE_UNITS);
        space.give(&words, 0..2 * PAGE_UNITS, 0);
        for has_holes in [true, false] {
            space.take(&words, PAGE_UNITS);
            check(&space, has_holes);
        }
        space.give(&words, 0..PAGE_UNITS, 0);
        check(&space, true);
        space.give(&words, PAGE_UNITS..HUGE_PAGE_UNITS, 0);
        check(&space, false);
    }
}

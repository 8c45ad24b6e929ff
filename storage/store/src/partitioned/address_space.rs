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
use crate::system::{PAGE_BYTES, Words, fence};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::Ordering::Release;

const PAGE_UNITS: usize = PAGE_BYTES / UNIT_BYTES;
const HUGE_PAGE_UNITS: usize = (2 << 20) / UNIT_BYTES;

/// The free parts of the address range.
#[derive(Debug)]
#[repr(align(64))]
pub(super) struct AddressSpace {
    never_used: Range<usize>,
    /// Former spans that are still resident, so that their reuse costs no page fault.
    idle: Ranges,
    /// Former spans whose whole pages the system has taken back.
    returned: Ranges,
    /// Segments that their tables do not use at present. The system has taken back their whole pages.
    retired: Ranges,
}

impl AddressSpace {
    pub(super) fn new(never_used: Range<usize>) -> Self {
        Self {
            never_used,
            idle: Ranges::default(),
            returned: Ranges::default(),
            retired: Ranges::default(),
        }
    }

    /// The first of `units` with arbitrary content.
    pub(super) fn take(&mut self, units: usize) -> Option<usize> {
        let reused = self.idle.take(units).or_else(|| self.returned.take(units));
        reused.or_else(|| {
            (self.never_used.len() >= units).then(|| {
                self.never_used.start += units;
                self.never_used.start - units
            })
        })
    }

    /// Frees a part of a span. Idle memory above `idle_units_max` goes back to the system, the highest addresses first.
    pub(super) fn give(&mut self, words: &Words, range: Range<usize>, idle_units_max: usize) {
        self.idle.insert(range);
        while self.idle.units > idle_units_max
            && let Some(range) = self.idle.pop_last()
        {
            return_pages(words, &mut self.returned, range);
        }
    }

    /// The first unit of a segment whose versions are zero: the retired one at `first`, or a new one if `first` is 0.
    pub(super) fn take_segment(&mut self, first: usize, units: usize) -> Option<usize> {
        if first != 0 {
            self.retired.cut(first..first + units);
            return Some(first);
        }
        (self.never_used.len() >= units).then(|| {
            self.never_used.end -= units;
            self.never_used.end
        })
    }

    pub(super) fn retire_segment(&mut self, words: &Words, range: Range<usize>) {
        return_pages(words, &mut self.retired, range);
    }
}

/// Adds `range` to `free`, and returns the free pages around it to the system. This covers its huge pages as far as they are free,
/// because the kernel may have filled them again since an earlier call.
fn return_pages(words: &Words, free: &mut Ranges, range: Range<usize>) {
    let merged = free.insert(range.clone());
    let start = (range.start - range.start % HUGE_PAGE_UNITS).max(merged.start);
    let end = range.end.next_multiple_of(HUGE_PAGE_UNITS).min(merged.end);
    let (start, end) = (start.next_multiple_of(PAGE_UNITS), end - end % PAGE_UNITS);
    if start < end {
        // A reader that sees the zeros also sees the bucket change that freed the memory.
        fence(Release);
        words.discard(start * UNIT_WORDS..end * UNIT_WORDS);
    }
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

    /// Removes `units` from the start of the shortest range that has them, and returns the first.
    fn take(&mut self, units: usize) -> Option<usize> {
        let &(_, start) = self.by_length.range((units, 0)..).next()?;
        self.cut(start..start + units);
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

//! The memory of one size class: spans of equal blocks, with a bit for each block.
//!
//! A new block takes the lowest free address, and compaction moves the highest blocks down. So the high spans become empty, and
//! an empty span is freed at once. All addresses and lengths are units of the slab. A span begins and ends at a line.

use super::words::{LINE_UNITS, UNIT_BYTES};
use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;
use std::ops::Range;

/// A new span has this share of the blocks that its class has in use, within the bounds below and at least one block. So a small
/// store reserves little for each class.
pub(super) const GROWTH_SHARE: usize = 32;
const SPAN_UNITS_MIN: usize = 256 / UNIT_BYTES;
const SPAN_UNITS_MAX: usize = (64 << 10) / UNIT_BYTES;
const SPAN_BLOCKS_MAX: usize = u128::BITS as usize;

#[derive(Debug)]
pub(super) struct Spans {
    block_units: usize,
    /// The spans by their first units.
    spans: BTreeMap<usize, Span>,
    /// The first units of the spans that have a free block.
    open: BTreeSet<usize>,
    /// The blocks of all spans, and those of them that are in use.
    blocks: usize,
    used_blocks: usize,
}

#[derive(Debug, Clone, Copy)]
struct Span {
    /// A bit for each block in use.
    used: u128,
    blocks: usize,
    units: usize,
}

impl Span {
    fn is_full(&self) -> bool {
        self.used.trailing_ones() as usize == self.blocks
    }
}

impl Spans {
    pub(super) fn new(block_units: usize) -> Self {
        Self {
            block_units,
            spans: BTreeMap::new(),
            open: BTreeSet::new(),
            blocks: 0,
            used_blocks: 0,
        }
    }

    /// Adds the lowest free blocks that begin below `end` to `units`, until that has `count`.
    pub(super) fn take(&mut self, end: usize, count: usize, units: &mut Vec<u32>) {
        while let Some(&first) = self.open.first()
            && let Some(span) = self.spans.get_mut(&first)
        {
            while !span.is_full() {
                let block = span.used.trailing_ones() as usize;
                let unit = first + block * self.block_units;
                if unit >= end || units.len() == count {
                    return;
                }
                span.used |= 1 << block;
                self.used_blocks += 1;
                units.push(unit as u32);
            }
            self.open.pop_first();
        }
    }

    /// The length of the next span. It exceeds `units_max` only to hold one block, or to end at a line.
    pub(super) fn next_span_units(&self, units_max: usize) -> usize {
        let blocks = self.next_span_blocks().min(units_max / self.block_units);
        self.span_units(blocks.max(1))
    }

    fn next_span_blocks(&self) -> usize {
        let blocks = (self.used_blocks / GROWTH_SHARE).max(SPAN_UNITS_MIN / self.block_units);
        let blocks = blocks.min(SPAN_UNITS_MAX / self.block_units);
        blocks.clamp(1, SPAN_BLOCKS_MAX)
    }

    fn span_units(&self, blocks: usize) -> usize {
        (blocks * self.block_units).next_multiple_of(LINE_UNITS)
    }

    /// Adds a span with a length that [`next_span_units`](Self::next_span_units) returned.
    pub(super) fn add(&mut self, first: usize, units: usize) {
        let (used, blocks) = (0, units / self.block_units);
        let span = Span {
            used,
            blocks,
            units,
        };
        self.spans.insert(first, span);
        self.open.insert(first);
        self.blocks += blocks;
    }

    /// Frees the first of the blocks at `units`, and those that follow it in the same span.
    /// Returns the units that the class no longer needs, often none.
    pub(super) fn give(
        &mut self,
        units: &mut Peekable<impl Iterator<Item = usize>>,
    ) -> Range<usize> {
        let span = units
            .peek()
            .and_then(|unit| self.spans.range_mut(..=unit).next_back());
        let (&first, span) = span.expect("a block lies in a span of its class");
        if span.is_full() {
            self.open.insert(first);
        }
        while let Some(unit) = units.next_if(|unit| (first..first + span.units).contains(unit)) {
            span.used &= !(1 << ((unit - first) / self.block_units));
            self.used_blocks -= 1;
        }
        let span = *span;
        self.trim(first, span, 0)
    }

    /// Returns the boundary below which the spans have space for exactly the blocks in use, and the units above it that the class
    /// no longer needs.
    pub(super) fn plan_compaction(&mut self) -> (usize, Range<usize>) {
        let mut free_blocks = self.blocks - self.used_blocks;
        for (&first, &span) in self.spans.iter().rev() {
            if span.blocks > free_blocks {
                let kept = span.blocks - free_blocks;
                return (
                    first + kept * self.block_units,
                    self.trim(first, span, kept),
                );
            }
            free_blocks -= span.blocks;
        }
        (usize::MAX, 0..0)
    }

    /// Cuts off the free blocks at the end of a span, down to `blocks_min`, if they are all its blocks or more than a new span has.
    fn trim(&mut self, first: usize, span: Span, blocks_min: usize) -> Range<usize> {
        let needed = blocks_min.max(SPAN_BLOCKS_MAX - span.used.leading_zeros() as usize);
        if needed > 0 && span.blocks - needed <= self.next_span_blocks() {
            return 0..0;
        }
        let units = self.span_units(needed);
        let trimmed = Span {
            used: span.used,
            blocks: units / self.block_units,
            units,
        };
        self.blocks -= span.blocks - trimmed.blocks;
        if trimmed.is_full() {
            self.open.remove(&first);
        }
        match needed {
            0 => self.spans.remove(&first),
            _ => self.spans.insert(first, trimmed),
        };
        first + units..first + span.units
    }
}

//! Sorts operations by partition: a stable counting sort that reuses its memory.

use std::ops::Range;

/// Sorts operations by class, for example by partition. Operations of one class keep their order, and so do operations on
/// the same key.
#[derive(Debug, Clone, Default)]
pub struct Grouping {
    /// The end of each class in the sorted order.
    ends: Vec<u32>,
}

impl Grouping {
    /// Puts `items`, one per operation, into `arranged`, sorted by class. `classes[i]` is the class of operation i.
    /// The time is proportional to operations plus classes. Sorting allocates nothing if an earlier sort was as large.
    ///
    /// # Panics
    /// When a class is not below `class_count`, or there are more than `u32::MAX` operations.
    pub fn arrange<C: Copy + Into<u32>, T: Copy>(
        &mut self,
        classes: &[C],
        class_count: usize,
        items: &[T],
        arranged: &mut Vec<T>,
    ) {
        self.count(classes, class_count);
        arranged.truncate(classes.len());
        arranged.extend_from_slice(&items[arranged.len()..classes.len()]);
        self.place(classes, |index| items[index], arranged);
    }

    /// Collects the `item` of each operation's index in the order of [`arrange`](Self::arrange), without an unsorted copy.
    #[inline]
    pub(crate) fn collect<C: Copy + Into<u32>, T: Copy + Default>(
        &mut self,
        classes: &[C],
        class_count: usize,
        item: impl Fn(usize) -> T,
    ) -> Vec<T> {
        self.count(classes, class_count);
        let mut arranged = vec![T::default(); classes.len()];
        self.place(classes, item, &mut arranged);
        arranged
    }

    /// Puts the start of each class into `ends`.
    fn count<C: Copy + Into<u32>>(&mut self, classes: &[C], class_count: usize) {
        assert!(
            u32::try_from(classes.len()).is_ok(),
            "operations are counted in 32 bits"
        );
        self.ends.clear();
        self.ends.resize(class_count, 0);
        for &class in classes {
            self.ends[class.into() as usize] += 1;
        }
        let mut start = 0;
        for end in &mut self.ends {
            start += std::mem::replace(end, start);
        }
    }

    /// Puts the `item` of each operation at the next free place of its class. Every place is written, because each class has as
    /// many places as operations.
    #[inline]
    fn place<C: Copy + Into<u32>, T>(
        &mut self,
        classes: &[C],
        item: impl Fn(usize) -> T,
        places: &mut [T],
    ) {
        for (index, &class) in classes.iter().enumerate() {
            let next = &mut self.ends[class.into() as usize];
            places[*next as usize] = item(index);
            *next += 1;
        }
    }

    /// The range of the operations of `class` in the order.
    ///
    /// # Panics
    /// When the last sort had fewer classes.
    #[must_use]
    pub fn range(&self, class: usize) -> Range<usize> {
        let start = class.checked_sub(1).map_or(0, |before| self.ends[before]);
        start as usize..self.ends[class] as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_order_is_the_stable_sort_by_class(
            sorts in prop::collection::vec(prop::collection::vec(0..16_u32, 0..200), 1..4),
        ) {
            let mut grouping = Grouping::default();
            for classes in sorts {
                let mut expected: Vec<u32> = (0..classes.len() as u32).collect();
                expected.sort_by_key(|&index| classes[index as usize]);
                let (indices, mut arranged) = (0..classes.len() as u32, Vec::new());
                grouping.arrange(&classes, 16, &indices.collect::<Vec<_>>(), &mut arranged);
                prop_assert_eq!(&arranged, &expected);
                for class in 0..16 {
                    let range = grouping.range(class as usize);
                    let indices = &arranged[range];
                    prop_assert!(indices.iter().all(|&index| classes[index as usize] == class));
                    let count = classes.iter().filter(|&&other| other == class).count();
                    prop_assert_eq!(indices.len(), count);
                }
            }
        }
    }
}

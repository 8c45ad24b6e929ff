//! Sorts the steps of a request into classes: each partition that occurs has some, and a record's low bits choose among them.
//!
//! With `--dedup-answers` the operations on one record thus stand together. They share a lookup in the engine and a checksum in the
//! driver. Each get still checks its bucket's version.

use std::mem;

use batchkv_client::internal::grouping::Grouping;

use crate::load::memory::RequestMemory;
use crate::load::step::Step;

/// The first class of a partition that has not occurred.
const UNSEEN: u32 = u32::MAX;

/// The order of one request after the other, with memory that they reuse.
#[derive(Default)]
pub(super) struct SendOrder {
    grouping: Grouping,
    /// The first class of each partition.
    first_classes: Vec<u32>,
    /// The class of each step.
    classes: Vec<u32>,
    class_count: u32,
    /// The steps of an earlier request. Sorting overwrites them, which is cheaper than filling an empty vector first.
    places: Vec<Step>,
}

impl SendOrder {
    /// Finds the steps' classes. Each of the `partitions` that occurs gets `parts` classes, a power of two.
    pub(super) fn classify(&mut self, steps: &[Step], partitions: u32, parts: u32) {
        self.first_classes.clear();
        self.first_classes.resize(partitions as usize, UNSEEN);
        let (first_classes, mut class_count) = (&mut self.first_classes[..], 0);
        self.classes.clear();
        self.classes.extend(steps.iter().map(|step| {
            let first = &mut first_classes[step.partition() as usize];
            if *first == UNSEEN {
                *first = class_count;
                class_count += parts;
            }
            *first | (step.record() as u32 & (parts - 1))
        }));
        self.class_count = class_count;
    }

    /// Moves the classified steps and their times into `memory`, class by class. Steps of one class keep their order.
    pub(super) fn arrange(
        &mut self,
        steps: &mut Vec<Step>,
        intended: &[u64],
        memory: &mut RequestMemory,
    ) {
        let (classes, count) = (&self.classes, self.class_count as usize);
        self.grouping
            .arrange(classes, count, steps, &mut self.places);
        mem::swap(&mut self.places, &mut memory.steps);
        mem::swap(&mut self.places, steps);
        memory.intended.clear();
        if !intended.is_empty() {
            self.grouping
                .arrange(classes, count, intended, &mut memory.intended);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::step::StepKind::{Get, Update};

    #[test]
    fn steps_on_a_record_stand_together_in_their_order() {
        let mut order = SendOrder::default();
        let asked = [
            (Get, 5, 7),
            (Get, 2, 3),
            (Update, 5, 7),
            (Get, 4, 7),
            (Get, 5, 7),
            (Get, 2, 3),
        ];
        let asked = asked.map(|(kind, record, partition)| Step::new(kind, record, partition));
        for (parts, expected) in [(2, [3, 0, 2, 4, 1, 5]), (1, [0, 2, 3, 4, 1, 5])] {
            let (mut steps, mut memory) = (asked.to_vec(), RequestMemory::default());
            order.classify(&steps, 8, parts);
            order.arrange(&mut steps, &[0, 1, 2, 3, 4, 5], &mut memory);
            assert_eq!(memory.intended, expected);
            assert_eq!(memory.steps, expected.map(|at| asked[at as usize]));
        }
    }
}

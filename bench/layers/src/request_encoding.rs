//! Measures a client's work on its requests before it sends them, without sockets.

use batchkv_bench::standard_job::{OPERATIONS, Source, Step, write_request};
use batchkv_protocol::{PartitionMap, SendBuffer};

/// Generates one request's operations, with their keys and partitions.
pub(crate) fn generate(source: &mut Source, map: &PartitionMap) {
    for _ in 0..OPERATIONS {
        let (record, is_put) = source.draw();
        std::hint::black_box(Step::new(map, record, is_put));
    }
}

/// Generates and writes requests, and reuses its memory.
#[derive(Default)]
pub(crate) struct Encoder {
    steps: Vec<Step>,
    out: SendBuffer,
}

impl Encoder {
    pub(crate) fn request(&mut self, source: &mut Source, map: &PartitionMap) {
        self.steps.clear();
        self.steps.extend((0..OPERATIONS).map(|_| {
            let (record, is_put) = source.draw();
            Step::new(map, record, is_put)
        }));
        self.out.sent(self.out.pending().len());
        write_request(&self.steps, &mut self.out);
    }
}

//! Batches of operations, whose results must fit a response.

use std::sync::atomic::Ordering;

use batchkv_client::protocol::Operation;
use batchkv_client::protocol::limits::NUMBER_BYTES_MAX;
use batchkv_client::{Answers, Batch, Outcome, UpdateAnswer};

use super::generated::OperationResult;
use super::messages::{BatchRequest, BatchResponse};
use super::updates::response_of;
use crate::fault::{Fault, FaultKind};
use crate::rights::{check_rights, needed_rights};
use crate::store::{RESPONSE_BYTES_MAX, Store};

/// Most operations that are executed in one step.
const STEP_OPERATIONS_MAX: usize = 1024;
/// Most bytes of an update's result with a counter's value. They are reserved before any value gets space.
/// The server counts fewer bytes for an update. So this module's limit is reached before the one at which the server cuts values short.
const UPDATE_RESULT_BYTES: usize = 62;

/// Executes the operations in their order.
///
/// # Errors
/// When an operation is wrong or not allowed. Nothing was executed then.
pub(super) async fn execute(store: &Store, request: BatchRequest) -> Result<BatchResponse, Fault> {
    let operations = request.into_operations()?;
    check_rights(needed_rights(&operations))?;
    let is_update =
        |index: &usize| matches!(operations.operation(*index), Operation::Update { .. });
    let updates = (0..operations.len()).filter(is_update).count();
    let mut results = Results {
        has_writes: operations.has_writes(),
        value_bytes_max: RESPONSE_BYTES_MAX.saturating_sub(updates * UPDATE_RESULT_BYTES),
        ..Results::default()
    };
    // All answers to a step are in memory at the same time. So the values that were read tell how many operations may follow.
    let (mut executed, mut step) = (0, store.first_step.load(Ordering::Relaxed));
    if operations.len() <= step {
        let answers = store.execute(operations).await;
        answers
            .iter()
            .enumerate()
            .for_each(|outcome| results.add(&answers, outcome));
        return Ok(results.into_response(store));
    }
    while executed < operations.len() {
        let end = operations.len().min(executed + step);
        let is_full = results.are_full();
        let is_sent = |operation: &Operation<'_>| !is_full || operation.is_write();
        let mut batch = Batch::with_capacity(end - executed, 0);
        for index in executed..end {
            let operation = operations.operation(index);
            if is_sent(&operation) {
                batch.add(&operation)?;
            }
        }
        let answers = store.execute(batch).await;
        let mut outcomes = answers.iter().enumerate();
        for index in executed..end {
            let outcome = match is_sent(&operations.operation(index)) {
                true => outcomes.next(),
                false => None,
            };
            match outcome {
                Some(outcome) => results.add(&answers, outcome),
                None => results.fail(&response_full()),
            }
        }
        executed = end;
        step = results.next_step();
        // The thread has other connections.
        tokio::task::yield_now().await;
    }
    Ok(results.into_response(store))
}

fn response_full() -> Fault {
    let text = "the response has no space for more values: read these keys in another batch";
    Fault::new(FaultKind::Full, text)
}

/// The results so far.
#[derive(Default)]
struct Results {
    response: BatchResponse,
    /// Whether the request writes. Otherwise an operation without an answer has certainly had no effect.
    has_writes: bool,
    operations: usize,
    /// Bytes of all values that were read.
    value_bytes: usize,
    value_bytes_max: usize,
    /// The first failure.
    error: Option<Fault>,
}

impl Results {
    fn are_full(&self) -> bool {
        self.value_bytes > self.value_bytes_max
    }

    /// Operations whose values fit a response, if they are as long as those so far.
    fn next_step(&self) -> usize {
        let step = RESPONSE_BYTES_MAX * self.operations / self.value_bytes.max(1);
        step.clamp(1, STEP_OPERATIONS_MAX)
    }

    fn add(&mut self, answers: &Answers, (index, outcome): (usize, Outcome<'_>)) {
        self.operations += 1;
        if let Outcome::Value(value) = outcome {
            self.value_bytes += value.len();
            return match self.are_full() {
                true => self.fail(&response_full()),
                false => self.response.add_value(value),
            };
        }
        if let Some(answer) = answers.update(index) {
            return self.add_update(answer);
        }
        let not_found = match outcome {
            Outcome::Missing | Outcome::Deleted { existed: false } => true,
            Outcome::Stored | Outcome::Deleted { existed: true } => false,
            _ => return self.fail(&Fault::at(answers, index, self.has_writes)),
        };
        self.response.add(&OperationResult {
            not_found,
            ..OperationResult::default()
        });
    }

    /// The update was executed, so it does not fail if its value does not fit.
    fn add_update(&mut self, mut answer: UpdateAnswer<'_>) {
        let long = answer.value.filter(|value| value.len() > NUMBER_BYTES_MAX);
        self.value_bytes += long.map_or(0, <[u8]>::len);
        let omitted = answer.value.take_if(|_| long.is_some() && self.are_full());
        let mut update = response_of(answer.into());
        update.value_omitted = omitted.is_some();
        self.response.add(&OperationResult {
            update: Some(update),
            ..OperationResult::default()
        });
    }

    fn fail(&mut self, fault: &Fault) {
        self.response.add(&OperationResult {
            code: fault.grpc_code() as i32,
            ..OperationResult::default()
        });
        self.error.get_or_insert_with(|| fault.clone());
    }

    fn into_response(mut self, store: &Store) -> BatchResponse {
        if self.value_bytes > 0 {
            store.first_step.store(self.next_step(), Ordering::Relaxed);
        }
        if let Some(error) = self.error {
            let error = error.with_figures(&*store.backend);
            self.response.set_error(error.to_string());
        }
        self.response
    }
}

//! The client's requests to the server besides operations: for its counters, once, at the end, and for its status, at any time.

use crate::error::Loss;
use batchkv_protocol::{Control, Counters, DetailedStatus, SendBuffer};
use std::collections::VecDeque;

/// Requests that are not yet written, requests without an answer, and answers that nobody has taken yet.
#[derive(Debug, Default)]
pub(crate) struct ControlRequests {
    counters: CountersRequest,
    /// Number of status requests that are not written yet.
    statuses_to_ask: usize,
    /// Number of status requests that are written but not answered.
    statuses_due: usize,
    statuses: VecDeque<DetailedStatus>,
}

/// The state of the request for the connection's counters.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum CountersRequest {
    #[default]
    No,
    ToAsk,
    Due,
    Known(Counters),
}

impl ControlRequests {
    /// Whether the server owes an answer.
    pub(crate) fn are_unanswered(&self) -> bool {
        self.counters == CountersRequest::Due || self.statuses_due > 0
    }

    pub(crate) fn ask_counters(&mut self) {
        if self.counters == CountersRequest::No {
            self.counters = CountersRequest::ToAsk;
        }
    }

    pub(crate) fn ask_status(&mut self) {
        self.statuses_to_ask += 1;
    }

    pub(crate) fn counters(&self) -> Option<Counters> {
        match self.counters {
            CountersRequest::Known(counters) => Some(counters),
            _ => None,
        }
    }

    pub(crate) fn take_status(&mut self) -> Option<DetailedStatus> {
        self.statuses.pop_front()
    }

    pub(crate) fn write_status_requests(&mut self, out: &mut SendBuffer) {
        for _ in 0..self.statuses_to_ask {
            Control::StatusRequest.write(out);
        }
        self.statuses_due += self.statuses_to_ask;
        self.statuses_to_ask = 0;
    }

    /// Writes the request for the counters. No operation may be unanswered at that time.
    pub(crate) fn write_counters_request(&mut self, out: &mut SendBuffer) {
        if self.counters == CountersRequest::ToAsk {
            Control::CountersRequest.write(out);
            self.counters = CountersRequest::Due;
        }
    }

    pub(crate) fn counters_came(&mut self, counters: Counters) -> Result<(), Loss> {
        if self.counters != CountersRequest::Due {
            return Err(Loss::Unasked("counters"));
        }
        self.counters = CountersRequest::Known(counters);
        Ok(())
    }

    pub(crate) fn status_came(&mut self, status: DetailedStatus) -> Result<(), Loss> {
        if self.statuses_due == 0 {
            return Err(Loss::Unasked("a status"));
        }
        self.statuses_due -= 1;
        self.statuses.push_back(status);
        Ok(())
    }
}

//! Earlier names of the client library's modules and types, so that programs that use them still compile.

/// Earlier name of [`connection_pool`](crate::connection_pool).
pub mod lines {
    pub use crate::connection_pool::ConnectionPool as Lines;
    pub use crate::connection_pool::Reconnector as Keeper;
    pub use crate::connection_pool::*;
}

/// Earlier name of [`grouping`](crate::grouping).
pub mod group {
    pub use crate::grouping::*;
}

/// Earlier name of [`host_checks`](crate::host_checks).
pub mod hosts {
    pub use crate::host_checks::*;
}

/// Earlier name of [`io_task`](crate::io_task).
pub mod pump {
    pub use crate::io_task::IoTask as Pump;
    pub use crate::io_task::*;
}

/// Earlier name of [`operation_kind`](crate::operation_kind).
pub mod kind {
    pub use crate::operation_kind::AnswerMismatch as WrongKind;
    pub use crate::operation_kind::*;
}

/// Earlier name of [`pipelined_request`](crate::pipelined_request).
pub mod exchange {
    pub use crate::operation_kind::{AnswerMismatch as WrongKind, OperationKind};
    pub use crate::pipelined_request::LostRequest as Lost;
    pub use crate::pipelined_request::NoRequest as NoExchange;
    pub use crate::pipelined_request::PipelinedRequest as Exchange;
    pub use crate::pipelined_request::*;
}

/// Earlier name of [`routing_table`](crate::routing_table).
pub mod routes {
    pub use crate::routing_table::RoutingTable as Routes;
    pub use crate::routing_table::*;
}

/// Earlier name of [`system_limits`](crate::system_limits).
pub mod system {
    pub use crate::system_limits::*;
}

/// Earlier names of the modules of [`cluster`](crate::cluster).
pub mod cluster {
    /// Earlier name of [`backoff`](crate::backoff).
    pub mod pauses {
        pub use crate::backoff::Backoff as Pauses;
    }

    /// Earlier name of [`client_session`](crate::cluster::client_session).
    pub mod stream {
        pub use crate::cluster::client_session::ClientSession as Stream;
        pub use crate::cluster::client_session::*;
    }

    /// Earlier name of [`retry_policy`](crate::cluster::retry_policy).
    pub mod verdict {
        pub use crate::cluster::retry_policy::RetryDecision as Next;
        pub use crate::cluster::retry_policy::RetryPolicy as Fate;
    }
}

#[expect(non_upper_case_globals, reason = "it stands for an earlier variant")]
impl crate::cluster::retry_policy::RetryDecision {
    /// Earlier name of [`NewSession`](Self::NewSession).
    #[doc(hidden)]
    pub const Anew: Self = Self::NewSession;
}

#[doc(hidden)]
impl crate::routing_table::RoutingTable {
    /// Earlier name of [`generation`](Self::generation).
    #[must_use]
    pub fn news(&self) -> u64 {
        self.generation()
    }

    /// Earlier name of [`changed_since`](Self::changed_since).
    pub async fn more_than(&self, generation: u64) {
        self.changed_since(generation).await;
    }
}

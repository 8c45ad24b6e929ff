//! An executor as a trait object, so that connections are not compiled for each executor.
//!
//! [`Executor`]'s methods that execute operations are generic over the receiver of the answers. [`DynExecutor`] and its supertraits
//! have one method for each of the server's receivers. A call takes at least an engine chunk, so dispatch stays static in the loops
//! over operations.

use batchkv_protocol::{ReceiveBuffer, SendBuffer};

#[cfg(all(feature = "dispatch", not(feature = "resp")))]
use crate::dispatch::batch_executor::BatchExecutor as OtherProtocols;
use crate::executor::Executor;
#[cfg(not(feature = "dispatch"))]
use crate::executor::Executor as OtherProtocols;
use crate::native::session::{ChunkBuffer, Progress, Session};
#[cfg(feature = "resp")]
use crate::resp::RedisExecutor as OtherProtocols;

/// Executes operations for all protocols of this build, without type parameters. Every [`Executor`] implements it.
pub(crate) trait DynExecutor: OtherProtocols {
    /// [`Session::advance`] with this executor.
    fn advance_native(
        &self,
        session: &mut Session<Self::Resumption>,
        scratch: &mut ChunkBuffer,
        input: &mut ReceiveBuffer,
        out: &mut SendBuffer,
        bytes: usize,
    ) -> Progress;
}

impl<X: Executor> DynExecutor for X {
    fn advance_native(
        &self,
        session: &mut Session<Self::Resumption>,
        scratch: &mut ChunkBuffer,
        input: &mut ReceiveBuffer,
        out: &mut SendBuffer,
        bytes: usize,
    ) -> Progress {
        session.advance(self, scratch, input, out, bytes)
    }
}

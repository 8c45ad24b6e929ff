//! A leader bounds the memory of its partition's remembered outcomes, by [releases](crate::client_sessions) of long ones.
//!
//! A client whose answer was released and then lost gets an unknown outcome. So the leader releases only what exceeds the bound.

use super::LocalGroups;
use crate::limits::{SESSIONS_BYTES_MAX, outcome_pool_bytes};
use crate::proposal::{Proposal, Write};
use crate::state_machines::ProposalContext;
use batchkv_consensus::ProposeError;
use batchkv_protocol::Sequence;
#[cfg(feature = "simulation")]
use batchkv_simulation::budget_mutant::{self, BudgetMutant};
use batchkv_store::Exportable;

/// The other half of a partition's table takes the outcomes that arrive until a release is applied.
const KEPT_BYTES_MAX: usize = SESSIONS_BYTES_MAX / 2;

impl<E: Exportable, P: ProposalContext> LocalGroups<E, P> {
    /// Releases the oldest long outcomes until the partition's session table is within its bound. Call it only on the leader.
    /// `max_bytes` is the server's limit for records.
    ///
    /// # Errors
    /// When a release was not applied.
    pub async fn release_outcomes(
        &self,
        partition: u32,
        max_bytes: Option<u64>,
    ) -> Result<(), ProposeError> {
        #[cfg(feature = "simulation")]
        if budget_mutant::is(BudgetMutant::OutcomesNeverReleased) {
            return Ok(());
        }
        let group = self.with(partition, |it| (it.handle.clone(), it.replica.clone()));
        let (handle, replica) = group.ok_or(ProposeError::Stopped)?;
        loop {
            let releases = replica
                .releases(self.kept_bytes(partition, max_bytes))
                .await;
            if releases.is_empty() {
                return Ok(());
            }
            let proposed: Vec<_> = releases
                .into_iter()
                .map(|release| handle.propose(encode(release).into(), None))
                .collect();
            for proposal in proposed {
                proposal.await?;
            }
        }
    }

    /// A partition keeps what the others leave of the pool, but at least an equal share. So all partitions keep at most twice the pool.
    fn kept_bytes(&self, partition: u32, max_bytes: Option<u64>) -> usize {
        let Some(pool_bytes) = max_bytes.map(outcome_pool_bytes) else {
            return KEPT_BYTES_MAX;
        };
        let others_bytes: usize = (0..self.partitions())
            .filter(|other| *other != partition)
            .filter_map(|other| self.with(other, |it| it.replica.outcome_bytes()))
            .sum();
        let share_bytes = pool_bytes / self.partitions() as usize;
        let left_bytes = pool_bytes.saturating_sub(others_bytes);
        left_bytes.max(share_bytes).min(KEPT_BYTES_MAX)
    }
}

fn encode(release: Sequence) -> Vec<u8> {
    // The format demands one write, which no replica executes.
    let proposal = Proposal::Writes {
        sequence: Some(release),
        writes: vec![Write::Get { key: b"-" }],
    };
    proposal.encode().expect("one short get keeps the limits")
}

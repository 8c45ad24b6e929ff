//! Watches this member's replicas while they catch up. It gives their snapshots the facts for their admission, and reports a shortage.

use std::collections::BTreeMap;
use std::time::Duration;

use batchkv_journal::notice;
use batchkv_store::Exportable;

use super::cluster_view::ClusterView;
use super::shared::NodeShared;
use crate::limits::CAUGHT_UP_ENTRIES;
use crate::state_machines::{PartitionFacts, ProposalContext};

/// The time after which a lasting shortage or lag is reported again.
const REPORT_PERIOD: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct CatchUpMonitor {
    /// The time of the last report of a shortage, while it lasts.
    shortage_reported: Option<Duration>,
    /// For each replica that lags, the time when the lag began or was last reported.
    lagging_since: BTreeMap<u32, Duration>,
    /// The last applied entry of each replica, at the previous update.
    applied: BTreeMap<u32, u64>,
}

impl CatchUpMonitor {
    /// The `shrunk` partition would free space on a full disk. Returns the shortage for which a snapshot waits.
    pub(super) fn update<E: Exportable, P: ProposalContext>(
        &mut self,
        shared: &NodeShared<E, P>,
        view: &ClusterView<'_>,
        shrunk: Option<u32>,
    ) -> Option<String> {
        let mut partitions = BTreeMap::new();
        let mut lags = BTreeMap::new();
        let applied_entries: u64 = view.groups.values().map(|it| it.status.applied).sum();
        for led in view.known_leaders().into_iter().flatten().map(|it| it.led) {
            let facts = PartitionFacts {
                leader_bytes: led.bytes,
                own_bytes: view.groups.get(&led.partition).map_or(0, |it| it.bytes),
                entries: led.last + applied_entries,
                at: view.now,
                frees_disk_space: shrunk == Some(led.partition),
            };
            partitions.insert(led.partition, facts);
            if let Some(local) = view.groups.get(&led.partition) {
                lags.insert(led.partition, led.last.saturating_sub(local.status.applied));
            }
        }
        let is_behind = |partition| lags.get(&partition).is_some_and(|lag| *lag > 0);
        shared.import_resources.update(partitions, is_behind);
        let shortage = shared.import_resources.shortage(&*shared.engine);
        self.report_shortage(shared, shortage.as_deref(), view.now);
        let is_explained = shortage.is_some() || shared.disks.is_full();
        let applied = view
            .groups
            .iter()
            .map(|(it, local)| (*it, local.status.applied));
        let before = std::mem::replace(&mut self.applied, applied.collect());
        // A lag of a few entries is reported too, if the replica applies none of them.
        let is_stuck = |partition| before.get(partition) == self.applied.get(partition);
        let lagging: Vec<u32> = lags
            .iter()
            .filter(|(it, lag)| **lag > CAUGHT_UP_ENTRIES || **lag > 0 && is_stuck(*it))
            .map(|(partition, _)| *partition)
            .filter(|_| !is_explained)
            .collect();
        self.report_lags(shared, lagging.into_iter(), view.now);
        shortage
    }

    fn report_shortage<E: Exportable, P: ProposalContext>(
        &mut self,
        shared: &NodeShared<E, P>,
        shortage: Option<&str>,
        now: Duration,
    ) {
        let Some(shortage) = shortage else {
            if self.shortage_reported.take().is_some() {
                notice!(
                    INFO,
                    shared.notice,
                    "no snapshot waits for capacity any more"
                );
            }
            return;
        };
        if self
            .shortage_reported
            .is_none_or(|at| now >= at + REPORT_PERIOD)
        {
            self.shortage_reported = Some(now);
            notice!(ERROR, shared.notice, "{shortage}");
        }
    }

    fn report_lags<E: Exportable, P: ProposalContext>(
        &mut self,
        shared: &NodeShared<E, P>,
        lagging: impl Iterator<Item = u32>,
        now: Duration,
    ) {
        let since = |partition| self.lagging_since.get(&partition).copied().unwrap_or(now);
        self.lagging_since = lagging.map(|it| (it, since(it))).collect();
        let is_due = |since: &Duration| now >= *since + REPORT_PERIOD;
        if !self.lagging_since.values().any(is_due) {
            return;
        }
        let partitions: Vec<u32> = self.lagging_since.keys().copied().collect();
        self.lagging_since.values_mut().for_each(|it| *it = now);
        notice!(
            WARN,
            shared.notice,
            "this server has not caught up with the partitions {partitions:?} for a minute: check that they have leaders, \
             and that its disk and its link keep up with the writes"
        );
    }
}

//! Collects the rows that the workers and the members' readers have recorded, by the clock of client 0.

use batchkv_report::files::extension::SummaryExtension;
use batchkv_report::history::history_row::{HistoryRow, PlacedRow};
use batchkv_report::history::linearizability::Linearizability;

use super::run_outcome::RunOutcome;
use crate::command::config::Config;

/// The recorded histories. Their members go into `extension`. `merge` checks the histories of all clients together.
pub(super) fn histories(
    config: &Config,
    outcome: &RunOutcome,
    extension: &mut SummaryExtension,
) -> Option<(Linearizability, Vec<HistoryRow>)> {
    let list = config.watch_list.as_ref()?;
    let placed = shifted(outcome.recordings().flat_map(|it| &it.events), outcome);
    let (rows, members) = placed.map(|it| (it.row, it.member)).unzip();
    extension.history_members = members;
    let cut = outcome.recordings().filter_map(|it| it.cut_nanos).min();
    let checked = Linearizability {
        share: list.share(),
        left_out: outcome.recordings().map(|it| it.left_out).sum(),
        cut_nanos: cut.map(|cut| cut.saturating_add_signed(outcome.clock.nanos())),
        ..Linearizability::default()
    };
    Some((checked, rows))
}

/// Puts the readers' gets, and the writes of their records, into `extension`. Each client has writes.
pub(super) fn add_member_history(
    config: &Config,
    outcome: &RunOutcome,
    extension: &mut SummaryExtension,
) {
    let has_members = config
        .targets
        .first()
        .is_some_and(|it| !it.members().is_empty());
    if config.member_records.is_empty() || !(has_members || outcome.roster.is_of_cluster()) {
        return;
    }
    let writes = outcome.recordings().flat_map(|it| &it.member_writes);
    let gets = outcome.read_members.iter().flat_map(|it| &it.rows);
    extension.member_history = Some(shifted(writes.chain(gets), outcome).collect());
    extension.member_reads = outcome.read_members.as_ref().map(|it| it.reads.clone());
}

fn shifted<'a>(
    rows: impl Iterator<Item = &'a PlacedRow>,
    outcome: &RunOutcome,
) -> impl Iterator<Item = PlacedRow> {
    let nanos = outcome.clock.nanos();
    rows.cloned().map(move |mut placed| {
        placed.row.shift(nanos);
        placed
    })
}

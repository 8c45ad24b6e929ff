//! Collects the rows that the workers and the members' readers have recorded, by the clock of client 0.

use batchkv_report::history::history_row::HistoryRow;
use batchkv_report::history::linearizability::Linearizability;

use super::run_outcome::RunOutcome;
use crate::command::config::Config;

/// The recorded histories. `merge` checks the histories of all clients together.
pub(super) fn histories(
    config: &Config,
    outcome: &RunOutcome,
) -> Option<(Linearizability, Vec<HistoryRow>)> {
    let list = config.watch_list.as_ref()?;
    let rows = shifted(outcome.recordings().flat_map(|it| &it.events), outcome);
    let cut = outcome.recordings().filter_map(|it| it.cut_nanos).min();
    let checked = Linearizability {
        share: list.share(),
        left_out: outcome.recordings().map(|it| it.left_out).sum(),
        cut_nanos: cut.map(|cut| cut.saturating_add_signed(outcome.clock.nanos())),
        ..Linearizability::default()
    };
    Some((checked, rows))
}

/// The readers' gets, and the writes of their records. Each client has writes.
pub(super) fn member_history(config: &Config, outcome: &RunOutcome) -> Option<Vec<HistoryRow>> {
    let has_members = config
        .targets
        .first()
        .is_some_and(|it| !it.members().is_empty());
    if config.member_records.is_empty() || !(has_members || outcome.roster.is_of_cluster()) {
        return None;
    }
    let writes = outcome.recordings().flat_map(|it| &it.member_writes);
    let gets = outcome.read_members.iter().flat_map(|it| &it.rows);
    Some(shifted(writes.chain(gets), outcome))
}

fn shifted<'a>(
    rows: impl Iterator<Item = &'a HistoryRow>,
    outcome: &RunOutcome,
) -> Vec<HistoryRow> {
    let mut rows: Vec<HistoryRow> = rows.cloned().collect();
    for row in &mut rows {
        row.shift(outcome.clock.nanos());
    }
    rows
}

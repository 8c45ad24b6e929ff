//! Limits for copies of partitions to other servers, and the messages about failed copies.

use super::settings::Notice;
use crate::incarnation;
use batchkv_consensus::{SnapshotFailure, SnapshotRules};
use batchkv_journal::notice;
use std::sync::Arc;

/// The rules for a server that copies at most `bytes_per_second`; `notice` receives messages for the operator.
pub(super) fn rules(bytes_per_second: Option<u64>, notice: &Notice) -> SnapshotRules {
    let notice = Arc::clone(notice);
    SnapshotRules {
        bytes_per_second,
        on_failure: Arc::new(move |failure| notice!(WARN, notice, "{}", failure_notice(&failure))),
    }
}

fn failure_notice(failure: &SnapshotFailure) -> String {
    let SnapshotFailure {
        group,
        to,
        reason,
        again_in,
    } = failure;
    let what = match incarnation::of_directory(*group) {
        Some(_) => "the directory".to_owned(),
        None => format!("partition {}", incarnation::of_group(*group).0),
    };
    format!(
        "the copy of {what} to server {to} failed and was deleted there: {reason}; it is retried in {} s",
        again_in.as_secs()
    )
}

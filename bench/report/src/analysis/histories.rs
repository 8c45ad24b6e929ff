//! Checks what all clients have recorded: histories, the audit, and the reads of members. It finds the violation to show.

use std::collections::BTreeMap;

use batchkv_workload::{KeyBuf, KeyStyle};

use super::gather::Client;
use crate::formats::summary::Summary;
use crate::history::audit::{self, Audit, CheckedClient};
use crate::history::linearizability::{ClientHistory, Linearizability};
use crate::history::member_reads::{MemberReads, MemberRows};
use crate::history::violation::Violation;

/// The results of all these checks.
#[derive(Default)]
pub(super) struct CheckedHistories {
    linearizability: Option<Linearizability>,
    audit: Option<Audit>,
    pub(super) member_reads: Option<MemberReads>,
    /// Of the readers of members.
    pub(super) member_violation: Option<Violation>,
    /// Of the recorded histories, or else of the audit, or else of a client's sampled reads.
    other_violation: Option<Violation>,
}

impl CheckedHistories {
    /// Without the writes of one client nobody knows what the others could read. So the checks need an `is_complete` run.
    pub(super) fn of(clients: &[Client], is_complete: bool) -> Self {
        let mut checked = Self {
            linearizability: joined_linearizability(clients),
            audit: joined_audit(clients),
            member_reads: clients
                .iter()
                .find_map(|it| it.results.summary.member_reads.clone()),
            ..Self::default()
        };
        if is_complete {
            checked.check(clients);
        }
        let sampled = clients
            .iter()
            .find_map(|it| it.results.summary.violation.clone());
        checked.other_violation = checked.other_violation.take().or(sampled);
        checked
    }

    fn check(&mut self, clients: &[Client]) {
        let key_of = keys(&clients[0].results.summary);
        let window_start = clients[0].results.latency.start_nanos();
        if let Some(linearizability) = &mut self.linearizability {
            let histories: Vec<_> = clients.iter().filter_map(history).collect();
            self.other_violation = linearizability.check(&histories, &key_of, window_start);
        }
        if let Some(audit) = &mut self.audit {
            let witnessed: Vec<_> = clients.iter().filter_map(witnessed).collect();
            audit.check(&witnessed, window_start, &key_of);
            if self.other_violation.is_none() && audit.lost > 0 && !audit.may_lose {
                self.other_violation = audit::first_loss(&witnessed, window_start, &key_of);
            }
        }
        if let Some(reads) = &mut self.member_reads {
            let rows: Vec<_> = clients.iter().map(member_rows).collect();
            self.member_violation = reads.check(&rows, &key_of, window_start);
        }
    }

    /// Puts the results into the summary.
    pub(super) fn store(&self, summary: &mut Summary) {
        summary.linearizability.clone_from(&self.linearizability);
        summary.audit.clone_from(&self.audit);
        summary.member_reads.clone_from(&self.member_reads);
        summary.violation = self
            .other_violation
            .clone()
            .or(self.member_violation.clone());
    }
}

fn joined_linearizability(clients: &[Client]) -> Option<Linearizability> {
    let summaries = || clients.iter().map(|client| &client.results.summary);
    let parts = || summaries().filter_map(|summary| summary.linearizability.as_ref());
    Some(Linearizability {
        share: parts().next()?.share,
        left_out: parts().map(|part| part.left_out).sum(),
        cut_nanos: parts().filter_map(|part| part.cut_nanos).min(),
        ..Linearizability::default()
    })
}

fn joined_audit(clients: &[Client]) -> Option<Audit> {
    let summaries = clients.iter().map(|client| &client.results.summary);
    let mut parts = summaries.filter_map(|summary| summary.audit.as_ref());
    let mut audit = Audit {
        records: None,
        lost: 0,
        examples: Vec::new(),
        ..parts.next()?.clone()
    };
    parts.for_each(|part| audit.add(part));
    Some(audit)
}

fn witnessed(client: &Client) -> Option<CheckedClient<'_>> {
    Some(CheckedClient {
        client: &client.name,
        bound_nanos: bound_nanos(&client.results.summary),
        testimony: client.results.audit.as_ref()?,
    })
}

fn history(client: &Client) -> Option<ClientHistory<'_>> {
    let summary = &client.results.summary;
    Some(ClientHistory {
        client: &client.name,
        rows: client.results.history.as_ref()?,
        bound_nanos: bound_nanos(summary),
        cut_nanos: summary.linearizability.as_ref()?.cut_nanos,
    })
}

fn member_rows(client: &Client) -> MemberRows<'_> {
    MemberRows {
        client: &client.name,
        rows: client.results.member_history.as_deref().unwrap_or_default(),
        bound_nanos: bound_nanos(&client.results.summary),
    }
}

/// Gives the key of a record in this run, with its prefix.
fn keys(summary: &Summary) -> impl Fn(u64) -> String {
    let prefix = summary.workload.get("key_prefix");
    let prefix = prefix.map_or("", String::as_str);
    let style = key_style(&summary.workload);
    move |record| {
        let key = KeyBuf::new(style, record);
        format!("{prefix}{}", String::from_utf8_lossy(key.as_bytes()))
    }
}

/// How the workload calls keys.
fn key_style(workload: &BTreeMap<String, String>) -> KeyStyle {
    let style = workload.get("key_style");
    style
        .and_then(|style| style.parse().ok())
        .unwrap_or_default()
}

fn bound_nanos(summary: &Summary) -> u64 {
    (summary.clock.bound_secs * 1e9).ceil() as u64
}

//! Completes a summary with its verdict and its limits.

use super::bottleneck::ResourceUse;
use super::connection_advice::RunLoad;
use crate::formats::limits::ConnectionAdvice;
use crate::formats::summary::Summary;
use crate::verdict::Judgement;

/// Stores the verdict with its findings, and finds the bottleneck. All figures of the summary must be final.
pub fn conclude(summary: &mut Summary, judgement: Judgement) {
    let judgement = judgement.finished();
    summary.verdict = judgement.verdict();
    let findings = judgement.findings.iter();
    summary.reasons = findings.map(|finding| finding.reason.clone()).collect();
    summary.findings = judgement.findings;
    summary.checked = judgement.checked;
    find_limits(summary);
}

/// Finds the resource that limited the run, and whether more connections would help. It needs the findings.
fn find_limits(summary: &mut Summary) {
    let mut reports = summary.per_server.iter().filter_map(|server| server.told);
    let has_missed_rate = summary.findings.iter().any(|it| it.rule == "rate-missed");
    let used = ResourceUse {
        has_offered_rate: summary.offered.is_some() && !has_missed_rate,
        shares_machines: reports.any(|report| report.on_client_machine == Some(true)),
        is_colocated_with_bridges: summary.is_colocated_with_bridges(),
        nodes: &summary.nodes,
        busiest_server_thread: summary.busiest_server_thread(),
        busiest_worker: summary.busiest_worker,
        busiest_named_thread: summary.busiest_threads.first().cloned(),
        server_cpu: &summary.server_cpu,
        bridges: &summary.bridge_cpu,
    };
    let mut bottleneck = used.bottleneck();
    let first_server = summary
        .per_server
        .first()
        .filter(|_| summary.ops_per_sec > 0.0);
    let advice = first_server.and_then(|server| {
        let load = RunLoad {
            flags: &summary.flags,
            settings: &server.settings,
            clients: summary.clients as usize,
            servers: summary.per_server.len(),
            in_flight: summary.in_progress_mean,
        };
        ConnectionAdvice::of(&load, &used, &bottleneck)
    });
    if advice.as_ref().is_some_and(|it| it.connections.is_some()) {
        bottleneck = bottleneck.with_connections_as_cure();
    }
    summary.bottleneck = Some(bottleneck);
    summary.connection_advice = advice;
}

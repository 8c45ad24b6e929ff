//! The summary for people: in short, or with all that is known.

use crate::formats::summary::Summary;
use crate::terminal::details;
use crate::terminal::lines::Lines;
use crate::terminal::overview;

/// Most lines of the summary without `--details`, so that the figure stays on the screen.
#[cfg(test)]
const LINES_MAX: usize = 18;

/// The readable summary, whole or in short; its last line is `throughput N.NN ops/s`.
pub fn report(summary: &Summary, with_details: bool) -> String {
    let mut lines = Lines("\n".into());
    if with_details {
        details::write(summary, &mut lines);
    } else {
        overview::write(summary, &mut lines);
    }
    format!("{}throughput {:.2} ops/s", lines.0, summary.ops_per_sec)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use batchkv_workload::Kind;

    use super::*;
    use crate::analysis::conclusion::conclude;
    use crate::formats::busiest_threads::{BusiestThread, one_per_program};
    use crate::formats::nodes::Role;
    use crate::formats::summary::tests::example;
    use crate::history::audit::Audit;
    use crate::measurement::cluster_figures::ClusterFigures;
    use crate::text::millis_text;
    use crate::verdict::{Judgement, good, judge};

    fn with_findings(findings: &[(&str, &str)]) -> Summary {
        let mut judgement = Judgement::default();
        for (rule, reason) in findings {
            judgement.find(rule, (*reason).into());
        }
        let mut summary = example(20, 3).summary;
        conclude(&mut summary, judgement);
        summary
    }

    #[test]
    fn a_failed_run_begins_with_its_cause_and_hides_no_wrong_value() {
        let summary = with_findings(&[
            ("failed", "node4: All clients must run until the end."),
            ("failed", "node5: Server 0 was lost."),
            ("wrong-values", "A value is damaged."),
            ("unknown", "Consequence."),
            ("not-checked", "Consequence."),
        ]);
        let text = report(&summary, false);
        let lines: Vec<_> = text.trim().lines().map(str::trim).collect();
        assert!(lines[0].starts_with("verdict     INVALID"), "{text}");
        assert!(lines[1].starts_with("- node5: Server 0"), "{text}");
        assert_eq!(lines[2], "- A value is damaged.");
        assert!(lines[3].starts_with("and 3 more findings"), "{text}");
        assert!(report(&summary, true).contains("Consequence."));
    }

    #[test]
    fn a_setting_is_no_doubt_and_a_doubt_names_its_figure() {
        let local = ("shared-machine", "Advice.");
        let setting = "(setting: client and server share a machine)";
        let sound = report(&with_findings(&[local]), false);
        assert!(
            sound.contains(&format!(
                "QUALIFIED: the figures are sound {setting}\nthroughput"
            )),
            "{sound}"
        );
        let summary = with_findings(&[local, ("latency-does-not-fit", "Cause.")]);
        let text = report(&summary, false);
        let expected = format!(
            "in doubt {setting}\n            - doubt about the latency: Cause.\nthroughput"
        );
        assert!(text.contains(&expected), "{text}");
        assert!(report(&summary, true).contains("- setting: Advice."));
        let file: serde_json::Value = serde_json::from_str(&summary.to_json()).unwrap();
        assert_eq!(file["findings"][0]["kind"], "doubt");
        assert_eq!(file["findings"][0]["figure"], "latency");
        assert_eq!(file["findings"][1]["kind"], "setting");
    }

    #[test]
    fn kinds_of_operations_have_lines_where_they_differ() {
        let mut summary = example(1, 3).summary;
        for (read_millis, differ) in [(5, true), (19, false)] {
            let mut latencies = example(1, 3).latency.total();
            latencies.record_kind(Kind::Read, Duration::from_millis(read_millis), 95);
            latencies.record_kind(Kind::Update, Duration::from_millis(20), 5);
            summary.take_latencies(&latencies);
            let text = report(&summary, false);
            assert_eq!(text.contains("\n  update    p50 20.0 ms"), differ, "{text}");
            assert!(report(&summary, true).contains("\n    update "));
            let read = Summary::from_json(&summary.to_json()).unwrap();
            assert_eq!(read.latency_by_kind_us, summary.latency_by_kind_us);
        }
    }

    #[test]
    fn a_saturated_consensus_thread_is_named_as_the_limit() {
        let mut summary = example(20, 3).summary;
        summary.nodes.clear();
        summary.offered = None;
        summary.busiest_threads = one_per_program(vec![
            BusiestThread::new(Role::Client, 0, "worker-3", 0.92),
            BusiestThread::new(Role::Server, 0, "server-1", 0.4),
            BusiestThread::new(Role::Server, 1, "main", 0.98),
            BusiestThread::new(Role::Server, 1, "consensus-2", 0.99),
        ]);
        conclude(&mut summary, Judgement::default());
        let file: serde_json::Value = serde_json::from_str(&summary.to_json()).unwrap();
        assert_eq!(file["busiest_threads"].as_array().unwrap().len(), 3);
        assert_eq!(file["bottleneck"]["kind"], "server-cpu");
        let read = Summary::from_json(&summary.to_json()).unwrap();
        assert_eq!(read.busiest_threads, summary.busiest_threads);
        let text = report(&summary, false);
        assert!(
            text.contains("limited by  the thread consensus-2 of server 1, 99 % busy"),
            "{text}"
        );
        assert!(text.contains("worker-3 of client 0, 92 %"), "{text}");
        assert!(report(&summary, true).contains("server-1 of server 0, 40 %"));
        let unnamed = "the servers do not name their threads";
        assert!(!text.contains(unnamed), "{text}");
        summary.busiest_threads = vec![BusiestThread::new(Role::Client, 0, "worker-3", 0.2)];
        assert!(report(&summary, false).contains(unnamed));
    }

    #[test]
    fn a_single_miss_shows_the_hit_rate() {
        let mut summary = example(1, 3).summary;
        summary.hit_rate = Some(0.999_999);
        assert!(report(&summary, false).contains("\nhit rate    99.99 %"));
    }

    #[test]
    fn the_short_summary_fits_on_a_screen() {
        let rules =
            "crowded cpu-quota stalled hidden-stalls rate-missed few-hits unsteady client-late";
        let findings: Vec<_> = rules.split(' ').map(|rule| (rule, rule)).collect();
        let mut summary = with_findings(&findings);
        summary.audit = Some(Audit::default());
        summary.cluster = Some(ClusterFigures {
            connections_lost: 1,
            ..ClusterFigures::default()
        });
        let text = report(&summary, false);
        assert!(text.lines().count() <= LINES_MAX, "{text}");
        assert!(
            text.contains("- note: few-hits\n            and 2 more findings: see --details"),
            "{text}"
        );
        assert_eq!(text.lines().last(), Some("throughput 1000.00 ops/s"));
    }

    #[test]
    fn a_run_without_fault_has_a_few_lines() {
        let mut summary = example(1, 3).summary;
        conclude(&mut summary, Judgement::default());
        summary.hit_rate = Some(1.0);
        let text = report(&summary, false);
        let labels: Vec<_> = text
            .lines()
            .map(|line| line.split(' ').next().unwrap())
            .collect();
        assert_eq!(
            labels,
            [
                "",
                "operations",
                "latency",
                "limited",
                "checks",
                "verdict",
                "throughput"
            ],
            "{text}"
        );
        assert!(
            text.contains("verdict     VALID: the checks that ran found no fault in the figures\n"),
            "{text}"
        );
    }

    #[test]
    fn a_latency_that_is_mostly_the_clients_queue_is_called_so() {
        let mut summary = example(1, 3).summary;
        summary.offered = None;
        summary.in_progress_mean = 2e6;
        assert!(!report(&summary, false).contains("own queue"));
        summary.latency_parts_us.as_mut().unwrap().queue.mean = 9_680.0;
        summary.latency_us.as_mut().unwrap().mean = 10_000.0;
        let text = report(&summary, false);
        assert!(
            text.contains("97 % of it is the client's own queue of 2,000,000"),
            "{text}"
        );
        summary.flags.insert("default-load".into(), "true".into());
        assert!(!report(&summary, false).contains("own queue"));
    }

    #[test]
    fn a_caveat_is_no_failure_and_checks_that_do_not_apply_are_not_listed() {
        let mut facts = good();
        facts.servers[0].on_client_machine = Some(true);
        let mut summary = example(1, 3).summary;
        conclude(&mut summary, judge(&facts));
        let text = report(&summary, false);
        for words in [" passed; ", "QUALIFIED", "0.25 in flight"] {
            assert!(text.contains(words), "{words}: {text}");
        }
        assert!(
            !text.contains("failed") && !text.contains("not run"),
            "{text}"
        );
        assert!(report(&summary, true).contains("shared-machine       caveat"));
        assert!(summary.to_json().contains("\"state\": \"not run\""));
    }

    #[test]
    fn latencies_have_the_digits_that_count() {
        assert_eq!(
            [0.0424, 1.0, 41.26, 1234.5].map(millis_text),
            ["0.042", "1.0", "41.3", "1,235"]
        );
    }
}

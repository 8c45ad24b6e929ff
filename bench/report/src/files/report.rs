//! The summary for people: in short, or with all that is known.

use crate::files::details;
use crate::files::overview::{self, Lines};
use crate::files::summary::Summary;

/// Most lines of the summary without `--details`, so that the figure stays on the screen.
#[cfg(test)]
const LINES_MAX: usize = 18;

/// The readable summary, whole or in short; its last line is `throughput N.NN ops/s`.
pub fn report(summary: &Summary, with_details: bool) -> String {
    let mut lines = Lines("\n".into());
    match with_details {
        true => details::write(summary, &mut lines),
        false => overview::write(summary, &mut lines),
    }
    format!("{}throughput {:.2} ops/s", lines.0, summary.ops_per_sec)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::cluster::ClusterFigures;
    use crate::files::overview::shown;
    use crate::files::summary::tests::example;
    use crate::history::audit::Audit;
    use crate::verdict::Verdict;

    #[test]
    fn the_short_summary_fits_on_a_screen() {
        let mut summary = example(20, 3).summary;
        summary.verdict = Verdict::Invalid;
        summary.reasons = (0..30).map(|reason| format!("Reason {reason}.")).collect();
        summary.audit = Some(Audit::default());
        summary.cluster = Some(ClusterFigures {
            connections_lost: 1,
            ..ClusterFigures::default()
        });
        let text = report(&summary, false);
        assert!(text.lines().count() <= LINES_MAX, "{text}");
        assert!(text.contains("\nverdict     INVALID: the figures are wrong, or not proven:\n            - Reason 0.\n"));
        assert!(
            text.contains("- Reason 5.\n            and 24 more reasons: see --details"),
            "{text}"
        );
        assert_eq!(text.lines().last(), Some("throughput 1000.00 ops/s"));
    }

    #[test]
    fn a_run_without_fault_has_a_few_lines() {
        let mut summary = example(1, 3).summary;
        summary.verdict = Verdict::Valid;
        summary.reasons.clear();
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
    }

    #[test]
    fn the_summary_has_the_states_of_the_checks_and_the_operations_in_flight() {
        let mut summary = example(1, 3).summary;
        summary.judge(crate::verdict::judge(&crate::verdict::good()));
        let text = report(&summary, false);
        for words in [
            " passed, 0 failed, 9 not run;",
            "not run: client-late, ",
            "0.25 in flight",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
        assert!(summary.to_json().contains("\"state\": \"not run\""));
    }

    #[test]
    fn latencies_have_the_digits_that_count() {
        assert_eq!(
            [0.0424, 1.0, 41.26, 1234.5].map(shown),
            ["0.042", "1.0", "41.3", "1,235"]
        );
    }
}

//! The verdict in the printed summary.

use crate::formats::summary::Summary;
use crate::terminal::lines::Lines;
use crate::text::counted;
use crate::verdict::{CheckOutcome, Concern, Finding, Verdict, causes};

/// Most reasons that are shown; the gravest come first.
const REASONS_MAX: usize = 6;

/// Writes the verdict with all findings.
pub(super) fn write_all(summary: &Summary, lines: &mut Lines) {
    write(summary, &summary.findings, lines);
}

/// Writes the verdict with its causes. A sound run without notes takes one line.
pub(super) fn write_short(summary: &Summary, lines: &mut Lines) {
    let mut findings = summary.findings.clone();
    findings.retain(|finding| needs_line(summary, finding));
    let mut shown = causes(&findings);
    shown.truncate(REASONS_MAX);
    let more = findings.len() - shown.len();
    write(summary, shown, lines);
    if more > 0 {
        let more = counted(more, "more finding");
        lines.add("", format!("and {more}: see --details, or summary.json"));
    }
}

fn needs_line(summary: &Summary, finding: &Finding) -> bool {
    let lacks_data = { summary.checked.iter() }
        .any(|it| it.rule == finding.rule && it.outcome == CheckOutcome::NotMade);
    match finding.concern() {
        Concern::Fault | Concern::Doubt(_) => true,
        Concern::Setting(_) => summary.verdict == Verdict::Invalid,
        // The line "limited by" has a full link.
        Concern::Note => finding.rule != "link-full" && !lacks_data,
    }
}

fn write<'a>(
    summary: &Summary,
    findings: impl IntoIterator<Item = &'a Finding>,
    lines: &mut Lines,
) {
    lines.add(
        "verdict",
        format!("{}: {}", summary.verdict, meaning(summary)),
    );
    for finding in findings {
        let reason = &finding.reason;
        let text = match finding.concern() {
            Concern::Fault => format!("- {reason}"),
            Concern::Doubt(figure) => format!("- doubt about the {figure}: {reason}"),
            Concern::Setting(_) => format!("- setting: {reason}"),
            Concern::Note => format!("- note: {reason}"),
        };
        lines.add("", text);
    }
}

fn meaning(summary: &Summary) -> String {
    let trust = match summary.verdict {
        Verdict::Valid => return "the checks that ran found no fault in the figures".into(),
        Verdict::Invalid => return "the figures are wrong, or not proven:".into(),
        Verdict::Qualified if summary.findings.iter().any(Finding::is_doubt) => {
            "some figures are in doubt"
        }
        Verdict::Qualified => "the figures are sound",
    };
    let mut settings = Vec::new();
    for finding in &summary.findings {
        if let Concern::Setting(words) = finding.concern()
            && !settings.contains(&words)
        {
            settings.push(words);
        }
    }
    if settings.is_empty() {
        return trust.into();
    }
    format!("{trust} (setting: {})", settings.join("; "))
}

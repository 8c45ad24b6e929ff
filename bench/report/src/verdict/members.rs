//! The check of the values that a reader has got from each member.

use super::facts::MemberFacts;
use super::judgement::{Checked, checked, checked_if, not_asked};
use crate::text::grouped;

pub(super) fn stale_members(facts: Option<&MemberFacts<'_>>) -> Checked {
    let Some(MemberFacts { reads, violation }) = facts else {
        return not_asked(
            "only members are read, in a run with events or --check-linearizability; several clients are checked by the merge",
        );
    };
    if let Some(damaged) = &reads.damaged {
        let reason = format!(
            "Each member must return only values that a client has written, but {damaged}."
        );
        return checked("", Some(reason));
    }
    if reads.allows_stale {
        return not_asked(format!("the store allows stale values; {}", reads.words()));
    }
    let problem = violation.map(|violation| {
        let lines = violation.lines("member");
        let words = lines.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
        format!(
            "A member must refuse a get or return the latest value, but these operations on key '{}' have no valid order: {}. \
             Usually a follower or a deposed leader reads its own copy. If that is intended, add stale-reads = true to the \
             store's description.",
            violation.key,
            words.collect::<Vec<_>>().join("; "),
        )
    });
    let on = format!(
        "{} gets of the members' readers after a write",
        grouped(reads.compared)
    );
    checked_if(reads.compared > 0, on, problem)
}

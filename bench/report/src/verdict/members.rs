//! The check of the values that a reader has got from each member.

use super::facts::RunFacts;
use super::judgement::{Checked, checked, checked_if, not_asked};
use crate::text::grouped;

pub(super) fn stale_members(facts: &RunFacts) -> Checked {
    let Some(reads) = &facts.member_reads else {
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
    let problem = facts.member_violation.as_ref().map(|violation| {
        let mut reads = violation.operations.iter().filter(|it| it.is_read);
        let member = reads.next_back().and_then(|it| it.member);
        let member = member.map_or("a member".into(), |number| format!("member {number}"));
        format!(
            "A member must refuse a get or return the latest value, but {member} returned a stale one for key '{}'. Usually a \
             follower or a deposed leader reads its own copy. If that is intended, add stale-reads = true to the store's \
             description.",
            violation.key,
        )
    });
    let on = format!(
        "{} gets of the members' readers after a write",
        grouped(reads.compared)
    );
    checked_if(reads.compared > 0, on, problem)
}

//! A group of a request, and the decision on it.

use batchkv_protocol::group_options::{self, GroupOptions};
use batchkv_protocol::record::Update;
use batchkv_protocol::request::GroupHeader;
use batchkv_protocol::{Answer, Operation, Ownership, Refusal, RequestCursor};
use batchkv_security::Rights;

/// One group of a request: its header, and its operations in their wire format.
#[derive(Debug, Clone, Copy)]
pub struct Group<'a> {
    /// The header that precedes the operations.
    pub header: GroupHeader,
    /// The group's number in its request.
    pub number: u32,
    /// The bytes of its options and operations, already validated against every limit.
    pub bytes: &'a [u8],
}

impl<'a> Group<'a> {
    /// The group's options.
    #[must_use]
    pub(crate) fn options(&self) -> GroupOptions {
        // Validated bytes cannot fail to parse.
        let options = GroupOptions::read(self.header.flags, self.bytes);
        options.map_or_else(|_| GroupOptions::default(), |(options, _)| options)
    }

    /// A cursor before the first operation.
    pub(crate) fn cursor(&self) -> RequestCursor {
        let mut cursor = RequestCursor::of_group(self.header.operations, self.bytes.len());
        if self.header.flags != 0 {
            // Validated bytes cannot fail to parse.
            let _options = cursor.read_options(self.header.flags, self.bytes);
        }
        cursor
    }

    /// The operations, in their order. A group that opens a session has none.
    pub fn operations(&self) -> impl Iterator<Item = Operation<'a>> + use<'a> {
        let bytes = self.bytes;
        let mut cursor = self.cursor();
        // Validated bytes cannot fail to parse.
        std::iter::from_fn(move || match cursor.next_get(bytes) {
            Some(key) => Some(Operation::Get { key }),
            None => cursor.next_operation(bytes).ok().flatten(),
        })
    }

    /// What a peer must be allowed to do to have this group executed.
    #[cold]
    pub(crate) fn needed_rights(&self) -> Rights {
        let rights = self.operations().map(|operation| match operation {
            Operation::Get { .. } | Operation::List { .. } => Rights::READ,
            Operation::Update { update, .. } => match Update::decode(update) {
                Ok(update) if !update.is_write() => Rights::READ,
                Ok(update) if !update.is_read() => Rights::WRITE,
                _ => Rights::READ.and(Rights::WRITE),
            },
            Operation::Put { .. } | Operation::Delete { .. } => Rights::WRITE,
        });
        rights.fold(Rights::NONE, Rights::and)
    }

    /// Whether at least one of the operations is a write.
    #[must_use]
    pub(crate) fn writes(&self) -> bool {
        let mut cursor = self.cursor();
        loop {
            while cursor.next_get(self.bytes).is_some() {}
            match cursor.next_operation(self.bytes) {
                Ok(Some(operation)) if !operation.is_write() => {}
                other => return matches!(other, Ok(Some(_))),
            }
        }
    }
}

/// The executor's decision on a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupDecision {
    /// The operations are applied now.
    Execute,
    /// No operation is applied. Each one gets this answer.
    Refuse(Answer<'static>),
    /// The group is deferred and answered later.
    Defer,
    /// The group's gets are scans, and are executed now.
    Scan,
}

/// The decision of the server with the number `server_index` on a group, given the known ownership of its partition.
/// The server accepts only groups without flags, for its own partitions, in the current epoch.
///
/// Groups of older epochs must be refused, because a server can lose a partition and get it back. It could then refuse
/// the first of a batch's operations on a key and accept the last. The first would take effect after the last when it
/// is resent.
#[inline]
#[must_use]
pub(crate) fn owner_check(
    group: &GroupHeader,
    known: Option<Ownership>,
    server_index: u32,
) -> GroupDecision {
    if group.flags != 0 {
        return GroupDecision::Refuse(Answer::Refused(no_options(group.flags)));
    }
    match known {
        Some(known) if known.owner != server_index || known.epoch != group.epoch => {
            GroupDecision::Refuse(Answer::WrongOwner(known))
        }
        _ => GroupDecision::Execute,
    }
}

/// The reason why a server outside a cluster refuses a group with these flags.
#[cold]
fn no_options(flags: u8) -> Refusal {
    if flags == group_options::SCANS {
        Refusal::NoScans
    } else {
        Refusal::NoCluster
    }
}

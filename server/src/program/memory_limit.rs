//! The memory for records in a container with a memory limit. The kernel kills a program that exceeds the limit, so
//! the server refuses writes before that.

use batchkv_telemetry::container::Container;

const MIB: u64 = 1 << 20;
/// Memory of the program without records: its code, threads, and the buffers of a few connections.
const PROGRAM_BYTES: u64 = 64 * MIB;
/// One part in this many is reserved for the buffers of many connections, and for memory that allocators cannot
/// return.
const BUFFERS_PART: u64 = 8;
/// A cluster's member keeps a log of each of its partitions in memory, up to this length.
const LOG_BYTES_MAX: u64 = 32 * MIB;
/// One part in this many is the upper bound for all logs together: few writes fill all logs at once.
const LOGS_PART: u64 = 3;
/// Records get at least one part in this many.
const RECORDS_PART: u64 = 4;

/// Memory that a cluster's member uses before it has a record.
const MEMBER_BYTES: u64 = 32 * MIB;

/// Refuses a container in which the kernel would end a cluster's member at once, without a word.
pub(crate) fn check_member(limit_bytes: Option<u64>) -> anyhow::Result<()> {
    match limit_bytes {
        Some(limit) if limit < MEMBER_BYTES => anyhow::bail!(
            "this container may use {} MiB of memory, and a member of a cluster needs {} MiB before its first record: \
             raise the container's limit",
            limit / MIB,
            MEMBER_BYTES / MIB
        ),
        _ => Ok(()),
    }
}

/// Upper bound on the bytes of records in this container, if it has a limit. `logs` partitions also have their logs in
/// memory.
pub(crate) fn of_records(container: &Container, logs: u32) -> Option<u64> {
    container
        .memory_limit_bytes()
        .map(|limit_bytes| beside_the_program(limit_bytes, logs))
}

fn beside_the_program(limit_bytes: u64, logs: u32) -> u64 {
    let logs_bytes = (u64::from(logs) * LOG_BYTES_MAX).min(limit_bytes / LOGS_PART);
    let others_bytes = PROGRAM_BYTES + limit_bytes / BUFFERS_PART + logs_bytes;
    limit_bytes
        .saturating_sub(others_bytes)
        .max(limit_bytes / RECORDS_PART)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_could_not_live_is_refused_with_the_cure() {
        assert!(
            [None, Some(MEMBER_BYTES)]
                .map(check_member)
                .iter()
                .all(Result::is_ok)
        );
        let refused = check_member(Some(24 * MIB)).expect_err("it is too little");
        let said = refused.to_string();
        assert!(said.contains("24 MiB") && said.contains("raise"), "{said}");
    }

    #[test]
    fn the_program_has_room_beside_its_records() {
        let mib = |limit, logs| beside_the_program(limit * MIB, logs) / MIB;
        assert_eq!(
            [64, 256, 1024, 8192].map(|limit| mib(limit, 0)),
            [16, 160, 832, 7104]
        );
        assert_eq!(
            [64, 256, 1024, 8192].map(|limit| mib(limit, 17)),
            [16, 74, 490, 6560]
        );
    }
}

//! The memory for records and for connections in a container with a memory limit. The kernel kills a program that exceeds the limit, so
//! the server refuses writes before that.

use batchkv_protocol::limits::BUFFER_BYTES_MAX;

const MIB: u64 = 1 << 20;
/// Memory of the program without records: its code, threads, and the buffers of a few connections.
const PROGRAM_BYTES: u64 = 64 * MIB;
/// One part in this many is reserved for the buffers of many connections, and for memory that allocators cannot
/// return.
const BUFFERS_PART: u64 = 8;
/// A member reserves one part in this many for its logs and snapshots, up to the second number. The number of partitions does
/// not count: only the cluster knows it.
const LOGS_PART: u64 = 3;
const LOGS_BYTES_MAX: u64 = 544 * MIB;
/// Connections get this much of the program's memory in addition to their part.
const BUFFERS_BYTES_MIN: u64 = 44 * MIB;
/// Records get at least one part in this many.
const RECORDS_PART: u64 = 4;

/// A container gets one thread per this many bytes, because each thread keeps buffers and free blocks.
const BYTES_PER_THREAD: u64 = 32 * MIB;
const THREADS_MIN: usize = 2;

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

/// Upper bound on the bytes of records in a container with this limit.
pub(crate) fn of_records(limit_bytes: u64, is_member: bool) -> u64 {
    let logs_bytes = u64::from(is_member) * LOGS_BYTES_MAX.min(limit_bytes / LOGS_PART);
    let others_bytes = PROGRAM_BYTES + limit_bytes / BUFFERS_PART + logs_bytes;
    limit_bytes
        .saturating_sub(others_bytes)
        .max(limit_bytes / RECORDS_PART)
}

/// The default number of threads on a machine with `cores`.
pub(crate) fn threads(limit_bytes: Option<u64>, cores: usize) -> usize {
    let fitting = limit_bytes.map_or(usize::MAX, |limit| (limit / BYTES_PER_THREAD) as usize);
    cores.min(fitting.max(THREADS_MIN))
}

/// Upper bound on the buffers of all connections there. They also get the memory that a lower limit for records leaves.
pub(crate) fn of_connections(limit_bytes: u64, is_member: bool, record_bytes: u64) -> u64 {
    let unused_bytes = of_records(limit_bytes, is_member).saturating_sub(record_bytes);
    let program_part_bytes = BUFFERS_BYTES_MIN.min(limit_bytes / 4);
    BUFFER_BYTES_MAX.min(program_part_bytes + limit_bytes / BUFFERS_PART + unused_bytes)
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
    fn connections_get_what_the_records_leave() {
        let mib = |(limit, records)| of_connections(limit * MIB, false, records * MIB) / MIB;
        let cases = [
            (256, 160),
            (256, 100),
            (256, 999),
            (1024, 832),
            (8192, 7104),
        ];
        assert_eq!(cases.map(mib), [76, 136, 76, 172, 1024]);
    }

    #[test]
    fn a_small_container_on_a_large_machine_gets_fewer_threads() {
        let cases = [
            (Some(1024), 128),
            (Some(1024), 8),
            (Some(40), 128),
            (Some(40), 1),
            (None, 128),
        ];
        let found = cases.map(|(mib, cores)| threads(mib.map(|it: u64| it * MIB), cores));
        assert_eq!(found, [32, 8, 2, 1, 128]);
    }

    #[test]
    fn the_program_has_memory_beside_its_records() {
        let mib = |limit, is_member| of_records(limit * MIB, is_member) / MIB;
        assert_eq!(
            [64, 256, 1024, 8192].map(|limit| mib(limit, false)),
            [16, 160, 832, 7104]
        );
        assert_eq!(
            [64, 256, 1024, 8192].map(|limit| mib(limit, true)),
            [16, 74, 490, 6560]
        );
    }
}

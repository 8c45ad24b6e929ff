//! The result of a disk's last measurement, for decisions and messages outside the [plan](crate::disk_plan).

/// The free bytes of a disk, and the uses that the server has for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// The free bytes of the file system.
    pub free_bytes: u64,
    /// With this many free bytes the server takes puts.
    pub puts_need_bytes: u64,
    /// The free bytes that a member's catch-up must leave for the next checkpoint and for deletes.
    pub snapshots_leave_bytes: u64,
    /// A cache with more records than this should evict some. `None` if that would not help.
    pub cache_bytes_max: Option<u64>,
}

impl Default for DiskSpace {
    /// A disk without a limit.
    fn default() -> Self {
        Self {
            free_bytes: u64::MAX,
            puts_need_bytes: 0,
            snapshots_leave_bytes: 0,
            cache_bytes_max: None,
        }
    }
}

impl DiskSpace {
    /// The bytes that a member's catch-up may still take.
    #[must_use]
    pub fn snapshot_space_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(self.snapshots_leave_bytes)
    }

    /// Tells the operator of a full disk what is free, what is needed, and the cure.
    #[must_use]
    pub fn shortage(&self) -> String {
        let free_mib = self.free_bytes >> 20;
        let needed_mib = self.puts_need_bytes.div_ceil(1 << 20);
        if self.free_bytes < self.puts_need_bytes {
            return format!(
                "the disk has {free_mib} MiB free, and puts need {needed_mib} MiB for the log and the next checkpoint: enlarge the \
                 disk, or delete records"
            );
        }
        format!(
            "the disk has {free_mib} MiB free, and puts need only {needed_mib} MiB, but the server cannot write its files: check \
             quotas, file size limits and the server's log"
        )
    }
}

//! Former names of the server library's modules and types. Programs that use them still compile.

/// Former name of [`admin_api`](crate::admin_api).
pub mod desk {
    pub use crate::admin_api::AdminApi as Desk;
    pub use crate::admin_api::AdminReply as Reply;
    pub use crate::admin_api::*;
}

/// Former name of [`commit_wait`](crate::commit_wait).
pub mod gate {
    pub use crate::commit_wait::CommitWait as Gate;
    pub use crate::commit_wait::LogPosition as Entry;
    pub use crate::commit_wait::ReleaseDecision as Pass;
    pub use crate::commit_wait::*;
}

/// Former name of [`pending`](crate::pending).
pub mod parked {
    pub use crate::pending::PendingGroup as ParkedGroup;
    pub use crate::pending::*;
}

impl crate::shared_map::SharedMap {
    /// Earlier name of [`notifies_clients`](Self::notifies_clients).
    #[doc(hidden)]
    pub fn tells_clients(&self) -> bool {
        self.notifies_clients()
    }
}

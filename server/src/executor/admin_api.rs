//! Join and operator requests, which a cluster's member answers beside operations.
//!
//! A session passes a request on, and its connection continues to read. A further request waits until this one is
//! answered.

use batchkv_protocol::{ClusterStatus, Control, Role};

/// Takes the answer to a request, on any thread.
pub(crate) type AdminReply = Box<dyn FnOnce(Control) + Send>;

/// Answers requests of joining servers and operators.
pub trait AdminApi: Send + Sync {
    /// Answers a request, now or later.
    fn ask(&self, question: Control, reply: AdminReply);

    /// The cluster's status, as this member knows it. `None` once the server is no longer a member.
    fn status(&self) -> Option<ClusterStatus>;
}

/// Whether a peer with this role may send such a request.
pub(crate) fn is_admin_request(role: Role, question: &Control) -> bool {
    matches!(
        (role, question),
        (Role::Peer { .. }, Control::JoinRequest(_))
            | (Role::Operator, Control::OperatorRequest(_))
    )
}

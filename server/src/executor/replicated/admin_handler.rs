//! Answers join and operator requests through the member, and passes ownership changes to the server's map.

use std::sync::{Arc, Weak};

use batchkv_cluster::node::OwnershipListener;
use batchkv_protocol::operator::OperatorAnswer;
use batchkv_protocol::{ClusterStatus, Control, JoinAnswer, Ownership, ServerAddress};
use batchkv_store::Exportable;
use tokio::runtime::Handle;

use super::Member;
use crate::executor::admin_api::{AdminApi, AdminReply};
use crate::executor::shared_map::SharedMap;

/// Answers requests through the member, in the runtime in which it was created.
pub(super) struct AdminHandler<E: Exportable> {
    member: Weak<Member<E>>,
    runtime: Handle,
}

impl<E: Exportable> AdminHandler<E> {
    pub(super) fn new(member: &Arc<Member<E>>) -> Self {
        Self {
            member: Arc::downgrade(member),
            runtime: Handle::current(),
        }
    }
}

impl<E: Exportable> AdminApi for AdminHandler<E> {
    fn status(&self) -> Option<ClusterStatus> {
        Some(self.member.upgrade()?.status())
    }

    fn ask(&self, question: Control, reply: AdminReply) {
        let member = self.member.upgrade();
        self.runtime.spawn(async move {
            let reason = || "the server stops".to_owned();
            reply(match (question, member) {
                (Control::JoinRequest(request), Some(member)) => {
                    Control::JoinAnswer(member.join(request).await)
                }
                (Control::JoinRequest(_), None) => {
                    Control::JoinAnswer(JoinAnswer::Wait { reason: reason() })
                }
                (Control::OperatorRequest(request), Some(member)) => {
                    Control::OperatorAnswer(member.operate(request).await)
                }
                // No other request reaches this handler.
                _ => Control::OperatorAnswer(OperatorAnswer::Refused { reason: reason() }),
            });
        });
    }
}

impl OwnershipListener for SharedMap {
    fn offer(&self, heard: &[(u32, Ownership)]) {
        SharedMap::offer(self, heard.iter().copied());
    }

    fn servers(&self, servers: Vec<ServerAddress>) {
        self.set_servers(servers);
    }
}

//! The wait of a restarted server until its name leads to it.
//!
//! A restarted container has a new IP address, while name servers may give out the old one from their caches. The other servers
//! hear the restarted one at once, because it connects to them. Clients cannot reach it. So until its name is right the server
//! declines leaderships, and is not [ready](super::Node::is_ready).

use super::join::requests;
use super::join::survey::Survey;
use super::shared::NodeShared;
use crate::state_machines::ProposalContext;
use batchkv_journal::notice;
use batchkv_protocol::JoinRequest;
use batchkv_security::AccessControl;
use batchkv_store::Exportable;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The longest wait. Kubernetes' name servers cache for up to 30 s. Behind a NAT a server may never reach itself by its name.
const TIME_LIMIT: Duration = Duration::from_secs(35);
/// Time limit of one attempt, since nobody answers at the old address.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// Begins the wait, unless the server advertises an IP address. `me` is the server's request to return to `cluster`.
pub(super) fn start<E: Exportable, P: ProposalContext>(
    shared: &Arc<NodeShared<E, P>>,
    cluster: u128,
    me: JoinRequest,
) {
    if me.address.parse::<SocketAddr>().is_ok() {
        return;
    }
    shared.awaits_name.store(true, Ordering::Relaxed);
    let (id, access, shared) = (shared.id, shared.access.clone(), Arc::downgrade(shared));
    tokio::spawn(async move {
        let found = timeout(TIME_LIMIT, async {
            while !is_found(&me, (cluster, id), &access).await && shared.strong_count() > 0 {
                sleep(PAUSE).await;
            }
        });
        let is_late = found.await.is_err();
        let Some(shared) = shared.upgrade() else {
            return;
        };
        shared.awaits_name.store(false, Ordering::Relaxed);
        if is_late {
            notice!(
                WARN,
                shared.notice,
                "this server has not reached itself at {} in {TIME_LIMIT:?}: correct --advertise, if clients cannot reach it either",
                me.address
            );
        }
    });
}

/// Whether the server with these ids answers at its advertised address.
async fn is_found(me: &JoinRequest, ids: (u128, u64), access: &AccessControl) -> bool {
    let (name, mut survey) = (BTreeSet::from([me.address.clone()]), Survey::new(ids));
    let asking = requests::survey(&name, me, access, &mut survey, |_| false);
    let _no_answer = timeout(ATTEMPT_TIMEOUT, asking).await;
    survey.has_reached_itself
}

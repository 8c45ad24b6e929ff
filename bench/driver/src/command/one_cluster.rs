//! Checks that `--hosts` names servers of one cluster. A hello does not tell the cluster, and a client would use only the first.

use std::time::Duration;

use batchkv_client::Credentials;
use batchkv_client::internal::connect::{ConnectOptions, greet};
use batchkv_client::internal::pipelined_request::NoRequest;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::command::config_error::ConfigError;

/// A server that is slower than this may hang, and must not hold up a client that can do without it.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// # Errors
/// When a server is a member of a cluster, and another one that answers is not a member of the same.
pub(crate) async fn check(hosts: &[String], credentials: &Credentials) -> Result<(), ConfigError> {
    if hosts.len() < 2 {
        return Ok(());
    }
    let options = ConnectOptions {
        status: true,
        maps: true,
        cluster: true,
        credentials: credentials.clone(),
        ..ConnectOptions::default()
    };
    let mut questions = JoinSet::new();
    for (place, host) in hosts.iter().enumerate() {
        let question = timeout(ANSWER_TIME, membership(host.clone(), options.clone()));
        questions.spawn(async move { Some((place, question.await.ok()??)) });
    }
    let mut told: Vec<_> = questions.join_all().await.into_iter().flatten().collect();
    told.sort_by_key(|(place, _)| *place);
    let Some((first, cluster)) = told.iter().find(|(_, it)| *it != Membership::Alone) else {
        return Ok(());
    };
    let Some((other, membership)) = told.iter().find(|(_, it)| it != cluster) else {
        return Ok(());
    };
    let first = &hosts[*first];
    let other = &hosts[*other];
    let fault = match membership {
        Membership::Alone => format!("{first} is a member of a cluster, and {other} is not"),
        Membership::Of(_) => format!("{first} and {other} are members of different clusters"),
    };
    Err(ConfigError::hosts(
        hosts,
        &format!("{fault}; allowed are members of one cluster"),
    ))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Membership {
    Alone,
    /// With the cluster's id.
    Of(u128),
}

/// `None` if the server does not tell it.
async fn membership(host: String, options: ConnectOptions) -> Option<Membership> {
    let greeting = greet(&host, &options).await.ok()?;
    if !greeting.is_of_cluster() {
        return Some(Membership::Alone);
    }
    let (connection, io_task) = greeting.into_connection::<NoRequest>();
    let status = tokio::select! {
        status = connection.detailed_status() => status.ok()??,
        _ = io_task => return None,
    };
    let id = status.cluster?.cluster;
    (id != 0).then_some(Membership::Of(id))
}

//! Redis' Sentinel mode, by which an application survives the death of its member.
//!
//! Each member is a sentinel, and names itself as the primary while it serves. Libraries then change members in three ways:
//!
//! - They ask the next member after their connection has failed.
//! - A member that stops serving closes its connections, so they ask again.
//! - Some never ask again, but subscribe to `+switch-master`. Each member publishes that when another one stops serving.
//!
//! The Redis port answers as a sentinel, too. But some libraries check each port's role, and need the separate sentinel port.

mod discoveries;
mod own_address;
mod subscriptions;

use std::sync::Arc;

use batchkv_protocol::availability::{Availability, AvailabilityView, RedisAddresses};
use tokio::sync::watch;

pub(super) use self::discoveries::{Discoveries, Discovery};
use self::own_address::{ClientRoute, Endpoint};
pub(crate) use self::own_address::{PortPair, RedisPorts};
use self::subscriptions::Subscriptions;
use super::commands::{self, SubscriptionKind};
use super::replies::{Error, Replies};

/// A member with its address for this client.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Instance {
    id: u64,
    address: Endpoint,
}

/// One connection's part in failovers.
#[derive(Default)]
pub(super) struct Sentinel {
    pub(super) service_name: Arc<str>,
    pub(super) route: ClientRoute,
    /// `None` outside a cluster.
    changes: Option<watch::Receiver<AvailabilityView>>,
    /// The member's count when the connection began.
    dismissals: u64,
    /// Whether the connection may be the result of one of the [`Discoveries`]. It is then dismissed even if that count does not rise.
    follows_discovery: bool,
    is_dismissed: bool,
    subscriptions: Subscriptions,
    /// For a subscriber: the other members that have served at its last look.
    known: Vec<Instance>,
}

impl Sentinel {
    pub(super) fn new(
        service_name: Arc<str>,
        mut changes: Option<watch::Receiver<AvailabilityView>>,
        has_discovery: bool,
    ) -> Self {
        let mut sentinel = Self {
            service_name,
            ..Self::default()
        };
        if let Some(changes) = &mut changes {
            let view = changes.borrow_and_update();
            sentinel.dismissals = view.dismissals;
            sentinel.follows_discovery = has_discovery && view.own == Availability::Serving;
        }
        Self {
            changes,
            ..sentinel
        }
    }

    pub(super) fn availability(&self) -> Availability {
        let changes = self.changes.as_ref();
        changes.map_or(Availability::Serving, |it| it.borrow().own)
    }

    /// The member's state, if it has stopped serving since the connection began and does not serve again.
    #[inline]
    pub(super) fn dismissal(&mut self) -> Option<Availability> {
        let changes = self.changes.as_mut()?;
        if changes.has_changed().unwrap_or(false) {
            let view = changes.borrow_and_update();
            if view.own == Availability::Serving {
                self.dismissals = view.dismissals;
            }
            self.is_dismissed = view.dismissals != self.dismissals
                || self.follows_discovery && view.own != Availability::Serving;
        }
        self.is_dismissed.then(|| self.availability())
    }

    /// Ready when the view has changed since the last call of [`dismissal`](Self::dismissal).
    pub(super) fn changed(&self) -> impl Future<Output = ()> + use<> {
        let changes = self.changes.clone();
        async move {
            if let Some(mut changes) = changes
                && changes.changed().await.is_ok()
            {
                return;
            }
            std::future::pending().await
        }
    }

    /// The other members that serve, as far as this client can tell them from this one.
    fn others(&self) -> Vec<Instance> {
        self.others_at(ClientRoute::primary_at)
    }

    fn other_sentinels(&self) -> Vec<Instance> {
        self.others_at(ClientRoute::sentinel_at)
    }

    fn others_at(
        &self,
        port: fn(&ClientRoute, &RedisAddresses) -> Option<Endpoint>,
    ) -> Vec<Instance> {
        let Some(changes) = &self.changes else {
            return Vec::new();
        };
        let instance = |(id, addresses): &(u64, RedisAddresses)| {
            let address = port(&self.route, addresses)?;
            Some(Instance { id: *id, address })
        };
        changes
            .borrow()
            .others
            .iter()
            .filter_map(instance)
            .collect()
    }

    /// A draining member names another one, because some libraries ask only the first sentinel that they reach.
    fn primary(&self) -> Option<Instance> {
        match self.availability() {
            Availability::Serving => Some(Instance {
                id: self.changes.as_ref().map_or(0, |it| it.borrow().id),
                address: self.route.own.clone(),
            }),
            Availability::Draining => self.others().into_iter().next(),
            _ => None,
        }
    }

    /// Whether the connection must end in place of a reply, so that the library asks the next sentinel.
    ///
    /// Predis takes a null for a wrong name of the service, and gives up. But Sentinel's protocol makes libraries skip a dead sentinel.
    pub(super) fn closes_at(&self, subcommand: &[u8]) -> bool {
        self.route.is_at_sentinel() && asks_for_address(subcommand) && self.primary().is_none()
    }

    /// Answers `SENTINEL`.
    pub(super) fn command(
        &self,
        subcommand: &[u8],
        arguments: &[&[u8]],
        replies: &mut Replies<'_>,
    ) -> Result<(), Error> {
        let lower = subcommand.to_ascii_lowercase();
        let name = || match arguments {
            [name] => Ok(*name),
            _ => Err(commands::wrong_count(&format!(
                "sentinel|{}",
                lower.escape_ascii()
            ))),
        };
        match lower.as_slice() {
            word if asks_for_address(word) => {
                let is_ours = name()? == self.service_name.as_bytes();
                match self.primary().filter(|_| is_ours) {
                    Some(Instance { address, .. }) => {
                        replies.array(2);
                        replies.text(address.host.as_bytes());
                        replies.text(address.port.to_string().as_bytes());
                    }
                    None => replies.null_array(),
                }
            }
            b"masters" | b"primaries" => {
                let primary = self.primary();
                replies.array(primary.iter().count());
                primary
                    .iter()
                    .for_each(|it| self.describe_primary(it, replies));
            }
            b"master" | b"primary" => {
                self.check_name(name()?)?;
                let primary = self.primary().ok_or(
                    "ERR No such master with that name: this member does not serve at present; ask another one",
                )?;
                self.describe_primary(&primary, replies);
            }
            b"sentinels" => {
                self.check_name(name()?)?;
                let others = self.other_sentinels();
                replies.array(others.len());
                for other in others {
                    describe(&other, &run_id(other.id), "sentinel", &[], replies);
                }
            }
            b"replicas" | b"slaves" => {
                self.check_name(name()?)?;
                self.describe_replicas(replies);
            }
            _ => return Err(commands::unknown_subcommand(subcommand, "SENTINEL")),
        }
        Ok(())
    }

    /// On the sentinel port: all members but the primary, each with whether it serves.
    ///
    /// StackExchange.Redis chooses one primary among the servers that it knows. If it is told a primary that it did not know, it
    /// uses that beside the old one, and so reorders its commands.
    fn replicas(&self) -> Vec<(Instance, bool)> {
        let Some(changes) = self
            .changes
            .as_ref()
            .filter(|_| self.route.is_at_sentinel())
        else {
            return Vec::new();
        };
        let view = changes.borrow().clone();
        let own = Instance {
            id: view.id,
            address: self.route.own.clone(),
        };
        let mut all = vec![(own, view.own == Availability::Serving)];
        for (members, is_serving) in [(view.others, true), (view.absent, false)] {
            for (id, addresses) in members {
                // A new member may have the address of a dead one.
                let is_new = |address: &Endpoint| all.iter().all(|(it, _)| it.address != *address);
                if let Some(address) = self.route.primary_at(&addresses).filter(is_new) {
                    all.push((Instance { id, address }, is_serving));
                }
            }
        }
        let primary = self.primary();
        all.retain(|(it, _)| Some(it) != primary.as_ref());
        all
    }

    fn describe_replicas(&self, replies: &mut Replies<'_>) {
        let primary = self
            .primary()
            .map_or_else(|| self.route.own.clone(), |it| it.address);
        let replicas = self.replicas();
        replies.array(replicas.len());
        for (replica, is_serving) in replicas {
            // Without `disconnected`, Predis would choose the member for its reads, and then fail because of its role.
            let (flags, link) = if is_serving {
                ("slave,disconnected", "ok")
            } else {
                ("s_down,slave,disconnected", "err")
            };
            let fields = [
                ("master-link-status", link),
                ("master-host", &primary.host),
                ("master-port", &primary.port.to_string()),
            ];
            describe(
                &replica,
                &replica.address.to_string(),
                flags,
                &fields,
                replies,
            );
        }
    }

    fn describe_primary(&self, primary: &Instance, replies: &mut Replies<'_>) {
        let fields = [
            ("role-reported", "master"),
            ("config-epoch", "0"),
            ("num-slaves", &self.replicas().len().to_string()),
            (
                "num-other-sentinels",
                &self.other_sentinels().len().to_string(),
            ),
            ("quorum", "1"),
        ];
        describe(primary, &self.service_name, "master", &fields, replies);
    }

    fn check_name(&self, name: &[u8]) -> Result<(), Error> {
        let own = &self.service_name;
        if name == own.as_bytes() {
            return Ok(());
        }
        Err(format!(
            "ERR No such master with that name: by --sentinel-name, the service's name is {own}"
        )
        .into())
    }

    /// The service as `INFO` shows it on the sentinel port. `None` on the Redis port.
    pub(super) fn info_line(&self) -> Option<String> {
        if !self.route.is_at_sentinel() {
            return None;
        }
        let (status, address) = match self.primary() {
            Some(primary) => ("ok", primary.address),
            None => ("sdown", self.route.own.clone()),
        };
        let replicas = self.replicas().len();
        let sentinels = 1 + self.other_sentinels().len();
        Some(format!(
            "name={},status={status},address={address},slaves={replicas},sentinels={sentinels}",
            self.service_name
        ))
    }

    /// Answers `ROLE`. Libraries leave a server that calls itself a replica, here one without a primary.
    pub(super) fn role(&self, replies: &mut Replies<'_>) {
        if self.route.is_at_sentinel() {
            replies.raw(b"*2\r\n$8\r\nsentinel\r\n*1\r\n");
            replies.text(self.service_name.as_bytes());
        } else if self.availability() == Availability::Serving {
            replies.raw(b"*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n");
        } else {
            replies.raw(b"*5\r\n$5\r\nslave\r\n$1\r\n?\r\n:0\r\n$7\r\nconnect\r\n:-1\r\n");
        }
    }

    pub(super) fn subscribe(
        &mut self,
        kind: SubscriptionKind,
        names: &[&[u8]],
        replies: &mut Replies<'_>,
    ) -> Result<(), Error> {
        if !self.is_subscribed() {
            self.known = self.others();
        }
        self.subscriptions.add(kind, names, replies)
    }

    pub(super) fn unsubscribe(
        &mut self,
        kind: SubscriptionKind,
        names: &[&[u8]],
        replies: &mut Replies<'_>,
    ) {
        self.subscriptions.remove(kind, names, replies);
    }

    pub(super) fn unsubscribe_all(&mut self) {
        self.subscriptions = Subscriptions::default();
    }

    #[inline]
    pub(super) fn is_subscribed(&self) -> bool {
        !self.subscriptions.is_empty()
    }

    /// Tells a subscriber of the members that have stopped serving. No reply may be unfinished.
    #[cold]
    pub(super) fn publish(&mut self, replies: &mut Replies<'_>) {
        let Some(Instance { address: new, .. }) = self.primary() else {
            return;
        };
        let others = self.others();
        for Instance { address: old, .. } in self.known.iter().filter(|it| !others.contains(it)) {
            let message = format!(
                "{} {} {} {} {}",
                self.service_name, old.host, old.port, new.host, new.port
            );
            self.subscriptions.publish_switch(&message, replies);
        }
        self.known = others;
    }
}

fn asks_for_address(subcommand: &[u8]) -> bool {
    subcommand.eq_ignore_ascii_case(b"get-master-addr-by-name")
        || subcommand.eq_ignore_ascii_case(b"get-primary-addr-by-name")
}

fn run_id(id: u64) -> String {
    format!("{id:040x}")
}

fn describe(
    instance: &Instance,
    name: &str,
    flags: &str,
    more: &[(&str, &str)],
    replies: &mut Replies<'_>,
) {
    let fields = [
        ("name", name),
        ("ip", &instance.address.host),
        ("port", &instance.address.port.to_string()),
        ("runid", &run_id(instance.id)),
        ("flags", flags),
    ];
    replies.map(fields.len() + more.len());
    for (name, value) in fields.iter().chain(more) {
        replies.text(name.as_bytes());
        replies.text(value.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A connection to the member `kv1`, and that member's side of its view.
    fn connect() -> (Sentinel, watch::Sender<AvailabilityView>) {
        let other = |id| {
            (
                id,
                RedisAddresses::new(format!("kv{id}:6379"), format!("localhost:700{id}")),
            )
        };
        let view = AvailabilityView {
            own: Availability::Serving,
            others: vec![other(2), other(3)],
            ..AvailabilityView::default()
        };
        let (member, changes) = watch::channel(view);
        let mut sentinel = Sentinel::new("batchkv".into(), Some(changes), false);
        sentinel.route.own = Endpoint::parse("kv1:6379").unwrap();
        (sentinel, member)
    }

    /// The replies' words without their lengths.
    fn words(write: impl FnOnce(&mut Replies<'_>) -> Result<(), Error>) -> String {
        let replies = String::from_utf8(Replies::collect(false, write)).unwrap();
        let words = replies.lines().filter(|line| !line.starts_with(['*', '$']));
        words.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_primary_is_this_member_or_another_or_none() {
        let (sentinel, member) = connect();
        let ask = |subcommand: &str, name: &str| {
            words(|replies| sentinel.command(subcommand.as_bytes(), &[name.as_bytes()], replies))
        };
        assert!(ask("MASTER", "mymaster").ends_with("the service's name is batchkv"));
        for (own, address) in [
            (Availability::Serving, "kv1 6379"),
            (Availability::Draining, "kv2 6379"),
            (Availability::CutOff, ""),
        ] {
            member.send_modify(|view| view.own = own);
            assert_eq!(ask("get-master-addr-by-name", "batchkv"), address);
            assert_eq!(ask("get-master-addr-by-name", "mymaster"), "");
            assert_eq!(
                ask("master", "batchkv").starts_with("-ERR"),
                address.is_empty()
            );
        }
    }

    #[test]
    fn a_subscriber_hears_once_of_each_member_that_stops() {
        let (mut sentinel, member) = connect();
        let subscribed = words(|replies| {
            sentinel.subscribe(SubscriptionKind::Channel, &[b"+switch-master"], replies)
        });
        assert_eq!(subscribed, "subscribe +switch-master :1");
        member.send_modify(|view| _ = view.others.remove(0));
        for expected in ["message +switch-master batchkv kv2 6379 kv1 6379", ""] {
            let published = words(|replies| {
                sentinel.publish(replies);
                Ok(())
            });
            assert_eq!(published, expected);
        }
        let refused =
            words(|replies| sentinel.subscribe(SubscriptionKind::Channel, &[b"news"], replies));
        assert!(refused.starts_with("-ERR unknown command 'subscribe'"));
    }

    #[test]
    fn only_earlier_connections_are_dismissed_and_only_while_the_member_does_not_serve() {
        let (mut earlier, member) = connect();
        member.send_modify(|view| (view.own, view.dismissals) = (Availability::Draining, 1));
        let mut later = Sentinel::new("batchkv".into(), Some(member.subscribe()), true);
        assert_eq!(earlier.dismissal(), Some(Availability::Draining));
        assert_eq!(later.dismissal(), None);
        member.send_modify(|view| view.own = Availability::Serving);
        assert_eq!(earlier.dismissal(), None);
    }
}

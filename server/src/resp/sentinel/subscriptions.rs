//! A connection's subscriptions to Sentinel's events. Applications cannot publish, so other channels are refused.

use std::collections::BTreeSet;

use crate::resp::commands::SubscriptionKind;
use crate::resp::glob;
use crate::resp::replies::{Error, Replies};

/// The only event that members publish.
const SWITCH: &[u8] = b"+switch-master";
const SUBSCRIPTIONS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;

impl SubscriptionKind {
    /// The start of its commands' names.
    fn prefix(self) -> &'static str {
        match self {
            Self::Channel => "",
            Self::Pattern => "p",
        }
    }

    /// The names of Sentinel's events begin with a sign. node-redis leaves it out once, and has a class for it.
    fn names_events(self, name: &[u8]) -> bool {
        if name.len() > NAME_BYTES_MAX {
            return false;
        }
        let matches_event = || {
            [SWITCH, b"+sdown", b"+odown"]
                .iter()
                .any(|it| glob::matches(name, it))
        };
        matches!(name, [b'+' | b'-', ..] | b"switch-master")
            || self == Self::Pattern && matches_event()
    }
}

#[derive(Debug, Default)]
pub(super) struct Subscriptions(BTreeSet<(SubscriptionKind, Vec<u8>)>);

impl Subscriptions {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(
        &mut self,
        kind: SubscriptionKind,
        names: &[&[u8]],
        replies: &mut Replies<'_>,
    ) -> Result<(), Error> {
        let command = format!("{}subscribe", kind.prefix());
        if !names.iter().all(|name| kind.names_events(name)) {
            return Err(format!(
                "ERR unknown command '{command}' for this channel: the server publishes only Sentinel's events, such as +switch-master"
            )
            .into());
        }
        let new = names
            .iter()
            .filter(|name| !self.0.contains(&(kind, name.to_vec())));
        if self.0.len() + new.count() > SUBSCRIPTIONS_MAX {
            return Err(format!(
                "ERR a connection may have up to {SUBSCRIPTIONS_MAX} subscriptions"
            )
            .into());
        }
        for name in names {
            self.0.insert((kind, name.to_vec()));
            self.confirm(&command, Some(name), replies);
        }
        Ok(())
    }

    /// Without names, it removes all of the kind.
    pub(super) fn remove(
        &mut self,
        kind: SubscriptionKind,
        names: &[&[u8]],
        replies: &mut Replies<'_>,
    ) {
        let command = format!("{}unsubscribe", kind.prefix());
        let names: Vec<Vec<u8>> = match names {
            [] => self.of_kind(kind).map(<[u8]>::to_vec).collect(),
            _ => names.iter().map(|name| name.to_vec()).collect(),
        };
        if names.is_empty() {
            self.confirm(&command, None, replies);
        }
        for name in names {
            self.0.remove(&(kind, name.clone()));
            self.confirm(&command, Some(&name), replies);
        }
    }

    fn of_kind(&self, kind: SubscriptionKind) -> impl Iterator<Item = &[u8]> {
        let all = self.0.iter();
        all.filter(move |(it, _)| *it == kind)
            .map(|(_, name)| &name[..])
    }

    fn confirm(&self, command: &str, name: Option<&[u8]>, replies: &mut Replies<'_>) {
        replies.push(3);
        replies.text(command.as_bytes());
        match name {
            Some(name) => replies.text(name),
            None => replies.null(),
        }
        replies.integer(self.0.len() as u64);
    }

    pub(super) fn publish_switch(&self, message: &str, replies: &mut Replies<'_>) {
        let mut push = |words: &[&[u8]]| {
            replies.push(words.len());
            words.iter().for_each(|word| replies.text(word));
        };
        if self
            .of_kind(SubscriptionKind::Channel)
            .any(|name| name == SWITCH)
        {
            push(&[b"message", SWITCH, message.as_bytes()]);
        }
        for pattern in self.of_kind(SubscriptionKind::Pattern) {
            if glob::matches(pattern, SWITCH) {
                push(&[b"pmessage", pattern, SWITCH, message.as_bytes()]);
            }
        }
    }
}

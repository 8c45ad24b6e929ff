//! Follows a store that moves keys between its servers while it is measured, or whose member refuses operations for its role.
//!
//! At the first redirect the relay takes no more requests, and collects the replies to all that it has sent. It sends the
//! redirected operations again, round after round, and then reads the store's map again.
//!
//! 1. A redirected operation was not executed, so it takes effect once.
//! 2. Operations on one key keep their order: a round sends them all to one server. One that was overtaken is refused.
//! 3. The answers have the order of the requests.

use std::collections::{HashMap, HashSet};
use std::mem;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use batchkv_protocol::{Answer, Operation, Refusal};
use tokio::time::sleep;

use super::{Relay, StoreConnection};
use crate::held_answers::{AnswerBytes, HeldAnswer};
use crate::store::{Fault, Redirect, Reply, StoreProtocol};

/// From this round on the servers name each other, so they get time to agree.
const PATIENT_ROUND: usize = 2;
const ROUND_PAUSE: Duration = Duration::from_millis(5);
const OVERTAKEN: &str =
    "the store redirected an operation, and executed a later one on the same key";

/// Opens connections to the servers that a store names. `access` does that, and itself imports the relay.
pub(crate) trait Opener<P> {
    fn open_server(
        &self,
        protocol: P,
        host: &str,
    ) -> impl Future<Output = Result<StoreConnection<P>, Fault>> + Send;

    /// Connects to a member that takes writes, after the member at `left` has refused an operation.
    fn open_other_member(
        &self,
        left: &str,
    ) -> impl Future<Output = Result<StoreConnection<P>, Fault>> + Send;
}

/// The latest reply to an operation.
#[derive(Debug)]
enum Outcome {
    Due,
    Redirected(Redirect),
    Answered(HeldAnswer),
}

/// The operations that were unanswered at the first redirect.
struct Unanswered<'a> {
    operations: Vec<Operation<'a>>,
    outcomes: Vec<Outcome>,
    bytes: AnswerBytes,
    /// The replies that are due, in order: the index of each one's operation and connection.
    due: Vec<(usize, usize)>,
    /// The connection to the server that a key has moved to last.
    new_owner: Option<usize>,
    /// Whether an operation was refused because a later one on its key had overtaken it.
    has_overtaken: bool,
}

impl<P: StoreProtocol> Relay<'_, P> {
    /// See the module. Without a redirect, it waits for all answers and takes the map from `newer`.
    ///
    /// # Errors
    /// When a server fails. Then no operation has got its answer.
    pub(crate) async fn follow(
        &mut self,
        opener: &impl Opener<P>,
        newer: Option<P>,
    ) -> Result<(), Fault> {
        let sent = mem::take(&mut self.sent);
        let mut open = Unanswered {
            operations: sent.last(self.order.len())?,
            outcomes: self.order.iter().map(|_| Outcome::Due).collect(),
            bytes: AnswerBytes::default(),
            due: self
                .order
                .iter()
                .map(|it| usize::from(*it))
                .enumerate()
                .collect(),
            new_owner: None,
            has_overtaken: false,
        };
        // The relay has read the first redirect already.
        if let Some(&(index, store)) = open.due.first()
            && let Some(redirect) = self.stores[store].take_redirect()
        {
            open.outcomes[index] = Outcome::Redirected(redirect);
            open.due.remove(0);
        }
        for round in 0.. {
            let mut collected = 0;
            self.until_silence(|relay, context| relay.collect(&mut open, &mut collected, context))
                .await?;
            open.has_overtaken |= open.refuse_overtaken();
            if !open
                .outcomes
                .iter()
                .any(|it| matches!(it, Outcome::Redirected(_)))
            {
                break;
            }
            if round >= PATIENT_ROUND {
                sleep(ROUND_PAUSE).await;
            }
            if self.changes_members() {
                self.send_to_other_member(&mut open, opener).await?;
            } else {
                self.send_again(&mut open, opener).await?;
            }
        }
        if let Some(newer) = newer {
            self.router = newer;
        } else if let Some(store) = open.new_owner {
            self.router.read_map(&mut self.stores[store].stream).await?;
        }
        self.sort_connections(opener).await?;
        self.note_refusals();
        if open.has_overtaken {
            *self.last_refusal.lock() = Some(OVERTAKEN.to_owned());
        }
        let mut answers = open.outcomes.iter().map(|outcome| match outcome {
            Outcome::Answered(held) => open.bytes.answer(held),
            _ => unreachable!("the rounds end when all operations have answers"),
        });
        self.answer_all(|| answers.next().expect("each operation of a group was sent"));
        Ok(())
    }

    /// Takes the replies that are due, from number `collected` on.
    fn collect(
        &mut self,
        open: &mut Unanswered<'_>,
        collected: &mut usize,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Fault>> {
        while let Some(&(index, store)) = open.due.get(*collected) {
            let outcome = match self.stores[store].reply()? {
                Some(Reply::Answer(answer)) => Outcome::Answered(open.bytes.hold(answer)),
                Some(Reply::Redirected) => {
                    let redirect = self.stores[store].take_redirect();
                    Outcome::Redirected(redirect.expect("the protocol has just read one"))
                }
                Some(Reply::Nothing | Reply::Confirmed) => continue,
                None => {
                    for each in &mut self.stores {
                        while each.send(context)? {}
                    }
                    let stream = &mut self.stores[store].stream;
                    ready!(stream.received.poll_read(&mut stream.socket, context))?;
                    continue;
                }
            };
            open.outcomes[index] = outcome;
            *collected += 1;
        }
        open.due.clear();
        Poll::Ready(Ok(()))
    }

    /// Sends the refused operations to a member that takes writes. That member replaces the old one.
    async fn send_to_other_member(
        &mut self,
        open: &mut Unanswered<'_>,
        opener: &impl Opener<P>,
    ) -> Result<(), Fault> {
        let left = self.host().to_owned();
        self.resume(vec![opener.open_other_member(&left).await?]);
        for (index, outcome) in open.outcomes.iter_mut().enumerate() {
            if matches!(outcome, Outcome::Redirected(_)) {
                self.stores[0].ask(open.operations[index])?;
                *outcome = Outcome::Due;
                open.due.push((index, 0));
            }
        }
        self.stores[0].end_frame(true)
    }

    /// Sends each redirected operation to the server that was named last for its key.
    async fn send_again(
        &mut self,
        open: &mut Unanswered<'_>,
        opener: &impl Opener<P>,
    ) -> Result<(), Fault> {
        let mut last = HashMap::new();
        let mut redirected = Vec::new();
        for (index, outcome) in open.outcomes.iter().enumerate() {
            if let Outcome::Redirected(redirect) = outcome {
                last.insert(open.operations[index].key().to_vec(), redirect.clone());
                redirected.push(index);
            }
        }
        for index in redirected {
            let operation = open.operations[index];
            let redirect = &last[&*operation.key()];
            let store = self.connection_to(&redirect.host, opener).await?;
            if redirect.is_lasting {
                open.new_owner = Some(store);
            } else {
                self.stores[store].announce_redirected();
            }
            self.stores[store].ask(operation)?;
            open.outcomes[index] = Outcome::Due;
            open.due.push((index, store));
        }
        Ok(())
    }

    /// The index of the connection to a server, which is opened if there is none.
    async fn connection_to(&mut self, host: &str, opener: &impl Opener<P>) -> Result<usize, Fault> {
        if let Some(index) = self.stores.iter().position(|it| it.stream.host == host) {
            return Ok(index);
        }
        let opened = opener.open_server(self.router.clone(), host).await?;
        self.stores.push(opened);
        Ok(self.stores.len() - 1)
    }

    /// Gives each server of the map the connection of its index. Those to other servers follow.
    async fn sort_connections(&mut self, opener: &impl Opener<P>) -> Result<(), Fault> {
        for (wanted, host) in self.router.servers().to_vec().iter().enumerate() {
            let index = self.connection_to(host, opener).await?;
            self.stores.swap(wanted, index);
        }
        Ok(())
    }
}

impl Unanswered<'_> {
    /// Refuses each redirected operation after which another one on its key may have run. Returns whether there was one.
    fn refuse_overtaken(&mut self) -> bool {
        let Some(first) = self
            .outcomes
            .iter()
            .position(|it| matches!(it, Outcome::Redirected(_)))
        else {
            return false;
        };
        let (mut read, mut written) = (HashSet::new(), HashSet::new());
        let mut has_refused = false;
        let later = self.operations[first..]
            .iter()
            .zip(&mut self.outcomes[first..]);
        for (operation, outcome) in later.rev() {
            let key = operation.key().to_vec();
            let is_read = matches!(operation, Operation::Get { .. });
            match outcome {
                Outcome::Answered(HeldAnswer::Other(Answer::Refused(refusal)))
                    if *refusal != Refusal::Unsettled => {}
                Outcome::Due => {}
                Outcome::Answered(_) if is_read => {
                    read.insert(key);
                }
                Outcome::Answered(_) => {
                    written.insert(key);
                }
                Outcome::Redirected(_) => {
                    if written.contains(&key) || (!is_read && read.contains(&key)) {
                        *outcome = Outcome::Answered(HeldAnswer::Other(Answer::Refused(
                            Refusal::NotAllowed,
                        )));
                        has_refused = true;
                    }
                }
            }
        }
        has_refused
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_operation_that_another_on_its_key_has_overtaken_is_refused() {
        let get = |key: &'static [u8]| Operation::Get { key: key.into() };
        let put = |key: &'static [u8]| Operation::Put {
            key: key.into(),
            value: b"v",
        };
        let unknown = Answer::Refused(Refusal::Unsettled);
        let refused = Answer::Refused(Refusal::OutOfMemory);
        for (redirected, answered, answer, is_refused) in [
            (put(b"a"), put(b"a"), Answer::Stored, true),
            (put(b"a"), put(b"a"), unknown, true),
            (put(b"a"), put(b"a"), refused, false),
            (put(b"a"), get(b"a"), Answer::Missing, true),
            (get(b"a"), put(b"a"), Answer::Stored, true),
            (get(b"a"), get(b"a"), Answer::Missing, false),
            (put(b"a"), put(b"b"), Answer::Stored, false),
        ] {
            let redirect = Redirect {
                host: "kv1:1".into(),
                is_lasting: true,
            };
            let answer = || Outcome::Answered(HeldAnswer::Other(answer));
            let mut open = Unanswered {
                operations: vec![put(b"a"), redirected, answered],
                outcomes: vec![answer(), Outcome::Redirected(redirect), answer()],
                bytes: AnswerBytes::default(),
                due: Vec::new(),
                new_owner: None,
                has_overtaken: false,
            };
            assert_eq!(
                open.refuse_overtaken(),
                is_refused,
                "{redirected:?} {answered:?}"
            );
            assert_eq!(matches!(open.outcomes[1], Outcome::Answered(_)), is_refused);
        }
    }
}

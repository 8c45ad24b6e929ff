//! Questions of one member's Redis port to those of the others. They travel beside gossip. This module has no I/O.
//!
//! ```text
//! message := 0x81 | number: u64 LE | question      to each member that has announced that it answers
//!          | 0x82 | number: u64 LE | answer
//!          | 0x83 | number: u64 LE                 the member has no answer
//! ```
//!
//! 1. Each peer gets one question at a time, so that long answers do not crowd out heartbeats. A silent peer delays no other.
//! 2. A question ends with the first answer to it or to an equal one. It also ends when no peer is left to reply, or its caller gives up.
//! 3. No message is resent, because a question may have an effect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use batchkv_protocol::availability::Responder;
use bytes::Bytes;
use tokio::sync::oneshot;

const QUESTION: u8 = 0x81;
const ANSWER: u8 = 0x82;
const NO_ANSWER: u8 = 0x83;
/// After this time without a reply, a message may be lost, and the peer gets its next question.
const REPLY_TIME: Duration = Duration::from_millis(450);

#[derive(Default)]
pub(super) struct Questions {
    pub(super) responder: Option<Responder>,
    /// The other members in reach that answer questions.
    pub(super) peers: BTreeSet<u64>,
    /// By their numbers, which begin at 1.
    open: BTreeMap<u64, OpenQuestion>,
    last_number: u64,
    /// By peer.
    last_sent: BTreeMap<u64, SentQuestion>,
    outbox: Vec<(u64, Bytes)>,
}

struct OpenQuestion {
    bytes: Vec<u8>,
    /// Dropping it tells the caller that there is no answer.
    caller: oneshot::Sender<Vec<u8>>,
    /// The peers that have not replied.
    awaited: BTreeSet<u64>,
}

#[derive(Default)]
struct SentQuestion {
    number: u64,
    /// The earliest time for the next one.
    next_at: Duration,
}

impl Questions {
    pub(super) fn ask(&mut self, bytes: Vec<u8>) -> oneshot::Receiver<Vec<u8>> {
        let (caller, answer) = oneshot::channel();
        let awaited = self.peers.clone();
        self.last_number += 1;
        self.open.insert(
            self.last_number,
            OpenQuestion {
                bytes,
                caller,
                awaited,
            },
        );
        answer
    }

    /// Returns `false` for a message of another kind.
    pub(super) fn receive(&mut self, from: u64, message: &[u8]) -> bool {
        let Some((&[kind @ QUESTION..=NO_ANSWER, ref number @ ..], body)) =
            message.split_first_chunk::<9>()
        else {
            return false;
        };
        let number = u64::from_le_bytes(*number);
        if kind == QUESTION {
            let reply = match self.responder.as_ref().and_then(|respond| respond(body)) {
                Some(answer) => encode(ANSWER, number, &answer),
                None => encode(NO_ANSWER, number, &[]),
            };
            self.outbox.push((from, reply));
        } else {
            self.replied(from, number, (kind == ANSWER).then_some(body));
        }
        true
    }

    fn replied(&mut self, from: u64, number: u64, answer: Option<&[u8]>) {
        if let Some(sent) = self.last_sent.get_mut(&from)
            && sent.number == number
        {
            sent.next_at = Duration::ZERO;
        }
        let Some(question) = self.open.get_mut(&number) else {
            return;
        };
        question.awaited.remove(&from);
        let Some(answer) = answer else {
            return;
        };
        let answered = question.bytes.clone();
        for (number, question) in std::mem::take(&mut self.open) {
            if question.bytes == answered {
                let _given_up = question.caller.send(answer.to_vec());
            } else {
                self.open.insert(number, question);
            }
        }
    }

    /// The messages to send at the monotonic time `now`, each with its receiver. Call it after every change.
    pub(super) fn take_messages(&mut self, now: Duration) -> Vec<(u64, Bytes)> {
        self.open
            .retain(|_, it| !it.caller.is_closed() && !it.awaited.is_disjoint(&self.peers));
        for peer in &self.peers {
            let sent = self.last_sent.entry(*peer).or_default();
            let mut unsent = self.open.range(sent.number + 1..);
            if now >= sent.next_at
                && let Some((&number, question)) = unsent.find(|(_, it)| it.awaited.contains(peer))
            {
                *sent = SentQuestion {
                    number,
                    next_at: now + REPLY_TIME,
                };
                self.outbox
                    .push((*peer, encode(QUESTION, number, &question.bytes)));
            }
        }
        std::mem::take(&mut self.outbox)
    }
}

fn encode(kind: u8, number: u64, body: &[u8]) -> Bytes {
    [&[kind][..], &number.to_le_bytes(), body].concat().into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::sync::oneshot::error::TryRecvError::{Closed, Empty};

    use super::*;

    /// Member 0 asks. Each other one echoes the questions that have its bit.
    fn members() -> [Questions; 3] {
        [0, 1, 2].map(|bit: u8| Questions {
            responder: Some(Box::new(move |it| (it[0] & bit != 0).then(|| it.to_vec()))),
            peers: [1, 2].into(),
            ..Questions::default()
        })
    }

    proptest! {
        #[test]
        fn each_caller_gets_its_own_answer_in_any_order_of_messages(questions: [u8; 8], order: [usize; 32]) {
            let mut members = members();
            let answers = questions.map(|it| members[0].ask(vec![it]));
            let first = members[0].take_messages(Duration::ZERO);
            prop_assert_eq!(first.len(), 2);
            let mut network: Vec<_> = first.into_iter().map(|it| (0, it)).collect();
            for choice in order {
                if network.is_empty() {
                    break;
                }
                let (from, (to, message)) = network.swap_remove(choice % network.len());
                let receiver = &mut members[to as usize];
                prop_assert!(receiver.receive(from, &message));
                network.extend(receiver.take_messages(Duration::ZERO).into_iter().map(|it| (to, it)));
            }
            prop_assert!(network.is_empty());
            for (question, mut answer) in questions.into_iter().zip(answers) {
                let expected = if question & 3 == 0 { Err(Closed) } else { Ok(vec![question]) };
                prop_assert_eq!(answer.try_recv(), expected);
            }
        }
    }

    #[test]
    fn a_silent_peer_delays_no_answer_of_another() {
        let [mut asker, ..] = members();
        let [mut unknown, mut known, mut equal] = [0, 1, 1].map(|it| asker.ask(vec![it]));
        asker.take_messages(Duration::ZERO);
        asker.receive(1, &encode(NO_ANSWER, 1, &[]));
        assert_eq!(
            asker.take_messages(Duration::ZERO),
            [(1, encode(QUESTION, 2, &[1]))]
        );
        asker.receive(1, &encode(ANSWER, 2, &[7]));
        assert_eq!(asker.take_messages(Duration::ZERO), []);
        assert_eq!(
            [known.try_recv(), equal.try_recv()],
            [Ok(vec![7]), Ok(vec![7])]
        );
        assert_eq!(unknown.try_recv(), Err(Empty));
        asker.peers.remove(&2);
        asker.take_messages(Duration::ZERO);
        assert_eq!(unknown.try_recv(), Err(Closed));
    }

    #[test]
    fn a_lost_message_delays_the_next_question_only_briefly() {
        let [mut asker, ..] = members();
        let [_lost, given_up, _next] = [1, 2, 3].map(|it| asker.ask(vec![it]));
        asker.take_messages(Duration::ZERO);
        drop(given_up);
        assert_eq!(asker.take_messages(REPLY_TIME / 2), []);
        assert_eq!(
            asker.take_messages(REPLY_TIME)[0],
            (1, encode(QUESTION, 3, &[3]))
        );
    }
}

//! The client's session in one partition: it numbers the groups that write, and limits how many are in flight.

use super::client_session::ClientSession;
use batchkv_protocol::Sequence;
use std::sync::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// Groups that may be in flight at first.
const GROUPS_MAX: f64 = 8.0;
/// Part of the groups in flight that remain allowed after a refusal.
const BUSY_PART: f64 = 0.75;

/// The session in one partition, shared by all groups.
#[derive(Debug, Default)]
pub(super) struct PartitionSession {
    numbers: Mutex<Numbers>,
    opening: tokio::sync::Mutex<()>,
    /// Groups that wait for a number get this lock in the order of their arrival.
    queue: tokio::sync::Mutex<()>,
    /// Wakes the group that has the lock.
    free_number: Notify,
}

/// A partition remembers the answers to unsettled groups up to a number of bytes, which the client does not know. So each
/// refusal lowers the number of groups in flight, and each answer raises it a little. Until the first refusal it doubles with
/// each round of answers.
#[derive(Debug)]
struct Numbers {
    session: Option<ClientSession>,
    groups: usize,
    groups_max: f64,
    was_busy: bool,
}

impl Default for Numbers {
    fn default() -> Self {
        Self {
            session: None,
            groups: 0,
            groups_max: GROUPS_MAX,
            was_busy: false,
        }
    }
}

impl Numbers {
    /// Gives a group the next number of the session, in place of one of an earlier session.
    fn take(&mut self, numbered: &mut Option<(u64, u64)>) -> Result<Sequence, NoNumber> {
        let session = self.session.as_mut().ok_or(NoNumber::NoSession)?;
        let is_new = numbered.is_none();
        if is_new && self.groups as f64 >= self.groups_max {
            return Err(NoNumber::Full);
        }
        let number = session.take().ok_or(NoNumber::Full)?;
        self.groups += usize::from(is_new);
        *numbered = Some((session.name(), number));
        Ok(session.sequence(number))
    }
}

/// Why a group has no number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoNumber {
    /// There is no session.
    NoSession,
    /// Too many groups are in flight, or earlier groups wait for a number.
    Full,
}

impl PartitionSession {
    fn numbers(&self) -> MutexGuard<'_, Numbers> {
        self.numbers
            .lock()
            .expect("nothing panics while it holds the lock")
    }

    /// The sequence with which a group is sent now. `numbered` is its session's name and its number, which the group gets here
    /// the first time.
    pub(super) fn sequence(
        &self,
        numbered: &mut Option<(u64, u64)>,
        may_be_applied: bool,
    ) -> Result<Sequence, NoNumber> {
        let mut numbers = self.numbers();
        let Some(session) = &numbers.session else {
            return Err(NoNumber::NoSession);
        };
        match *numbered {
            Some((name, number)) if name == session.name() => Ok(session.sequence(number)),
            // The group may have taken effect under its number of an earlier session. The partition knows, and will say so.
            Some((name, number)) if may_be_applied => Ok(Sequence {
                session: name,
                number,
                floor: number,
            }),
            None if self.queue.try_lock().is_err() => Err(NoNumber::Full),
            _ => numbers.take(numbered),
        }
    }

    /// Waits until all earlier groups have a number, and then gives this one a number, unless there is no session any more.
    pub(super) async fn wait_for_number(&self, numbered: &mut Option<(u64, u64)>) {
        let _first = self.queue.lock().await;
        while self.numbers().take(numbered) == Err(NoNumber::Full) {
            self.free_number.notified().await;
        }
    }

    /// Waits for the right to open a session, which one group has at a time.
    pub(super) async fn opening(&self) -> impl Drop {
        self.opening.lock().await
    }

    pub(super) fn is_open(&self) -> bool {
        self.numbers().session.is_some()
    }

    /// The partition has opened a session with this name.
    pub(super) fn open(&self, name: u64) {
        self.numbers().session = Some(ClientSession::new(name));
        self.free_number.notify_one();
    }

    /// The session of a group with this number has expired. The group gets a number of the next session.
    pub(super) fn forget(&self, numbered: Option<(u64, u64)>) {
        let Some((name, _)) = numbered else { return };
        let mut numbers = self.numbers();
        numbers.groups -= 1;
        if numbers.session.as_ref().map(ClientSession::name) == Some(name) {
            numbers.session = None;
        }
        drop(numbers);
        self.free_number.notify_one();
    }

    /// The group with this number will not be sent again.
    pub(super) fn settle(&self, numbered: Option<(u64, u64)>) {
        let Some((name, number)) = numbered else {
            return;
        };
        let mut numbers = self.numbers();
        numbers.groups -= 1;
        numbers.groups_max += match numbers.was_busy {
            true => 1.0 / numbers.groups_max,
            false => 1.0,
        };
        if let Some(session) = &mut numbers.session
            && session.name() == name
        {
            session.settle(number);
        }
        drop(numbers);
        self.free_number.notify_one();
    }

    /// The partition had no free number for another group.
    pub(super) fn set_busy(&self) {
        let mut numbers = self.numbers();
        let groups = numbers.groups_max.min(numbers.groups as f64);
        numbers.groups_max = (BUSY_PART * groups).max(1.0);
        numbers.was_busy = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Waker};

    /// Takes numbers for new groups until none is free.
    fn take_all(session: &PartitionSession) -> Vec<Option<(u64, u64)>> {
        let take = || {
            let mut numbered = None;
            let sequence = session.sequence(&mut numbered, false);
            sequence.ok().map(|_| numbered)
        };
        std::iter::from_fn(take).collect()
    }

    #[test]
    fn a_busy_partition_gets_fewer_groups_until_it_answers() {
        let session = PartitionSession::default();
        let no_session = session.sequence(&mut None, false);
        assert_eq!(no_session, Err(NoNumber::NoSession));
        session.open(7);
        let taken = take_all(&session);
        assert_eq!(taken.len(), GROUPS_MAX as usize);
        session.set_busy();
        session.set_busy();
        session.settle(taken[0]);
        assert_eq!(session.sequence(&mut None, false), Err(NoNumber::Full));
        for numbered in &taken[1..] {
            session.settle(*numbered);
        }
        let again = take_all(&session).len();
        assert!((4..GROUPS_MAX as usize).contains(&again), "{again}");
    }

    #[test]
    fn a_new_group_does_not_overtake_those_that_wait() {
        let session = PartitionSession::default();
        session.open(7);
        let taken = take_all(&session);
        session.set_busy();
        let (mut first, mut second) = (None, None);
        {
            let mut waiting =
                [&mut first, &mut second].map(|it| Box::pin(session.wait_for_number(it)));
            let context = &mut Context::from_waker(Waker::noop());
            assert!(
                waiting
                    .iter_mut()
                    .all(|it| it.as_mut().poll(context).is_pending())
            );
            taken.into_iter().for_each(|it| session.settle(it));
            assert_eq!(session.sequence(&mut None, false), Err(NoNumber::Full));
            assert!(waiting[1].as_mut().poll(context).is_pending());
            assert!(
                waiting
                    .iter_mut()
                    .all(|it| it.as_mut().poll(context).is_ready())
            );
        }
        assert_eq!((first, second), (Some((7, 8)), Some((7, 9))));
        assert!(session.sequence(&mut None, false).is_ok());
    }

    #[test]
    fn a_group_that_gets_a_number_of_the_next_session_counts_once() {
        let session = PartitionSession::default();
        session.open(7);
        let mut taken = take_all(&session);
        session.forget(taken.pop().unwrap());
        session.open(8);
        for numbered in &mut taken {
            assert_eq!(session.sequence(numbered, false).unwrap().session, 8);
        }
        taken.into_iter().for_each(|it| session.settle(it));
        assert_eq!(session.numbers().groups, 0);
    }

    #[test]
    fn many_tasks_get_numbers_soon() {
        let session = PartitionSession::default();
        session.open(7);
        for round in 0..5 {
            let taken = take_all(&session);
            assert_eq!(taken.len(), (GROUPS_MAX as usize) << round);
            taken.into_iter().for_each(|it| session.settle(it));
        }
    }

    #[test]
    fn a_group_that_may_have_taken_effect_keeps_its_number_of_an_expired_session() {
        let session = PartitionSession::default();
        session.open(7);
        let (mut doubtful, mut refused) = (None, None);
        let first = session.sequence(&mut doubtful, false).unwrap();
        assert_eq!((first.session, first.number), (7, 0));
        session.sequence(&mut refused, false).unwrap();
        session.forget(refused.take());
        session.open(8);
        let again = session.sequence(&mut doubtful, true).unwrap();
        assert_eq!((again.session, again.number), (7, 0));
        let anew = session.sequence(&mut refused, false).unwrap();
        assert_eq!((anew.session, anew.number), (8, 0));
    }
}

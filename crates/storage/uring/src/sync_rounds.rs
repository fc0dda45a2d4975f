use parking_lot::Mutex;
use std::io;
use tokio::sync::oneshot;

/// Group commit of one open file: one `fdatasync` at a time, for all callers that came before it
/// began.
///
/// Two at once would also be wrong, not only slow: the kernel hands a write-back error to one of
/// them and success to the other.
#[derive(Debug, Default)]
pub(crate) struct SyncRounds {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    waiting: Vec<Waiter>,
    /// A round is queued or under way.
    scheduled: bool,
}

type Waiter = oneshot::Sender<io::Result<()>>;

/// The callers that one `fdatasync` serves.
#[derive(Debug)]
pub(crate) struct SyncRound {
    waiters: Vec<Waiter>,
}

impl SyncRounds {
    /// Adds a caller. True when it must see to it that a round is run.
    #[must_use]
    pub(crate) fn join(&self, waiter: Waiter) -> bool {
        let mut state = self.state.lock();
        if state.waiting.len() == state.waiting.capacity() {
            // Callers that gave up must not pile up behind a drive that hangs.
            state.waiting.retain(|waiter| !waiter.is_closed());
        }
        state.waiting.push(waiter);
        !std::mem::replace(&mut state.scheduled, true)
    }

    /// Begins a round: for everybody who has joined, and nobody who joins from now on.
    pub(crate) fn begin(&self) -> SyncRound {
        SyncRound { waiters: std::mem::take(&mut self.state.lock().waiting) }
    }

    /// Answers a round's callers. True when others wait for the next one, which the caller must
    /// then run.
    #[must_use]
    pub(crate) fn end(&self, round: SyncRound, result: &io::Result<()>) -> bool {
        for waiter in round.waiters {
            // A caller that is gone has no use for the answer.
            let _ = waiter.send(copy_of(result));
        }
        let mut state = self.state.lock();
        state.scheduled = !state.waiting.is_empty();
        state.scheduled
    }

    /// No round will be run for those who wait: answers all of them, or drops their answers when
    /// there is none.
    pub(crate) fn abort(&self, round: Option<SyncRound>, result: Option<&io::Result<()>>) {
        let mut state = self.state.lock();
        let mut waiters = std::mem::take(&mut state.waiting);
        state.scheduled = false;
        drop(state);
        waiters.extend(round.into_iter().flat_map(|round| round.waiters));
        for waiter in waiters {
            if let Some(result) = result {
                let _ = waiter.send(copy_of(result));
            }
        }
    }
}

fn copy_of(result: &io::Result<()>) -> io::Result<()> {
    match result {
        Ok(()) => Ok(()),
        Err(error) => Err(match error.raw_os_error() {
            Some(code) => io::Error::from_raw_os_error(code),
            None => io::Error::new(error.kind(), error.to_string()),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_serves_those_before_it() {
        let rounds = SyncRounds::default();
        let (first, mut first_answer) = oneshot::channel();
        let (second, mut second_answer) = oneshot::channel();
        let (third, mut third_answer) = oneshot::channel();
        assert!(rounds.join(first));
        assert!(!rounds.join(second));
        let round = rounds.begin();
        assert!(!rounds.join(third), "the one who runs a round runs the next");
        assert!(rounds.end(round, &Ok(())));
        first_answer.try_recv().unwrap().unwrap();
        second_answer.try_recv().unwrap().unwrap();
        assert!(third_answer.try_recv().is_err(), "came too late for it");

        let failed = Err(io::Error::from_raw_os_error(5));
        assert!(!rounds.end(rounds.begin(), &failed));
        let answer = third_answer.try_recv().unwrap().unwrap_err();
        assert_eq!(answer.raw_os_error(), Some(5));
        assert!(rounds.join(oneshot::channel().0));
    }

    /// Requests that are cancelled while a drive hangs drop their futures; what they leave behind
    /// must not grow with their number.
    #[test]
    fn callers_that_gave_up_do_not_pile_up() {
        let rounds = SyncRounds::default();
        for _ in 0..10_000 {
            let _ = rounds.join(oneshot::channel().0);
        }
        assert!(rounds.begin().waiters.len() < 100);
    }
}

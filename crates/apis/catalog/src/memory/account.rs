//! Charges for the metadata that a request reads or builds. They last until the request ends.
//!
//! What fits the budget is taken from it. One request at a time has the *turn*, with which it may take any amount. A
//! request waits for the turn if it needs more than the budget, and accepts it if it needs more while it holds some.
//! The holder of the turn never waits for metadata memory again, so requests can't deadlock, and together they take at
//! most the budget plus the need of one.
//!
//! **Invariant:** no request waits for a commit lock while it holds charges, because the holder of the lock may need them.

use super::{Memory, SMALL_BYTES, WAIT_MAX, busy};
use crate::error::Error;
use lakeport_fair_queue::{Party, Permit};
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedMutexGuard};

tokio::task_local! {
    static ACCOUNT: Arc<Mutex<Account>>;
}

#[derive(Default)]
struct Account {
    charges: Charges,
    /// Set while this request is the one that works with the turn.
    working: Option<OwnedMutexGuard<()>>,
}

/// Charged memory, which is released when the last copy is dropped.
#[derive(Clone, Default)]
pub(crate) struct Charges {
    permits: Vec<Arc<Permit>>,
    turn: Option<Arc<Turn>>,
}

/// Requests that share one large parse share its turn, and do their further work one after the other.
struct Turn {
    _permit: Permit,
    work: Arc<Mutex<()>>,
}

impl Charges {
    /// Returns the charges of the current request.
    pub(crate) async fn current() -> Self {
        match ACCOUNT.try_with(Arc::clone) {
            Ok(account) => account.lock().await.charges.clone(),
            Err(_) => Self::default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.permits.is_empty() && self.turn.is_none()
    }

    /// Keeps these charges until the current request ends, because it shares the metadata that they are for.
    pub(crate) async fn adopt(&self) {
        if let Ok(account) = ACCOUNT.try_with(Arc::clone) {
            let own = &mut account.lock().await.charges;
            own.permits.extend(self.permits.iter().cloned());
            own.turn = own.turn.take().or_else(|| self.turn.clone());
        }
    }
}

/// Runs `work` with the account of the current request, or else with one that ends with `work`. So a background job
/// is charged while it parses, but keeps no request waiting while it compacts.
pub(crate) async fn with_account<T>(work: impl Future<Output = T>) -> T {
    let account = ACCOUNT.try_with(Arc::clone).unwrap_or_default();
    ACCOUNT.scope(account, work).await
}

/// Releases the charges of the current request, which has dropped its metadata.
pub(crate) async fn release() {
    if let Ok(account) = ACCOUNT.try_with(Arc::clone) {
        *account.lock().await = Account::default();
    }
}

impl Memory {
    /// Waits for `bytes` of memory and charges them to the enclosing [`with_account`].
    pub(crate) async fn charge(&self, bytes: usize) -> Result<(), Error> {
        if bytes < SMALL_BYTES {
            return Ok(());
        }
        let account = ACCOUNT.try_with(Arc::clone).unwrap_or_default();
        let mut account = account.lock().await;
        if account.working.is_some() {
            return Ok(());
        }
        let party = Party::current();
        let fits = bytes <= self.metadata.capacity();
        let accepts_turn = !fits || !account.charges.is_empty();
        let shared_turn = account.charges.turn.clone();
        let take_turn = async {
            let turn = match shared_turn {
                Some(turn) => turn,
                None => Arc::new(Turn {
                    _permit: self.large_metadata.acquire(&party, 1).await,
                    work: Arc::default(),
                }),
            };
            let working = Arc::clone(&turn.work).lock_owned().await;
            (turn, working)
        };
        tokio::select! {
            biased;
            permit = self.metadata.acquire(&party, bytes), if fits => {
                account.charges.permits.push(Arc::new(permit));
            }
            (turn, working) = take_turn, if accepts_turn => {
                account.charges.turn = Some(turn);
                account.working = Some(working);
            }
            () = tokio::time::sleep(WAIT_MAX) => return Err(busy()),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::MIB;
    use super::*;
    use crate::error::Kind;
    use std::time::Duration;
    use tokio::time::{Instant, sleep};

    const SECOND: Duration = Duration::from_secs(1);

    /// Charges each of `mibs`, works for a second after each, and returns the second in which it ended.
    async fn request(memory: &Memory, mibs: &[usize]) -> Result<u64, Error> {
        let start = Instant::now();
        with_account(async {
            for mib in mibs {
                memory.charge(mib * MIB).await?;
                sleep(SECOND).await;
            }
            Ok(start.elapsed().as_secs())
        })
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn large_requests_take_turns_and_small_ones_pass_them() {
        let memory = Memory::new(32 * MIB);
        let ends = tokio::join!(
            request(&memory, &[200, 200]),
            request(&memory, &[200]),
            request(&memory, &[8]),
        );
        assert_eq!(ends, (Ok(2), Ok(3), Ok(1)));
        assert_eq!(memory.metadata.in_use() + memory.large_metadata.in_use(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_that_fill_the_budget_and_need_more_all_end() {
        let memory = Memory::new(32 * MIB);
        let requests = (0..10).map(|_| request(&memory, &[12, 12, 12]));
        let ends = futures::future::join_all(requests).await;
        assert!(ends.iter().all(Result::is_ok), "{ends:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn requests_that_share_a_turn_work_one_after_the_other() {
        let memory = Memory::new(32 * MIB);
        let parse = with_account(async {
            memory.charge(200 * MIB).await.unwrap();
            Charges::current().await
        });
        let shared = parse.await;
        let follower = |charges: Charges| {
            let memory = &memory;
            with_account(async move {
                charges.adopt().await;
                drop(charges);
                request(memory, &[100]).await
            })
        };
        let ends =
            tokio::join!(request(&memory, &[200]), follower(shared.clone()), follower(shared));
        assert_eq!(ends, (Ok(3), Ok(1), Ok(2)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_is_limited_and_ends_with_a_release() {
        let memory = Memory::new(32 * MIB);
        let holder = with_account(async {
            memory.charge(200 * MIB).await.unwrap();
            sleep(WAIT_MAX + SECOND).await;
            release().await;
            sleep(WAIT_MAX).await;
        });
        let waiter = async {
            assert_eq!(request(&memory, &[200]).await.unwrap_err().kind, Kind::NotNow);
            assert_eq!(request(&memory, &[200]).await, Ok(2));
        };
        tokio::join!(holder, waiter);
    }
}

//! Runs one stage of an import on its own thread, a little ahead of the next stage.
//!
//! **Invariant:** items and errors arrive in the order in which they were produced, and the memory between two stages does not
//! depend on the number of cores.

use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

/// A stage waits while it has passed on so many items or bytes that the next stage has not finished.
const ITEMS_MAX: usize = 3;
const BYTES_MAX: usize = 16 << 20;

/// An item that knows about how much memory it takes.
pub(crate) trait Weighed {
    fn n_bytes(&self) -> usize;
}

/// The items of a stage. Asking for the next one says that the previous one is finished.
pub(crate) struct Ahead<T, E> {
    items: Receiver<Result<T, E>>,
    finished: Sender<usize>,
    /// The bytes of the item that is in use.
    in_use: Option<usize>,
}

impl<T: Weighed, E> Iterator for Ahead<T, E> {
    type Item = Result<T, E>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(n_bytes) = self.in_use.take() {
            // The stage may have ended.
            let _ = self.finished.send(n_bytes);
        }
        let item = self.items.recv().ok()?;
        self.in_use = item.as_ref().ok().map(T::n_bytes);
        Some(item)
    }
}

/// Calls `produce` on another thread until it returns `None` or an error, or `consume` has returned.
///
/// If `produce` panics, so does this call: its items never pass for complete.
pub(crate) fn ahead<T: Weighed + Send, E: Send, R>(
    mut produce: impl FnMut() -> Result<Option<T>, E> + Send,
    consume: impl FnOnce(Ahead<T, E>) -> R,
) -> R {
    let (outbox, items) = mpsc::channel();
    let (finished, receipts) = mpsc::channel::<usize>();
    thread::scope(|scope| {
        scope.spawn(move || {
            let mut n_items = 0;
            let mut n_bytes = 0;
            while let Some(item) = produce().transpose() {
                let is_last = item.is_err();
                n_items += 1;
                n_bytes += item.as_ref().map_or(0, T::n_bytes);
                if outbox.send(item).is_err() || is_last {
                    return;
                }
                while n_items >= ITEMS_MAX || n_bytes >= BYTES_MAX {
                    let Ok(n_finished) = receipts.recv() else { return };
                    n_items -= 1;
                    n_bytes -= n_finished;
                }
            }
        });
        consume(Ahead { items, finished, in_use: None })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Item(usize);

    impl Weighed for Item {
        fn n_bytes(&self) -> usize {
            self.0
        }
    }

    #[test]
    fn an_error_follows_the_earlier_items_and_ends_the_stage() {
        let mut numbers = (0..100_usize).map(|n| if n == 9 { Err(n) } else { Ok(Item(n)) });
        let produce = || numbers.next().transpose();
        let found = ahead(produce, |items| Vec::from_iter(items.map(|item| item.map(|one| one.0))));
        assert_eq!(found, Vec::from_iter((0..9_usize).map(Ok).chain([Err(9_usize)])));
    }

    #[test]
    fn a_stage_stays_within_its_bounds_and_ends_with_its_consumer() {
        for (n_bytes, n_ahead) in [(1, ITEMS_MAX - 1), (BYTES_MAX, 0)] {
            let mut n_produced = 0;
            let produce = || {
                n_produced += 1;
                Ok::<_, ()>(Some(Item(n_bytes)))
            };
            assert_eq!(ahead(produce, |items| items.take(5).count()), 5);
            assert!(n_produced <= 5 + n_ahead, "{n_produced}");
        }
    }
}

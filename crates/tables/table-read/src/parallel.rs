//! Spreads independent pieces of work, such as the columns of a batch, over the cores.

use parking_lot::Mutex;
use std::num::NonZero;
use std::sync::LazyLock;
use std::thread;

/// Most threads of one call. Their stacks count against the memory limit of a worker process.
const THREADS_MAX: usize = 32;
/// Each thread takes about so many groups of items, which evens out items of different costs.
const GROUPS_PER_THREAD: usize = 4;

static N_CORES: LazyLock<usize> =
    LazyLock::new(|| thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX));

/// Returns the result of `work` for each item, in the items' order.
///
/// `threads_max` says how many threads the work is worth, including the caller's. No more run than there are cores.
pub fn in_parallel<T: Send, R: Send>(
    items: &mut [T],
    threads_max: usize,
    work: impl Fn(&mut T) -> R + Sync,
) -> Vec<R> {
    let wanted = threads_max.min(items.len());
    let n_threads = if wanted > 1 { wanted.min(*N_CORES) } else { 1 };
    let size = (items.len() / (n_threads * GROUPS_PER_THREAD)).max(1);
    let mut results: Vec<Option<R>> = items.iter().map(|_| None).collect();
    let groups = Mutex::new(items.chunks_mut(size).zip(results.chunks_mut(size)));
    let next_group = || groups.lock().next();
    let run = || {
        while let Some((items, results)) = next_group() {
            for (item, result) in items.iter_mut().zip(results) {
                *result = Some(work(item));
            }
        }
    };
    thread::scope(|scope| {
        for _ in 1..n_threads {
            // If a thread can't be started, the others do its work.
            let _ = thread::Builder::new().spawn_scoped(scope, run);
        }
        run();
    });
    results.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_item_is_handled_once_and_keeps_its_place() {
        for n_items in [0_usize, 1, 2, 7, 1_000] {
            for threads_max in [0, 1, 2, 64] {
                let mut items = Vec::from_iter(0..n_items);
                let before = in_parallel(&mut items, threads_max, |item| {
                    *item += 1;
                    *item - 1
                });
                assert_eq!(before, Vec::from_iter(0..n_items));
                assert_eq!(items, Vec::from_iter(1..=n_items));
            }
        }
    }
}

//! A pool of buffers for cells.
//!
//! A new buffer is cleared, and after the allocator has returned its memory the kernel maps and clears it page by page too.
//! That costs as much as verifying its contents. The pool grows with the buffers in use, so a burst leaves little behind.

use crate::aligned::Page;
use bytemuck::Zeroable;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// Pages of the largest cell, 1 MiB.
pub(crate) const PAGES: usize = 256;
/// Cells are multiples of a block of 64 KiB.
const BLOCK_PAGES: usize = 16;
/// The pool's size while no buffer is in use, and at most, unless that is less than a quarter of those in use.
const IDLE_PAGES: usize = 16 * PAGES;
const MAX_PAGES: usize = 64 * PAGES;

static POOL: Mutex<Pool> = Mutex::new(Pool::new());

struct Pool {
    /// The newest is last, and the likeliest to be in the processor's cache.
    buffers: VecDeque<Vec<Page>>,
    pooled_pages: usize,
    used_pages: usize,
}

impl Pool {
    const fn new() -> Self {
        Self { buffers: VecDeque::new(), pooled_pages: 0, used_pages: 0 }
    }

    fn take(&mut self, n_pages: usize) -> Option<Vec<Page>> {
        self.used_pages += n_pages;
        let at = self.buffers.iter().rposition(|pages| pages.capacity() == n_pages)?;
        self.pooled_pages -= n_pages;
        self.buffers.remove(at)
    }

    /// Returns the buffers to free.
    fn give(&mut self, pages: Vec<Page>) -> Vec<Vec<Page>> {
        self.used_pages = self.used_pages.saturating_sub(pages.capacity());
        self.pooled_pages += pages.capacity();
        self.buffers.push_back(pages);
        let mut evicted = Vec::new();
        while self.pooled_pages
            > (IDLE_PAGES + self.used_pages).min(MAX_PAGES.max(self.used_pages / 4))
            && let Some(oldest) = self.buffers.pop_front()
        {
            self.pooled_pages -= oldest.capacity();
            evicted.push(oldest);
        }
        evicted
    }
}

fn is_pooled(n_pages: usize) -> bool {
    (1..=PAGES).contains(&n_pages) && n_pages.is_multiple_of(BLOCK_PAGES)
}

/// A buffer with its old contents. On `None` the caller allocates one of exactly this capacity.
pub(crate) fn take(n_pages: usize) -> Option<Vec<Page>> {
    if !is_pooled(n_pages) {
        return None;
    }
    let mut pages = POOL.lock().take(n_pages)?;
    // It may have been truncated.
    pages.resize(n_pages, Page::zeroed());
    Some(pages)
}

pub(crate) fn give(pages: Vec<Page>) {
    if is_pooled(pages.capacity()) {
        let evicted = POOL.lock().give(pages);
        // Outside the lock.
        drop(evicted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pool_follows_the_load() {
        let mut pool = Pool::new();
        for n_pages in [PAGES, 8 * BLOCK_PAGES] {
            assert!((0..400).all(|_| pool.take(n_pages).is_none()));
            for kept in [MAX_PAGES, IDLE_PAGES] {
                (0..200).for_each(|_| drop(pool.give(Vec::with_capacity(n_pages))));
                assert_eq!(pool.buffers.len() * n_pages, kept);
            }
        }
        assert_eq!(pool.take(8 * BLOCK_PAGES).unwrap().capacity(), 8 * BLOCK_PAGES);
    }
}

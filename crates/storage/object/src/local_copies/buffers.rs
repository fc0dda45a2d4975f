//! Buffers for direct I/O, in huge pages where the kernel provides them.
//!
//! A transfer into a huge page is one segment for the device. In pages of 4 KiB it is up to 512, each of which is pinned, and
//! most devices need several requests for that many.

use super::READ_BYTES;
use crate::memory::{Budget, Share};
use lakeport_env::AlignedBuf;
use memmap2::{Advice, MmapMut};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Shorter transfers would waste most of a huge page.
const HUGE_BYTES_MIN: usize = READ_BYTES / 4;
/// An unused page is returned to the kernel after this time.
const IDLE_MAX: Duration = Duration::from_secs(10);

pub(super) struct Buffers {
    budget: Budget,
    /// The most recently used one is last.
    idle: Mutex<Vec<(Instant, HugePage)>>,
}

struct HugePage {
    map: MmapMut,
    aligned: Range<usize>,
    _share: Share,
}

/// Aligned memory with the contents that its previous user left.
pub(super) struct Buffer {
    huge: Option<(HugePage, Arc<Buffers>)>,
    /// Empty if there is a huge page.
    ordinary: AlignedBuf,
}

impl Buffers {
    pub(super) fn new(bytes: usize) -> Arc<Self> {
        Arc::new(Self { budget: Budget::new("huge pages", bytes), idle: Mutex::default() })
    }

    /// A buffer of at least `len` bytes, rounded up to a page.
    pub(super) fn take(self: &Arc<Self>, len: usize) -> Buffer {
        let fits = (HUGE_BYTES_MIN..=READ_BYTES).contains(&len);
        let page = if fits { self.huge_page() } else { None };
        let ordinary = AlignedBuf::unfilled(if page.is_some() { 0 } else { len });
        Buffer { huge: page.map(|page| (page, Arc::clone(self))), ordinary }
    }

    fn huge_page(&self) -> Option<HugePage> {
        if let Some((_, page)) = self.idle.lock().pop() {
            return Some(page);
        }
        let share = self.budget.try_take(READ_BYTES)?;
        // Only the aligned half is ever touched, so the rest takes no memory.
        let map = MmapMut::map_anon(2 * READ_BYTES).ok()?;
        let _ = map.advise(Advice::HugePage);
        let address = map.as_ptr().addr();
        let start = address.next_multiple_of(READ_BYTES) - address;
        Some(HugePage { map, aligned: start..start + READ_BYTES, _share: share })
    }

    pub(super) fn release_idle(&self) {
        let mut idle = self.idle.lock();
        let n_old = idle.partition_point(|(since, _)| since.elapsed() > IDLE_MAX);
        let old: Vec<_> = idle.drain(..n_old).collect();
        // They are unmapped outside the lock.
        drop(idle);
        drop(old);
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        match &self.huge {
            Some((page, _)) => &page.map[page.aligned.clone()],
            None => self.ordinary.whole(),
        }
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        match &mut self.huge {
            Some((page, _)) => &mut page.map[page.aligned.clone()],
            None => self.ordinary.whole_mut(),
        }
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Some((page, buffers)) = self.huge.take() {
            buffers.idle.lock().push((Instant::now(), page));
        }
    }
}

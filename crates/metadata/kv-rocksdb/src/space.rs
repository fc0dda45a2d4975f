//! Watches the free space of a store's file system, and draws on the reserve when it runs out.

use crate::RocksOptions;
use crate::file_system::{Usage, tree_bytes};
use crate::reserve::Reserve;
use lakeport_kv::{Error, Headroom, default_free_floor};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

/// A writer asks for the free space again after this time or this much written, whichever comes
/// first, so that a drive that something else fills is rarely met by surprise.
const LOOK_EVERY: Duration = Duration::from_millis(10);
const LOOK_EVERY_BYTES: u64 = 256 * KIB;

/// The reserve is a quarter of the floor, at most this: a new log file and a flush of all memtables.
pub(crate) const RESERVE_BYTES_MAX: u64 = 64 * MIB;
/// Far from full it is small, so that stores in folders of one disk stay small.
const FAR_FROM_FULL_BYTES: u64 = 16 * 1024 * MIB;
const RESERVE_BYTES_FAR_FROM_FULL: u64 = 4 * MIB;

/// Free space that a write needs besides its own size. The reserve is released in such small steps
/// because whatever filled the drive may take what is released.
pub(crate) const SLACK_BYTES: u64 = 256 * KIB;
/// The steps grow with what is written to a full drive, since a flush gets more likely.
const SLACK_PER_WRITTEN_BYTE: u64 = 64;
/// A store without a reserve stops at this part of the floor, before a flush can fail.
const LAST_PART: u64 = 8;

pub(crate) struct SpaceWatch {
    dir: PathBuf,
    floor_bytes: Option<u64>,
    /// Held while the file system is asked, which may hang.
    state: Mutex<State>,
    /// Never held while the file system is asked.
    seen: Mutex<Seen>,
}

struct State {
    reserve: Option<Reserve>,
    looked: Instant,
    unseen_bytes: u64,
    /// Written since the drive became full.
    written_when_full: u64,
}

#[derive(Clone, Copy)]
struct Seen {
    /// Less what the reserve lacks.
    free_bytes: u64,
    /// With what the reserve holds.
    usable_bytes: u64,
    least_bytes: u64,
    floor_bytes: u64,
}

impl SpaceWatch {
    /// Watches `dir`, where it also keeps the reserve. On a full drive that is released: opening a
    /// store flushes its log.
    pub(crate) fn new(dir: &Path, options: &RocksOptions) -> Self {
        let watch = Self {
            dir: dir.to_owned(),
            floor_bytes: options.free_floor_bytes,
            state: Mutex::new(State {
                reserve: options.reclaims_space.then(|| Reserve::in_dir(dir)),
                looked: Instant::now(),
                unseen_bytes: 0,
                written_when_full: 0,
            }),
            seen: Mutex::new(Seen {
                free_bytes: 0,
                usable_bytes: 0,
                least_bytes: 0,
                floor_bytes: 0,
            }),
        };
        let held = watch.state.lock().reserve.as_ref().map_or(0, Reserve::held);
        watch.make_room(held);
        watch.refresh();
        watch
    }

    /// Makes room for a write of this size, if that takes the reserve. Blocks.
    pub(crate) fn before_write(&self, bytes: usize) {
        let mut state = self.state.lock();
        let bytes = bytes as u64;
        state.unseen_bytes += bytes;
        let is_full = self.headroom() <= Headroom::Reserve;
        state.written_when_full =
            if is_full { state.written_when_full.saturating_add(bytes) } else { 0 };
        if is_full || state.unseen_bytes >= LOOK_EVERY_BYTES || state.looked.elapsed() >= LOOK_EVERY
        {
            let slack = state.written_when_full.saturating_mul(SLACK_PER_WRITTEN_BYTE);
            self.look(&mut state, SLACK_BYTES + 2 * bytes + slack.min(RESERVE_BYTES_MAX));
        }
    }

    /// Releases as much of the reserve as it takes to have `bytes` free. Blocks.
    pub(crate) fn make_room(&self, bytes: u64) {
        self.look(&mut self.state.lock(), bytes);
    }

    /// Asks for the free space, and restores the reserve when there is room for it. Blocks.
    pub(crate) fn refresh(&self) {
        let mut state = self.state.lock();
        let target = self.look(&mut state, 0);
        if let Some(reserve) = &mut state.reserve
            && reserve.missing(target) > 0
            && self.headroom() >= Headroom::Low
        {
            reserve.grow_to(target);
        }
    }

    /// Returns the size that the reserve should have.
    fn look(&self, state: &mut State, needed: u64) -> u64 {
        let mut usage = Usage::of(&self.dir);
        let floor_bytes = floor_of(self.floor_bytes, usage);
        let target = reserve_target(floor_bytes, usage);
        let mut held = 0;
        let mut missing = 0;
        let mut least_bytes = floor_bytes / LAST_PART;
        if let Some(reserve) = &mut state.reserve {
            if usage.usable < needed && reserve.held() > 0 {
                reserve.release(needed - usage.usable);
                usage = Usage::of(&self.dir);
            }
            (held, missing) = (reserve.held(), reserve.missing(target));
            least_bytes = least_bytes.min(SLACK_BYTES);
        }
        *self.seen.lock() = Seen {
            free_bytes: usage.free.saturating_sub(missing),
            usable_bytes: usage.usable.saturating_add(held),
            least_bytes,
            floor_bytes,
        };
        (state.looked, state.unseen_bytes) = (Instant::now(), 0);
        target
    }

    pub(crate) fn headroom(&self) -> Headroom {
        let seen = *self.seen.lock();
        if seen.usable_bytes < seen.least_bytes {
            Headroom::Exhausted
        } else {
            Headroom::of(seen.free_bytes, seen.floor_bytes)
        }
    }

    /// What can be written at all, the reserve included.
    pub(crate) fn usable_bytes(&self) -> u64 {
        self.seen.lock().usable_bytes
    }

    /// What can be written before growth is refused.
    pub(crate) fn spare_bytes(&self) -> u64 {
        let seen = *self.seen.lock();
        let kept = Headroom::Enough.starts_at(seen.floor_bytes);
        seen.free_bytes.saturating_sub(kept)
    }

    /// The error of a store that has less than the `needed` headroom.
    pub(crate) fn shortage(&self, needed: Headroom) -> Error {
        let seen = *self.seen.lock();
        Error::OutOfSpace {
            store: self.dir.display().to_string(),
            free_bytes: seen.free_bytes,
            floor_bytes: needed.starts_at(seen.floor_bytes).max(seen.least_bytes),
        }
    }
}

fn floor_of(given: Option<u64>, usage: Usage) -> u64 {
    given.unwrap_or_else(|| default_free_floor(usage.total))
}

fn reserve_target(floor_bytes: u64, usage: Usage) -> u64 {
    let most = if usage.free > FAR_FROM_FULL_BYTES {
        RESERVE_BYTES_FAR_FROM_FULL
    } else {
        RESERVE_BYTES_MAX
    };
    (floor_bytes / 4).min(most)
}

/// Whether what `dir` holds fits into it a second time, with ample room left. Blocks.
pub(crate) fn fits_twice(dir: &Path, options: &RocksOptions) -> bool {
    let usage = Usage::of(dir);
    let left = usage.free.saturating_sub(tree_bytes(dir));
    Headroom::of(left, floor_of(options.free_floor_bytes, usage)) == Headroom::Ample
}

/// Fails unless a new store in `dir` could grow. Blocks.
pub(crate) fn check_room_for_store(dir: &Path, options: &RocksOptions) -> Result<(), Error> {
    let usage = Usage::of(dir);
    let floor_bytes = Headroom::Enough.starts_at(floor_of(options.free_floor_bytes, usage));
    if usage.free >= floor_bytes {
        Ok(())
    } else {
        Err(Error::OutOfSpace {
            store: dir.display().to_string(),
            free_bytes: usage.free,
            floor_bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_released_on_demand_and_restored() {
        let dir = tempfile::tempdir().unwrap();
        let options = RocksOptions {
            reclaims_space: true,
            free_floor_bytes: Some(4 * MIB),
            ..RocksOptions::default()
        };
        let watch = SpaceWatch::new(dir.path(), &options);
        assert_eq!(tree_bytes(dir.path()), MIB);
        watch.before_write(1 << 20);
        assert_eq!(tree_bytes(dir.path()), MIB, "there is room without it");
        watch.make_room(u64::MAX);
        assert_eq!(tree_bytes(dir.path()), 0);
        watch.refresh();
        assert_eq!(tree_bytes(dir.path()), MIB);
    }
}

use lakeport_kv::{Error, default_free_floor};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Free space is asked again after this time or this much written, whichever comes first, so that
/// the floor is passed by little.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const LOOK_EVERY_BYTES: u64 = 4 * 1024 * 1024;

/// A store may only grow while this part of the floor is free above it: else it would fill up to the
/// floor by itself, and nothing could be removed from it any more. At most half of what a drive full
/// of data leaves its stores above the floor, so that such a drive does not keep them from growing.
const GROWTH_PART: u64 = 4;

/// Tells when writes are to be refused: while the file system has less free than a floor, so that
/// RocksDB's own flushes and compactions don't meet a full disk, which would end the store.
pub(crate) struct SpaceWatch {
    dir: PathBuf,
    floor_bytes: Option<u64>,
    seen: Mutex<Seen>,
}

struct Seen {
    free_bytes: u64,
    floor_bytes: u64,
    at: Option<Instant>,
    written_bytes: u64,
}

impl SpaceWatch {
    pub(crate) fn new(dir: &Path, floor_bytes: Option<u64>) -> Self {
        let seen = Seen {
            free_bytes: u64::MAX,
            floor_bytes: 0,
            at: None,
            written_bytes: 0,
        };
        Self {
            dir: dir.to_owned(),
            floor_bytes,
            seen: Mutex::new(seen),
        }
    }

    /// Notes that this much is about to be written.
    pub(crate) fn count(&self, bytes: usize) {
        let mut seen = self.seen.lock();
        seen.written_bytes = seen.written_bytes.saturating_add(bytes as u64);
    }

    /// Returns an error while every write is to be refused.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.check_floor(|floor| floor)
    }

    /// Returns an error while changes are to be refused that make the store larger.
    pub(crate) fn check_room_to_grow(&self) -> Result<(), Error> {
        self.check_floor(|floor| floor.saturating_add(floor / GROWTH_PART))
    }

    fn check_floor(&self, raise: impl FnOnce(u64) -> u64) -> Result<(), Error> {
        let mut seen = self.seen.lock();
        let fresh = seen.at.is_some_and(|at| at.elapsed() < LOOK_EVERY);
        if !fresh || seen.written_bytes >= LOOK_EVERY_BYTES {
            self.look(&mut seen);
        }
        let floor_bytes = raise(seen.floor_bytes);
        if seen.free_bytes >= floor_bytes {
            return Ok(());
        }
        Err(Error::OutOfSpace {
            store: self.dir.display().to_string(),
            free_bytes: seen.free_bytes,
            floor_bytes,
        })
    }

    /// A file system that can't be asked refuses nothing: its writes will tell.
    fn look(&self, seen: &mut Seen) {
        if let Ok(stat) = rustix::fs::statvfs(&self.dir) {
            let total = stat.f_blocks.saturating_mul(stat.f_frsize);
            seen.free_bytes = stat.f_bavail.saturating_mul(stat.f_frsize);
            seen.floor_bytes = self
                .floor_bytes
                .unwrap_or_else(|| default_free_floor(total));
        }
        seen.at = Some(Instant::now());
        seen.written_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_stops_growing_before_it_stops_writing() {
        let watch = SpaceWatch::new(Path::new("not asked"), None);
        for (free_bytes, grows, writes) in [
            (125, true, true),
            (124, false, true),
            (100, false, true),
            (99, false, false),
        ] {
            *watch.seen.lock() = Seen {
                free_bytes,
                floor_bytes: 100,
                // Fresh for as long as the test takes.
                at: Some(Instant::now() + Duration::from_secs(3600)),
                written_bytes: 0,
            };
            let found = (watch.check_room_to_grow().is_ok(), watch.check().is_ok());
            assert_eq!(found, (grows, writes), "{free_bytes} bytes free");
        }
    }
}

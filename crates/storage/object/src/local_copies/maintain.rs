//! Keeps local copies within their limit and out of the way of shards, and removes those of deleted objects.

use super::LocalCopies;
use super::chunk::{BlockSet, Chunk};
use super::directory::Directory;
use crate::engine::Engine;
use crate::error::Error;
use futures::future::{BoxFuture, join_all};
use lakeport_proto::index::WriteState;
use lakeport_types::{DriveId, IndexGroupId};
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;

/// The part of a drive's capacity that copies leave free. Garbage collection, recovery windows and the alert for full drives
/// react at 10 %.
const KEEP_FREE_PERCENT: u64 = 15;
/// The most bytes on their way to one drive: a fraction of a second for a disk.
const FILL_BYTES_MAX: usize = 32 << 20;
/// Chunks that one step of a sweep checks. An index group answers for no more writes at once.
const SWEEP_CHUNKS: usize = 1_000;

/// A drive that may hold local copies.
#[derive(Clone, Debug)]
pub struct LocalCopyDrive {
    /// `None` unless it is a data drive.
    pub drive: Option<DriveId>,
    /// Created on demand. Its parent exists.
    pub directory: PathBuf,
    /// Bytes that shards could use if there were no copies. With `None` it gets no copies, and loses those that it has.
    pub capacity_bytes: Option<u64>,
}

/// The position of a sweep over all local copies.
#[derive(Debug, Default)]
pub struct LocalCopySweep(Option<Chunk>);

impl LocalCopySweep {
    pub fn is_at_start(&self) -> bool {
        self.0.is_none()
    }
}

impl Engine {
    /// Sets the drives and the limit of local copies, evicts what exceeds it or takes scarce space, and returns the bytes of
    /// copies on each drive. To be called regularly. A hung drive delays one call by two seconds.
    pub fn maintain_local_copies<'a>(
        &'a self,
        drives: &'a [LocalCopyDrive],
        limit_bytes: u64,
    ) -> BoxFuture<'a, io::Result<Vec<u64>>> {
        Box::pin(async move {
            let copies = self.local_copies();
            let n_used = drives.iter().filter(|drive| drive.capacity_bytes.is_some()).count();
            let fill_bytes = self.settings().prefetch_memory_bytes / 2 / n_used.max(1);
            let directories = copies.set_drives(drives, fill_bytes.min(FILL_BYTES_MAX))?;
            while copies.evict_above(limit_bytes) {
                tokio::task::yield_now().await;
            }
            let mut rounds = Vec::new();
            for (directory, drive) in directories.iter().zip(drives) {
                if needs_maintenance(directory, drive.capacity_bytes.map_or(0, |_| limit_bytes)) {
                    let copies = Arc::clone(copies);
                    let own = Arc::clone(directory);
                    let capacity = drive.capacity_bytes;
                    rounds.push(directory.maintenance.run(move || {
                        if let Err(error) = copies.maintain(&own, capacity) {
                            own.record_error(&error);
                        }
                    }));
                }
            }
            join_all(rounds).await;
            copies.buffers.release_idle();
            let used: Vec<u64> = directories.iter().map(|d| d.state.lock().used_bytes).collect();
            metrics::gauge!("lakeport_local_copy_bytes").set(used.iter().sum::<u64>() as f64);
            Ok(used)
        })
    }

    /// Checks the next chunks of a sweep, and drops those of writes that no object refers to any more. The sweep also
    /// advances after an error, so that an unavailable index group does not hold up the others.
    pub fn sweep_local_copies<'a>(
        &'a self,
        sweep: &'a mut LocalCopySweep,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let index = &self.local_copies().index;
            let chunks: Vec<Chunk> = index.lock().after(sweep.0).take(SWEEP_CHUNKS).collect();
            sweep.0 = chunks.get(SWEEP_CHUNKS - 1).copied();
            let mut by_home: BTreeMap<IndexGroupId, Vec<Chunk>> = BTreeMap::new();
            for chunk in chunks {
                by_home.entry(chunk.write.group).or_default().push(chunk);
            }
            let mut result = Ok(());
            for (home, chunks) in by_home {
                let writes: Vec<_> = chunks.iter().map(|chunk| chunk.write).collect();
                let states = self.states_of(home, writes.into_iter()).await;
                for (chunk, state) in chunks.iter().zip(states.iter().flatten()) {
                    if *state != WriteState::Referenced {
                        index.lock().remove(chunk, "deleted");
                    }
                }
                result = result.and(states.map(drop));
            }
            result
        })
    }

    /// Whether local copies are on, and a drive is ready for them.
    pub fn keeps_local_copies(&self) -> bool {
        let index = self.local_copies().index.lock();
        index.limit_bytes > 0 && index.directories.iter().any(|d| d.state.lock().is_loaded)
    }

    pub fn is_filling_local_copies(&self) -> bool {
        self.local_copies().index.lock().n_fills > 0
    }

    /// Whether a copy of this size would probably be kept: there is room, or there are idle copies to replace.
    pub fn has_room_for_local_copy(&self, bytes: u64) -> bool {
        let index = self.local_copies().index.lock();
        let room: u64 = index.directories.iter().map(|d| d.state.lock().room_bytes).sum();
        bytes < room.min(index.limit_bytes.saturating_sub(index.used_bytes))
            || index.has_idle(self.clock().monotonic())
    }
}

/// A drive without copies is left alone, unless it is waiting for room.
fn needs_maintenance(directory: &Directory, limit_bytes: u64) -> bool {
    let state = directory.state.lock();
    let has_files = !state.is_loaded || state.used_bytes > 0 || !state.trash.is_empty();
    let lacks_room = limit_bytes > 0 && state.room_bytes < 2 * super::CHUNK_BYTES;
    (has_files || lacks_room) && !directory.maintenance.is_stalled()
}

/// The free space of a file system below which copies are evicted.
fn free_bytes_min(file_system_bytes: u64, capacity_bytes: u64) -> u64 {
    // At least what a drive keeps from clients: the metadata's reserve, and the floors for heal, compaction and deletes.
    let reserve = (file_system_bytes / 32).min(16 << 30);
    let floors = (file_system_bytes / 8).clamp(32 << 20, 1_536 << 20);
    reserve + floors + capacity_bytes / 100 * KEEP_FREE_PERCENT
}

impl LocalCopies {
    /// Returns their directories in the same order. The copies of a drive that has left are found again if it returns.
    fn set_drives(
        &self,
        drives: &[LocalCopyDrive],
        fill_bytes: usize,
    ) -> io::Result<Vec<Arc<Directory>>> {
        let mut index = self.index.lock();
        let mut current = Vec::new();
        for LocalCopyDrive { drive, directory: path, .. } in drives {
            let is_it = |known: &&Arc<Directory>| known.drive == *drive && known.path == *path;
            if let Some(known) = index.directories.iter().find(is_it) {
                current.push(Arc::clone(known));
                continue;
            }
            let new = Arc::new(Directory::new(*drive, path.clone(), fill_bytes)?);
            index.directories.push(Arc::clone(&new));
            current.push(new);
        }
        if index.directories.len() > current.len() {
            let stays = |known: &Arc<Directory>| current.iter().any(|d| Arc::ptr_eq(d, known));
            index.directories.retain(stays);
            index.entries.retain(|_, entry| stays(&entry.directory));
            index.used_bytes = current.iter().map(|d| d.state.lock().used_bytes).sum();
        }
        Ok(current)
    }

    /// Sets the limit, and evicts one chunk if it is exceeded.
    fn evict_above(&self, limit_bytes: u64) -> bool {
        let mut index = self.index.lock();
        index.limit_bytes = limit_bytes;
        let victim = if index.used_bytes > limit_bytes { index.advance_hand() } else { None };
        victim.inspect(|chunk| index.remove(chunk, "limit")).is_some()
    }

    /// Blocks.
    fn maintain(&self, directory: &Arc<Directory>, capacity_bytes: Option<u64>) -> io::Result<()> {
        let is_loaded = directory.state.lock().is_loaded;
        if !is_loaded {
            self.load(directory)?;
            directory.state.lock().is_loaded = true;
        }
        self.empty_trash(directory, usize::MAX);
        let space = rustix::fs::statvfs(directory.path.parent().unwrap_or(&directory.path))?;
        let free = space.f_bavail.saturating_mul(space.f_frsize);
        let total = space.f_blocks.saturating_mul(space.f_frsize);
        // A directory on flash may share its file system with anything.
        let own = directory.drive.map_or(free + directory.state.lock().used_bytes, |_| u64::MAX);
        let free_min =
            capacity_bytes.map_or(2 * total, |capacity| free_bytes_min(total, capacity.min(own)));
        self.evict_from(directory, free_min.saturating_sub(free));
        let mut state = directory.state.lock();
        // The margin keeps a new chunk from being evicted by the next segment.
        state.keep_free_bytes = free_min + free_min / 16;
        state.room_bytes = free.saturating_sub(state.keep_free_bytes);
        drop(state);
        self.empty_trash(directory, usize::MAX);
        Ok(())
    }

    fn evict_from(&self, directory: &Arc<Directory>, bytes: u64) {
        let mut left = bytes.min(directory.state.lock().used_bytes);
        let mut position = None;
        while left > 0 {
            let mut index = self.index.lock();
            position = index.after(position).next();
            let Some(chunk) = position else {
                return;
            };
            if let Some(entry) = index.entry_in(&chunk, directory) {
                left = left.saturating_sub(entry.bytes);
                index.remove(&chunk, "space");
            }
        }
    }

    /// Adds the files of an earlier run to the index, without opening them.
    fn load(&self, directory: &Arc<Directory>) -> io::Result<()> {
        let files = match std::fs::read_dir(&directory.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            files => files?,
        };
        for file in files {
            let file = file?;
            let Some((chunk, metadata)) =
                file.file_name().to_str().and_then(Chunk::parse).zip(file.metadata().ok())
            else {
                continue;
            };
            let mut index = self.index.lock();
            if !index.directories.iter().any(|known| Arc::ptr_eq(known, directory)) {
                break;
            }
            if index.entries.contains_key(&chunk) || index.entries.len() >= index.entries_max {
                directory.state.lock().trash.push(chunk);
            } else {
                index.entry(chunk, directory, self.clock.monotonic()).filled = BlockSet::ALL;
                index.resize(&chunk, (metadata.blocks() * 512).clamp(1, chunk.file_bytes()));
            }
        }
        Ok(())
    }
}

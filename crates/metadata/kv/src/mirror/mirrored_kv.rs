use super::location::{CopyLocation, WitnessLocation};
use super::open::{Parts, open};
use super::options::MirrorOptions;
use super::report::MirrorReport;
use super::rows::{MirrorRows, MirrorSnapshot};
use super::shared::Shared;
use crate::{Durability, Error, Family, Headroom, Kv, Rows, WriteBatch};
use metrics::histogram;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long closing waits for threads that fill a copy, so that a hung drive can't block it.
const CLOSE_LIMIT: Duration = Duration::from_secs(5);

/// A store with a copy on each of several drives. The module documentation explains how the copies
/// stay in sync.
///
/// # Durability
/// A `Synced` write returns `Ok` when it is flushed on every live copy, and those copies have
/// durably recorded that any dropped copy is stale. Every such write survives as long as one live
/// copy opens. A copy on a full drive is dropped if another has room.
pub struct MirroredKv {
    shared: Arc<Shared>,
}

impl MirroredKv {
    /// Opens the store whose copies are at these locations, one per drive. Copies that are a few
    /// batches behind catch up before this returns. Stale, damaged and blank ones are filled in the
    /// background.
    ///
    /// # Errors
    /// - [`Error::NotFormatted`]: all directories are blank, and bootstrap was not allowed.
    /// - [`Error::CurrentCopyMissing`]: only stale copies are present.
    /// - [`Error::Parted`], [`Error::ForeignCopy`]: the copies don't belong together.
    /// - [`Error::InUse`]: another process has one of them open.
    pub fn open_locations(
        locations: Vec<Arc<dyn CopyLocation>>,
        witnesses: Vec<Arc<dyn WitnessLocation>>,
        families: &[Family],
        options: MirrorOptions,
    ) -> Result<(Self, MirrorReport), Error> {
        let shared = open(Parts { locations, witnesses, families: families.to_vec(), options })?;
        let report = shared.report();
        if !report.bootstrapped {
            tracing::info!(copies = report.copies.len(), "metadata store is open");
        }
        tracing::debug!(?report, "copies of the metadata store");
        Ok((Self { shared }, report))
    }

    pub fn report(&self) -> MirrorReport {
        self.shared.report()
    }

    /// Sets whether a location should hold a copy. Locations are identified by name, and an unknown
    /// one is added. The setting is not persisted.
    ///
    /// A wanted location is filled in the background. An unwanted copy is dropped as soon as a
    /// healthy wanted copy is live, and is then deleted unless it must not be overwritten. Fails if
    /// more than 1,024 locations have been named since the store was opened.
    pub fn set_location(
        &self,
        location: Arc<dyn CopyLocation>,
        is_wanted: bool,
    ) -> Result<(), Error> {
        self.shared.locations.set(location, is_wanted)?;
        self.shared.notifier.notify();
        Ok(())
    }

    /// Adds a location for a witness file, or updates the file at a known one. Blocks. Fails if the
    /// file belongs to another set or a diverged history.
    pub fn add_witness(&self, location: Arc<dyn WitnessLocation>) -> Result<(), Error> {
        self.shared.add_witness(location)
    }

    /// Triggers an immediate check of the locations without a live copy, as after a drive was
    /// replaced.
    pub fn look_now(&self) {
        self.shared.notifier.notify();
    }

    /// Runs the background maintenance on the calling thread. It drops copies that failed a read,
    /// and fills the locations without a live copy. Fails if no copy is left. A location that can't
    /// be filled is not an error, and shows in the report.
    pub fn maintain(&self) -> Result<(), Error> {
        self.shared.maintain()
    }

    fn check_families(&self, batch: &WriteBatch) -> Result<(), Error> {
        for op in batch.ops() {
            if !self.shared.families.contains(&op.family()) {
                let family = op.family().0;
                return Err(Error::UnknownFamily { family });
            }
        }
        Ok(())
    }
}

impl Drop for MirroredKv {
    /// Stops fills at their next step. The copies close when the last view or snapshot is dropped.
    fn drop(&mut self) {
        self.shared.notifier.close(CLOSE_LIMIT);
    }
}

impl Kv for MirroredKv {
    fn rows(&self, family: Family) -> Arc<dyn Rows> {
        Arc::new(MirrorRows::new(self.shared.clone(), family))
    }

    fn snapshot(&self, family: Family) -> Result<Arc<dyn Rows>, Error> {
        Ok(Arc::new(MirrorSnapshot::new(&self.shared, family)?))
    }

    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), Error> {
        batch.check_size()?;
        self.check_families(&batch)?;
        let began = Instant::now();
        let shared = &self.shared;
        let commit = |group: &mut _| shared.commit_group(group);
        shared.queue.submit(batch, durability, commit)?;
        let label = match durability {
            Durability::Synced => "synced",
            Durability::Buffered => "buffered",
        };
        histogram!("lakeport_kv_mirror_write_duration_seconds", "durability" => label)
            .record(began.elapsed().as_secs_f64());
        Ok(())
    }

    fn flush(&self) -> Result<(), Error> {
        let commit = |group: &mut _| self.shared.commit_group(group);
        let empty = WriteBatch::new();
        self.shared.queue.submit(empty, Durability::Synced, commit)
    }

    fn purge(&self, wait: &dyn Fn() -> bool) -> Result<(), String> {
        self.flush().map_err(|error| error.to_string())?;
        let copies = self.shared.readers.read().clone();
        copies.iter().try_for_each(|copy| copy.kv.purge(wait))
    }

    fn check_space(&self) -> Result<(), Error> {
        self.shared.check_headroom(Headroom::Reserve, |kv| kv.check_space())
    }

    fn check_room_to_grow(&self) -> Result<(), Error> {
        self.shared.check_headroom(Headroom::Enough, |kv| kv.check_room_to_grow())
    }

    fn headroom(&self) -> Headroom {
        self.shared.headroom()
    }

    fn stored_bytes(&self, family: Family, range: Option<(&[u8], &[u8])>) -> Option<u64> {
        self.shared.stored_bytes(family, range)
    }
}

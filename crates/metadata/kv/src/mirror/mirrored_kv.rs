use super::open::{Parts, open};
use super::options::MirrorOptions;
use super::place::{CopyPlace, WitnessPlace};
use super::report::MirrorReport;
use super::rows::{MirrorRows, MirrorSnapshot};
use super::shared::Shared;
use crate::{Durability, Error, Family, Headroom, Kv, Rows, WriteBatch};
use metrics::histogram;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a close waits for threads that fill a copy: a hanging drive must not hang it.
const CLOSE_LIMIT: Duration = Duration::from_secs(5);

/// One store with a copy on each of several drives. See the module for how copies are kept equal.
///
/// # Durability
/// A `Synced` write returns `Ok` when it is flushed on every live copy, and the copies that were
/// lost on the way are known by the others, durably, to be old. While one live copy opens, every
/// such write is found. A copy on a full drive is dropped if another has room.
pub struct MirroredKv {
    shared: Arc<Shared>,
}

impl MirroredKv {
    /// Opens the store whose copies are in these places, one per drive. Copies a few batches behind
    /// catch up before this returns; stale, damaged and blank ones are filled in the background.
    ///
    /// # Errors
    /// - [`Error::NotFormatted`]: all directories are blank, and bootstrap was not allowed.
    /// - [`Error::CurrentCopyMissing`]: only copies that others went on without are there.
    /// - [`Error::Parted`], [`Error::ForeignCopy`]: copies that don't belong together.
    /// - [`Error::InUse`]: another process has one of them.
    pub fn open_places(
        places: Vec<Arc<dyn CopyPlace>>,
        witnesses: Vec<Arc<dyn WitnessPlace>>,
        families: &[Family],
        options: MirrorOptions,
    ) -> Result<(Self, MirrorReport), Error> {
        let shared = open(Parts { places, witnesses, families: families.to_vec(), options })?;
        let report = shared.report();
        if !report.bootstrapped {
            tracing::info!(copies = report.copies.len(), "metadata store is open");
        }
        tracing::debug!(?report, "copies of the metadata store");
        Ok((Self { shared }, report))
    }

    /// Returns what stands where now.
    pub fn report(&self) -> MirrorReport {
        self.shared.report()
    }

    /// Says whether a place is to hold a copy. Places are known by name, and a new one is added. In the background, a
    /// wanted place is filled. The copy in an unwanted one is dropped once a sound wanted copy is live, and deleted
    /// unless it could not be overwritten either. Which places are wanted is not stored.
    ///
    /// # Errors
    /// When over a thousand places were named.
    pub fn set_place(&self, place: Arc<dyn CopyPlace>, is_wanted: bool) -> Result<(), Error> {
        self.shared.places.set(place, is_wanted)?;
        self.shared.bell.ring();
        Ok(())
    }

    /// Keeps a witness file in one more place, or updates it in a known one. Blocks.
    ///
    /// # Errors
    /// When the place can't be read, or its file is of another set or history.
    pub fn add_witness(&self, place: Arc<dyn WitnessPlace>) -> Result<(), Error> {
        self.shared.add_witness(place)
    }

    /// Has places without a live copy looked at now: a drive was replaced.
    pub fn look_now(&self) {
        self.shared.bell.ring();
    }

    /// Does on this thread what is otherwise done in the background: gives up copies that failed a
    /// read, looks at places without a live copy, and fills them.
    ///
    /// # Errors
    /// When no copy is left. A place that can't be filled is no error; the report tells.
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
    /// Ends fills at their next step. Copies close with the last view and snapshot.
    fn drop(&mut self) {
        self.shared.bell.close(CLOSE_LIMIT);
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

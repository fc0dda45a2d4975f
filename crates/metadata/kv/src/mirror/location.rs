use super::witness::Witness;
use crate::{Error, Kv};
use std::sync::Arc;

/// The contents of a mirror's location.
pub enum Look {
    /// The location is missing, for example because its drive is not mounted.
    Absent {
        reason: String,
    },
    /// Another process has the location open.
    Busy {
        reason: String,
    },
    /// The location exists and has never held a completed store.
    Blank,
    /// The store was created for another purpose. It was left unchanged.
    Foreign {
        reason: String,
    },
    Store(Arc<dyn Kv>),
    Damaged {
        reason: String,
    },
}

/// A location that can hold a witness file.
pub trait WitnessLocation: Send + Sync + 'static {
    /// Returns the name that identifies the location, also in reports.
    fn name(&self) -> String;

    /// Returns the file's content, or `None` if there is no file.
    fn read_witness(&self) -> Result<Option<Vec<u8>>, Error>;

    /// Replaces the file atomically.
    ///
    /// # Durability
    /// On `Ok` the content is durable. A crash leaves either the old or the new content.
    fn write_witness(&self, content: &[u8]) -> Result<(), Error>;

    /// Returns the file's set id, as in [`crate::MirrorReport::set`], or `None` without a readable
    /// file.
    fn witnessed_set(&self) -> Option<String> {
        let witness = Witness::decode(&self.read_witness().ok()??)?;
        Some(witness.set.to_string())
    }
}

/// A configured location for one copy, which in production is a directory on a drive.
///
/// The mirror calls `build` and `activate` one at a time, and only while the location's copy is not
/// live.
pub trait CopyLocation: WitnessLocation {
    /// Opens the active store, if there is one.
    fn look(&self) -> Look;

    /// Whether the most recently opened or built store is still at this location. It is not if the
    /// drive was unmounted, wiped or swapped under the running process, and writes to it are then
    /// lost.
    fn is_in_place(&self) -> bool;

    /// Creates an empty store next to the active one, and removes leftovers of an earlier build.
    fn build(&self) -> Result<Arc<dyn Kv>, Error>;

    /// Makes the most recently built store the one that `look` finds. Its handle stays valid. After
    /// an error `look` may find either store.
    ///
    /// # Durability
    /// On `Ok` the switch is durable.
    fn activate(&self) -> Result<(), Error>;

    /// Deletes the copy and the witness file, and releases the location. Fails with
    /// [`Error::InUse`] while the store is still open.
    fn discard(&self) -> Result<(), Error>;
}

use super::witness::Witness;
use crate::{Error, Kv};
use std::sync::Arc;

/// What a place of a mirror holds.
pub enum Look {
    /// The place isn't there: its drive is not mounted.
    Absent {
        /// What the look met.
        reason: String,
    },
    /// The place is held by another process.
    Busy {
        /// What the look met.
        reason: String,
    },
    /// The place is there and has never held a finished store.
    Blank,
    /// A store that was made for something else. It was not changed.
    Foreign {
        /// What the look met.
        reason: String,
    },
    /// A store that opened.
    Store(Arc<dyn Kv>),
    /// A store that did not open.
    Damaged {
        /// What the look met.
        reason: String,
    },
}

/// A place that can keep a witness file.
pub trait WitnessPlace: Send + Sync + 'static {
    /// Where it is, for reports.
    fn name(&self) -> String;

    /// Returns the file's content, `None` when there is none.
    fn read_witness(&self) -> Result<Option<Vec<u8>>, Error>;

    /// Replaces the file.
    ///
    /// # Durability
    /// Durable when `Ok`; after a crash in between the old or the new content is there.
    fn write_witness(&self, content: &[u8]) -> Result<(), Error>;

    /// The set that the file names, as in [`crate::MirrorReport::set`]; `None` without a readable file.
    fn witnessed_set(&self) -> Option<String> {
        let witness = Witness::decode(&self.read_witness().ok()??)?;
        Some(witness.set.to_string())
    }
}

/// A configured place for one copy: in the real world a directory on a drive.
///
/// The mirror calls `build` and `activate` only for a place whose copy is not live, one at a time.
pub trait CopyPlace: WitnessPlace {
    /// Opens what is there.
    fn look(&self) -> Look;

    /// Whether the store that was opened or built last still is where the place says. A drive that
    /// was unmounted, emptied or swapped under a running process is not: what is written to it is
    /// written to nowhere.
    fn is_in_place(&self) -> bool;

    /// Makes an empty store beside the one that `look` finds. Leftovers of an earlier build go.
    fn build(&self) -> Result<Arc<dyn Kv>, Error>;

    /// Makes the store built last the one that `look` finds. Its handle stays valid.
    ///
    /// # Durability
    /// Durable when `Ok`.
    ///
    /// # Errors
    /// When the place can't be written; `look` may then find either store.
    fn activate(&self) -> Result<(), Error>;

    /// Deletes the copy and the witness file, and lets go of the place.
    ///
    /// # Errors
    /// [`Error::InUse`] while the store is still open.
    fn discard(&self) -> Result<(), Error>;
}

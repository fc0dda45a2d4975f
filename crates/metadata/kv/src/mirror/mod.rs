//! A store that is mirrored on several drives, so that it survives the loss of any of them.
//!
//! Every batch includes a sequence number, and is written to all live copies before it is
//! acknowledged. Each copy also stores the id of its set and the *generation*, which lists the live
//! copies and has a random mark. When a copy is lost, the others durably raise the generation
//! first, so that the next open recognises the lost copy as stale.
//!
//! On open, the highest generation wins, and within it the highest sequence number. A copy that is
//! a few batches behind catches up in one atomic batch, using the touched keys that are kept for
//! recent batches. Any other copy is filled again while the store serves requests.
//!
//! **Opening requires one copy that was live at the end.** A copy qualifies if it is live in the
//! highest generation found in any copy or witness file. Live copies that can't be opened are
//! assumed lost, and the generation is raised without them before anything is served. This
//! assumption fails only if a copy was lost earlier, its drive could not store the witness file, it
//! comes back, *and* every copy that continued without it is gone. That takes more drive failures
//! than the mirror tolerates.
//!
//! [`Missing::Refuse`] rules out even that case, but needs an operator whenever a drive dies while
//! the node is down. If diverged copies meet later, their marks differ, and the open is refused
//! rather than discarding one history. See `docs/internals/adr/0008-mirrored-metadata.md`.

mod choose;
mod commit;
mod copies;
mod disk_reads;
mod errors;
mod fill;
mod group;
mod lane;
mod location;
mod locations;
mod mirrored_kv;
mod open;
mod options;
mod reconciler;
mod records;
mod report;
mod rows;
mod shared;
mod space;
mod touched;
mod witness;

#[cfg(test)]
mod tests;

pub use location::{CopyLocation, Look, WitnessLocation};
pub use mirrored_kv::MirroredKv;
pub use options::{MirrorOptions, Missing};
pub use records::MIRROR;
pub use report::{CopyReport, CopyState, MirrorReport};

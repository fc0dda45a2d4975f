//! One store kept as copies on several drives, so that any of them may die.
//!
//! Every batch goes to all live copies before it counts, with a sequence number in the same batch.
//! Each copy also knows the set it belongs to, and the *generation*: which copies were live, and a
//! random mark for it. When a copy is lost the others raise the generation durably first, so that
//! at the next open the lost one is known to be old. At open the highest generation wins, and in
//! it the highest sequence number; a copy a few batches behind is brought forward in one atomic
//! batch (the touched keys of the last batches are kept for that), every other one is filled again
//! while the store serves.
//!
//! **Which copies must be there at open:** one that was live at the end. A copy that was live in
//! the highest generation seen, in copies and witness files, is taken to be that; live copies that
//! can't be opened are assumed lost, and the generation is raised without them before anything is
//! served. This is wrong only when a copy was lost earlier, its drive could not take the witness
//! file, it comes back, *and* every copy that went on without it is gone: more drives than the
//! mirror has to spare. [`Missing::Refuse`] refuses even that, at the price of an operator for
//! every drive that dies while the node is down. When the parted copies meet later, the marks tell,
//! and the open is refused rather than one history thrown away. See `docs/internals/adr/0008-mirrored-metadata.md`.

mod choose;
mod commit;
mod copies;
mod disk_reads;
mod errors;
mod fill;
mod group;
mod keeper;
mod lane;
mod mirrored_kv;
mod open;
mod options;
mod place;
mod places;
mod records;
mod report;
mod rows;
mod shared;
mod space;
mod touched;
mod witness;

#[cfg(test)]
mod tests;

pub use mirrored_kv::MirroredKv;
pub use options::{MirrorOptions, Missing};
pub use place::{CopyPlace, Look, WitnessPlace};
pub use records::MIRROR;
pub use report::{CopyReport, CopyState, MirrorReport};

//! What heal and garbage collection are made of: small steps, each bounded, each restartable at any
//! point. Who calls them, in what order and how fast, is decided above.
//!
//! Nothing here deletes bytes on suspicion. Garbage goes when the home group of a write, read
//! linearizably, has no holder for it; orphans are only *reported* to their home group, which alone
//! makes garbage of them; what is left over on a drive that a position has left goes when the drive that
//! it belongs to has it. A drive that does not answer stops a step for the writes it may hold.

mod census;
mod damage;
mod epochs;
mod fence;
mod from_others;
mod from_previous;
mod garbage;
mod leftovers;
mod missing;
mod orphans;
mod placed;
mod rebuild;
mod references;
mod restripe;
mod space;
mod trailer;

pub use census::{Depth, ShardCheck, ShardFinding};
pub use damage::AtRisk;
pub use fence::{BegunWrites, Occupied};
pub use garbage::{GarbageQueue, GarbageStep, GarbageWalk};
pub use leftovers::Leftovers;
pub use orphans::OrphanStep;
pub use placed::Placed;
pub use rebuild::Rebuilt;
pub use references::{ReferencesPage, WriteRef};
pub use restripe::{HeldWrite, HeldWrites, MovedCopies};

//! Positions of placement groups go from drive to drive while clients run, and nothing acknowledged is
//! lost.
//!
//! Control state says where a position belongs (its *home*) and, until it is released, where it was (its
//! *previous* drive). One node [plans](planner) which positions move. The node that has the new drive
//! [fills](filler) it, and then has the previous drive released. The node that has the previous drive takes
//! [what is left over](leftovers) there off it. Nobody remembers anything: each of them goes on from the
//! map, whoever was cut off where.
//!
//! # Filling a position
//!
//! The map names the new drive by now, at epoch E of the group.
//!
//! 1. The previous drive is **told** epoch E. From then on it refuses to begin writes of older maps.
//! 2. The first write epoch that is **not given out yet**, N, is read from every index group.
//! 3. Every write that is referred to is **brought home**, copied or rebuilt, and read again there.
//! 4. The **fence** of every index group has to reach its N.
//! 5. A **last look** at every write that is referred to: what is not at home is brought there.
//! 6. The previous drive is **released**, if the group is still at epoch E.
//!
//! A drive that was put in the place of a lost one is [refilled](refill) instead: there is nothing to copy
//! from and nobody to tell, and until it is done redundancy is missing.
//!
//! # Why nothing is lost
//!
//! A release is safe when no record, now or later, counts on a shard that only the previous drive has. A
//! record counts on it if its write was begun there. That was before step 1 (the drive refuses others), so
//! the write had its id before step 2, in an epoch below N. After step 4 it is committed or never will
//! be. Committed, it was listed in step 5, which asks the index groups again, and was at home when
//! step 6 came.
//!
//! - **A writer with a stale map** is refused by the previous drive, and its write goes on without the shard
//!   as a degraded write. So that this hardly ever happens, step 1 waits until no map may be used any more that does
//!   not know of the move. Where the previous drive was *given up* nobody can tell it anything. Then
//!   that wait is the guard: the writer looks at the map again before it commits, that look comes after
//!   step 2, and a shard on a drive that was given up does not count.
//! - **A filler that is cut off** leaves complete shards at home, and nothing else has changed. The next
//!   one begins at step 1.
//! - **Two fillers at once** write the same bytes under the same names. Each releases by its own proof, and
//!   only at the epoch that it began with: after a move there and back none of it holds.
//! - **Garbage collected meanwhile** is gone from both drives, or comes back on one as an orphan, which is
//!   found there. What can't be brought home and is referred to no more is not missing.
//! - **A new drive that dies** is given up by an operator, and the position goes elsewhere. The previous drive
//!   still has all of it: nothing is taken off a drive that the map names.
//! - **A previous drive that dies half way** is waited for, until it answers or is given up. Then the rest
//!   is rebuilt from the others.
//! - **A write that can't be brought home** keeps the position from being released as long as the previous
//!   drive has anything of it.
//!
//! # Why the copies go last, and by whose hand
//!
//! Deleting what is live is the one dangerous step. An order to another node may be carried out long after
//! it was sent, by a process that was paused, when the position has come back there. So only the node that
//! has a drive deletes leftovers from it. It does so by a map that it read in the same
//! [turn](turns), only what the map has no place for there, and only what the drive that it belongs to has.
//! The same node fills the drive, should a position come back, and begins with waiting for that turn.

mod drive_locks;
mod filler;
mod leftovers;
mod planner;
mod refill;
mod steps;

pub(crate) use drive_locks::DriveLocks;
pub(crate) use refill::{REFILLED_AT_ONCE, unfilled};

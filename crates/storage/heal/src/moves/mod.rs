//! Moves positions of placement groups between drives online, without losing an acknowledged write.
//!
//! Control state records the drive that a position is assigned to (its *home*) and, until the
//! position is released, its *previous* drive. One node [plans](planner) the moves. The node with
//! the new drive [fills](filler) it and then releases the previous drive. The node with the
//! previous drive removes the [leftovers]. None of them keeps durable state of its own, so each
//! resumes from the map after an interruption.
//!
//! # Filling a position
//!
//! The map already names the new drive, at epoch E of the group.
//!
//! 1. The filler **sends epoch E** to the previous drive, which then refuses to begin writes that
//!    use older maps.
//! 2. It reads N, the first write epoch that is **not yet issued**, from every index group.
//! 3. It **copies or rebuilds** every referenced write onto the new drive, and verifies it there.
//! 4. It waits until the **fence** of every index group has reached that group's N.
//! 5. A **final pass** over all referenced writes copies whatever the new drive still lacks.
//! 6. It **releases** the previous drive, provided that the group is still at epoch E.
//!
//! A replacement for a lost drive is [refilled](refill) instead: there is no drive to copy from or
//! to notify, and redundancy is reduced until the refill is done.
//!
//! # Why nothing is lost
//!
//! A release is safe when no present or future record relies on a shard that only the previous
//! drive has. A record relies on that drive only if its write began there. That happened before
//! step 1, because the drive refuses later ones, so the write had its id before step 2, in an epoch
//! below N. After step 4 the write is committed or never will be. If it is committed, step 5 lists
//! it, because that step queries the index groups again, and so it is on the new drive before step
//! 6.
//!
//! - **A writer with a stale map** is refused by the previous drive, and continues without that
//!   shard as a degraded write. To make this rare, step 1 waits until every map from before the
//!   move has expired. A previous drive that was *given up* can't be notified, and then this wait
//!   is the guard: the writer reads the map again before it commits, that read comes after step 2,
//!   and a shard on a drive that was given up does not count.
//! - **An interrupted filler** leaves complete shards on the new drive, and has changed nothing
//!   else. The next one starts at step 1.
//! - **Two concurrent fillers** write the same bytes under the same names. Each releases on its own
//!   evidence, and only at the epoch that it started with, because a move away and back invalidates
//!   that evidence.
//! - **Garbage that is collected during the move** is removed from both drives, or reappears on one
//!   as an orphan, which the orphan search finds. A write that can't be copied and is no longer
//!   referenced does not count as missing.
//! - **If the new drive fails**, an operator gives it up and the position moves elsewhere. The
//!   previous drive still has every shard, because nothing is removed from a drive that the map
//!   names.
//! - **If the previous drive fails during the move**, the filler waits until it responds or is
//!   given up. In the latter case the rest is rebuilt from the other drives.
//! - **A write that can't be copied** blocks the release as long as the previous drive has any of
//!   it.
//!
//! # Why the old copies are deleted last, and by their own node
//!
//! Deleting live data is the only dangerous step. A paused process may execute a request from
//! another node long after it was sent, when the position has already moved back. Therefore only
//! the node that has a drive deletes leftovers from it. It uses a map that it read under the same
//! [drive lock](drive_locks), and deletes only shards that this map does not assign to the drive
//! and that their assigned drive has. If a position moves back, the same node fills the drive, and
//! first waits for that lock.

mod drive_locks;
mod filler;
mod leftovers;
mod planner;
mod refill;
mod steps;

pub(crate) use drive_locks::DriveLocks;
pub(crate) use refill::unfilled;

//! Commands of the index plane, one file per command family.
//!
//! Every command validates first and writes after: a refusal leaves the rows as they were. What a
//! command needs of the group itself (commit order, fence, counts, the last stamp) lies in one row
//! that [`Tx`] reads at the start and writes at the end.

mod buckets;
mod change_log;
mod checksums;
mod commit_version;
mod complete_upload;
mod contents;
mod copy_version;
mod damage;
mod delete_object;
mod dirty;
mod expiration;
mod holds;
mod housekeeping;
mod incarnations;
mod maintenance;
mod move_body;
mod object_lock;
mod origin;
mod part_sets;
mod parts;
mod placement_fence;
mod precondition;
mod quota;
mod range_move;
mod range_rows;
mod ranges;
mod references;
mod releasing;
mod remembered;
mod repair_times;
mod replica;
mod retained;
mod set_tags;
mod shared;
mod tx;
mod uploads;
mod validate;
mod versions;
mod window;

pub(super) use housekeeping::run as housekeeping;
pub(super) use placement_fence::CLOSED;
pub(super) use tx::{Step, Stop, Tx, load_group};

use crate::ApplyError;
use crate::index::NAME;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::outcome::Kind as Outcome;

pub(super) fn run(tx: &mut Tx<'_, '_>, command: Command) -> Step<Outcome> {
    tx.cause = change_log::Cause::of(&command);
    (tx.retains, tx.keeps_time, tx.records_contents) = precondition::of(&command)
        .map(|asked| (asked.retain, asked.keeps_time, asked.records_contents))
        .unwrap_or_default();
    tx.keeps_checksum = precondition::of(&command).is_some_and(|asked| asked.keeps_checksum);
    tx.origin = origin::of(tx, &command)?;
    match command {
        Command::OpenIncarnation(c) => incarnations::open(tx, &c),
        Command::RenewEpoch(c) => incarnations::renew(tx, &c),
        Command::EndIncarnation(c) => incarnations::end(tx, &c),
        Command::CreateBucket(c) => buckets::create(tx, c),
        Command::SealBucket(c) => buckets::seal(tx, &c),
        Command::CloseBucket(c) => buckets::close(tx, &c),
        Command::DropBucket(c) => buckets::drop(tx, &c),
        Command::SetBucketSettings(c) => buckets::set_settings(tx, c),
        Command::CommitVersion(c) => commit_version::apply(tx, c),
        Command::DeleteObject(c) => delete_object::apply(tx, c),
        Command::SetTags(c) => set_tags::apply(tx, c),
        Command::SetObjectLock(c) => object_lock::set(tx, &c),
        Command::CountUsage(c) => quota::count(tx, &c),
        Command::CopyVersion(c) => copy_version::apply(tx, c),
        Command::CreateUpload(c) => uploads::create(tx, c),
        Command::CommitPart(c) => parts::commit(tx, c),
        Command::CopyPart(c) => parts::copy(tx, c),
        Command::CompleteUpload(c) => complete_upload::apply(tx, c),
        Command::AbortUpload(c) => uploads::abort(tx, &c),
        Command::MarkDamaged(c) => damage::mark(tx, &c),
        Command::MarkHealed(c) => maintenance::mark_healed(tx, &c),
        Command::DropReleasedSets(through_ms) => housekeeping::drop_released_sets(tx, through_ms)
            .map(|()| Outcome::Done(lakeport_proto::index::Done {})),
        Command::DropGarbage(c) => maintenance::drop_garbage(tx, &c),
        Command::QueueOrphans(c) => maintenance::queue_orphans(tx, c),
        Command::RepairTimes(c) => repair_times::apply(tx, &c),
        Command::Range(c) => ranges::apply(tx, c),
        Command::MoveBody(c) => move_body::apply(tx, c),
        Command::FencePlacement(c) => placement_fence::raise(tx, &c),
        Command::FenceGroups(c) => placement_fence::close(tx, &c),
        Command::ReopenGroups(c) => placement_fence::reopen(tx, &c),
        Command::ChangeLog(c) => change_log::apply(tx, c),
        Command::Role(c) => Ok(replica::set_role(tx, c)),
        Command::ReplicateBucket(c) => replica::bucket(tx, c),
        Command::ReplicateChange(c) => replica::change(tx, c),
        Command::ReleaseRetained(c) => retained::apply_release(tx, &c),
        Command::Window(c) => window::apply(tx, c),
    }
}

/// A row that must be there is not.
fn contradiction(what: &'static str, key: &[u8]) -> Stop {
    tracing::error!(machine = NAME, what, "index rows contradict each other");
    Stop::Failed(ApplyError::corrupt_row(what, key))
}

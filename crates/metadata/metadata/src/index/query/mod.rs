//! Queries of the index plane, one file each. They read one consistent view of the rows and change
//! nothing; what is not there is answered with `Missing`, read at its source.

mod at_risk;
mod bodies;
mod changes;
mod cursor;
mod export;
mod grouping;
mod list_objects;
mod list_uploads;
mod list_versions;
mod locate;
mod lookup;
mod maintenance;
mod markers;
mod measure;
mod parts;
mod ranges;
mod raw;
mod retained;
mod space;
mod view;
mod window;

pub(crate) use bodies::key_at_position;

use crate::ApplyError;
use crate::index::deleted_ranges::DeletedRanges;
use crate::index::folders::WatchedFolders;
use crate::index::rows;
use lakeport_kv::Rows;
use lakeport_proto::index::answer::Kind as AnswerKind;
use lakeport_proto::index::query::Kind as QueryKind;
use lakeport_proto::index::{Answer, GetBucket, Missing, Reason};
use lakeport_types::IndexGroupId;
use prost::Message;

pub(super) fn run(
    rows: &dyn Rows,
    deleted: &DeletedRanges,
    folders: &WatchedFolders,
    home: IndexGroupId,
    query: QueryKind,
) -> Result<Vec<u8>, ApplyError> {
    if !ranges::is_owned(rows, &query)? {
        return Ok(encode(missing(Reason::StaleRange)));
    }
    match query {
        QueryKind::Range(q) => ranges::run(rows, deleted, folders, home, q),
        QueryKind::GetBucket(q) => get_bucket(rows, &q).map(encode),
        QueryKind::Lookup(q) => lookup::run(rows, &q).map(encode),
        QueryKind::LookupInView(q) => lookup::in_view(rows, &q).map(encode),
        QueryKind::ListRetained(q) => retained::list(rows, &q).map(encode),
        QueryKind::ListChecksums(q) => retained::checksums(rows, &q).map(encode),
        QueryKind::ListOverwritten(q) => retained::overwritten(rows, &q).map(encode),
        QueryKind::RetainedUsage(bucket_id) => retained::usage(rows, bucket_id).map(encode),
        QueryKind::MeasureSpace(q) => space::measure(rows, q.rows_max as usize).map(encode),
        QueryKind::MeasureWindows(q) => window::measure(rows, q).map(encode),
        QueryKind::ListObjects(q) => list_objects::run(rows, deleted, &q),
        QueryKind::ListVersions(q) => list_versions::run(rows, &q),
        QueryKind::ListUploads(q) => list_uploads::run(rows, &q).map(encode),
        QueryKind::ListParts(q) => parts::list(rows, &q).map(encode),
        QueryKind::PartsOfRange(q) => parts::of_range(rows, &q).map(encode),
        QueryKind::ListGarbage(q) => maintenance::list_garbage(rows, &q).map(encode),
        QueryKind::ScanReferences(q) => maintenance::scan_references(rows, &q).map(encode),
        QueryKind::ListClosedFences(from) => maintenance::closed_fences(rows, from).map(encode),
        QueryKind::FindOccupied(q) => maintenance::find_occupied(rows, &q).map(encode),
        QueryKind::ListAtRisk(q) => at_risk::run(rows, &q).map(encode),
        QueryKind::ListDegraded(q) => maintenance::list_degraded(rows, &q).map(encode),
        QueryKind::CheckWrites(q) => maintenance::check_writes(rows, home, &q).map(encode),
        QueryKind::GetUpload(q) => parts::get_upload(rows, &q).map(encode),
        QueryKind::LocateObjects(q) => locate::run(rows, &q).map(encode),
        QueryKind::ListBodies(q) => bodies::run(rows, home, &q).map(encode),
        QueryKind::ReadChanges(q) => changes::read(rows, q).map(encode),
        QueryKind::GetVersions(q) => changes::get(rows, home, &q).map(encode),
        QueryKind::ScanVersions(q) => changes::scan(rows, &q).map(encode),
        QueryKind::AdoptedParts(id) => changes::adopted_parts(rows, &id).map(encode),
        QueryKind::GroupStatus(_) => maintenance::status(rows).map(encode),
    }
}

fn encode(kind: AnswerKind) -> Vec<u8> {
    Answer { kind: Some(kind) }.encode_to_vec()
}

fn get_bucket(rows: &dyn Rows, q: &GetBucket) -> Result<AnswerKind, ApplyError> {
    match rows::bucket_head(rows, q.bucket_id)? {
        Some(head) => Ok(AnswerKind::Bucket(rows::whole_bucket(rows, head)?)),
        None => Ok(missing(Reason::NoSuchBucket)),
    }
}

fn missing(reason: Reason) -> AnswerKind {
    AnswerKind::Missing(Missing { reason: reason.into(), ..Missing::default() })
}

/// Why something in a bucket is not found: `reason`, unless there is no bucket at all.
fn missing_in(rows: &dyn Rows, bucket_id: u64, reason: Reason) -> Result<AnswerKind, ApplyError> {
    let bucket = rows::bucket_head(rows, bucket_id)?;
    Ok(missing(bucket.map_or(Reason::NoSuchBucket, |_| reason)))
}

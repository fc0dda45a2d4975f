use super::{missing, parts};
use crate::ApplyError;
use crate::index::limits::MAX_LOCATED_KEYS;
use crate::index::rows;
use lakeport_kv::Rows;
use lakeport_proto::index::answer::Kind as AnswerKind;
use lakeport_proto::index::{LocateObjects, Location, Locations, Reason, Striped, body, part};

/// Where the newest versions of many keys lie, in one answer.
pub(super) fn run(rows: &dyn Rows, q: &LocateObjects) -> Result<AnswerKind, ApplyError> {
    if q.keys.len() > MAX_LOCATED_KEYS {
        return Ok(missing(Reason::InvalidCommand));
    }
    let locations = q.keys.iter().map(|key| locate(rows, q.bucket_id, key));
    let locations = locations.collect::<Result<_, _>>()?;
    Ok(AnswerKind::Locations(Locations { locations }))
}

fn locate(rows: &dyn Rows, bucket_id: u64, key: &str) -> Result<Location, ApplyError> {
    let Some(row) = rows::current(rows, bucket_id, key)? else {
        return Ok(Location::default());
    };
    Ok(match row.body()?.and_then(|body| body.kind) {
        Some(body::Kind::Striped(striped)) => location(&striped),
        Some(body::Kind::Multipart(set)) => match parts::first_part(rows, &set.upload_id)? {
            Some(part::Body::Striped(striped)) => location(&striped),
            _ => Location::default(),
        },
        Some(body::Kind::Inline(_)) | None => Location::default(),
    })
}

fn location(striped: &Striped) -> Location {
    Location {
        placement_group: striped.placement_group,
        size: striped.size,
        cell_bytes: striped.cell_bytes,
    }
}

//! Bodies whose writes or parts are in another group than their version.

use super::call::{self, unexpected};
use super::map::RangeMap;
use crate::index::key_at_position;
use crate::{MetadataClient, MetadataError};
use lakeport_proto::index::{
    ListBodies, MoveBody, MoveSharedPart, Multipart, PartsOfRange, RangeQuery, StoredBody, Striped,
    answer, command, part, query, range_command, range_query,
};
use lakeport_types::{IndexGroupId, WriteId};

/// The group that has the parts of a multipart object whose version `answered_by` has.
pub fn set_home(set: &Multipart, answered_by: IndexGroupId) -> IndexGroupId {
    set.home.map_or(answered_by, IndexGroupId)
}

/// A `MoveBody` of a part, for the home of its set.
pub fn move_part(set: &Multipart, change: MoveBody) -> command::Kind {
    call::wrap(range_command::Kind::MovePart(MoveSharedPart {
        upload_id: set.upload_id.clone(),
        change: Some(change),
    }))
}

/// Asks the home of a write that lacked shards which ones it has today, unless that is `answered_by`.
pub async fn refresh_flushed(
    client: &dyn MetadataClient,
    answered_by: IndexGroupId,
    write: &mut Striped,
) -> Result<(), MetadataError> {
    let is_degraded = write.flushed.count_ones() < write.data.saturating_add(write.parity);
    let home = WriteId::from_bytes(&write.write_id).map(|id| id.group);
    let Some(home) = home.filter(|home| is_degraded && *home != answered_by) else {
        return Ok(());
    };
    let answer::Kind::References(page) =
        call::ask(client, home, range_query::Kind::Write(write.write_id.clone())).await?
    else {
        return Err(unexpected(home));
    };
    if let Some(today) = page.items.into_iter().find_map(|row| row.write) {
        write.flushed = today.flushed;
    }
    Ok(())
}

/// Answers `ListBodies` in one group, with the parts that other groups have of its versions.
pub async fn list_bodies(
    client: &dyn MetadataClient,
    group: IndexGroupId,
    list: ListBodies,
) -> Result<answer::Kind, MetadataError> {
    page_of_bodies(client, group, list, query::Kind::ListBodies).await
}

/// As [`list_bodies`], over all ranges of a bucket, even if they move between pages. After `STALE_RANGE`, repeat it
/// with a newer map.
pub async fn scan_bodies(
    client: &dyn MetadataClient,
    map: &RangeMap,
    list: ListBodies,
) -> Result<answer::Kind, MetadataError> {
    let group = map.group_of(key_at_position(&list.after));
    let in_span =
        |list| query::Kind::Range(RangeQuery { kind: Some(range_query::Kind::Bodies(list)) });
    page_of_bodies(client, group, list, in_span).await
}

async fn page_of_bodies(
    client: &dyn MetadataClient,
    group: IndexGroupId,
    mut list: ListBodies,
    to_query: fn(ListBodies) -> query::Kind,
) -> Result<answer::Kind, MetadataError> {
    loop {
        let mut page = match client.query_index(group, to_query(list.clone())).await? {
            answer::Kind::Bodies(page) => page,
            other => return Ok(other),
        };
        // Each set may have 10,000 parts.
        if page.foreign_sets.len() > SETS_MAX as usize && list.max > SETS_MAX {
            list.max = SETS_MAX;
            continue;
        }
        for version in std::mem::take(&mut page.foreign_sets) {
            add_parts(client, group, &list, &version, &mut page.bodies).await?;
        }
        return Ok(answer::Kind::Bodies(page));
    }
}

/// Part sets of other groups that one page may have.
const SETS_MAX: u32 = 16;

async fn add_parts(
    client: &dyn MetadataClient,
    group: IndexGroupId,
    list: &ListBodies,
    version: &StoredBody,
    bodies: &mut Vec<StoredBody>,
) -> Result<(), MetadataError> {
    let set = version.part_set.clone().unwrap_or_default();
    let mut start = Some(0);
    while let Some(from) = start {
        let ask = query::Kind::PartsOfRange(PartsOfRange {
            bucket_id: list.bucket_id,
            upload_id: set.upload_id.clone(),
            start: from,
            end: u64::MAX,
            ..PartsOfRange::default()
        });
        // Otherwise the version was deleted meanwhile.
        let answer::Kind::Parts(page) = client.query_index(set_home(&set, group), ask).await?
        else {
            return Ok(());
        };
        start = page.parts.last().filter(|_| page.truncated).map(|last| last.start + last.size);
        for part in page.parts {
            if let Some(part::Body::Striped(write)) = part.body
                && list.placement_groups.contains(&write.placement_group)
            {
                bodies.push(StoredBody {
                    start: part.start,
                    part_number: part.number,
                    crc64nvme: part.crc64nvme,
                    has_crc64nvme: part.has_crc64nvme,
                    plaintext_size: if part.salt.is_empty() { 0 } else { part.size },
                    write: Some(write),
                    n_holders: 1,
                    ..version.clone()
                });
            }
        }
    }
    Ok(())
}

//! The size of a range, and where to split it.

use super::call::{self, RangeError, unexpected};
use super::map::{Range, RangeMap};
use crate::MetadataClient;
use crate::index::IndexMachine;
use lakeport_proto::index::{
    KeySpan, ListRange, ListVersions, MeasureRange, SplitPoint, answer, list_range, range_query,
};

/// What [`measure`] has read of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measured {
    /// Keys, also those whose newest version is a delete marker.
    pub n_keys: u64,
    /// Bytes of their newest versions.
    pub bytes: u64,
    /// Whether that is the whole range.
    pub is_complete: bool,
    /// The boundary that divides the fewest folders in the middle half of these keys, or else the nearest to it.
    pub split_key: Option<String>,
}

/// Reads up to `max_pages` pages of 50,000 keys of a range. Fails if the group no longer owns the
/// range.
pub async fn measure(
    client: &dyn MetadataClient,
    map: &RangeMap,
    range: &Range,
    max_pages: usize,
) -> Result<Measured, RangeError> {
    let mut measured = Measured::default();
    let mut points = Vec::new();
    let mut start = range.start.clone();
    for _ in 0..max_pages {
        let ask = range_query::Kind::Measure(MeasureRange {
            bucket_id: map.bucket_id.0,
            span: Some(KeySpan { start, end: range.end.clone() }),
        });
        let page = match call::ask(client, range.group, ask).await? {
            answer::Kind::RangeSize(page) => page,
            answer::Kind::Missing(_) => {
                return Err(RangeError::Step("the range is moving; try again".to_owned()));
            }
            _ => return Err(unexpected(range.group).into()),
        };
        for mut point in page.points {
            point.n_before += measured.n_keys;
            points.push(point);
        }
        measured.n_keys += page.n_keys;
        measured.bytes = measured.bytes.saturating_add(page.bytes);
        if page.next.is_empty() {
            measured.is_complete = true;
            break;
        }
        start = page.next;
    }
    let n_keys = measured.n_keys;
    let rank = |point: &SplitPoint| {
        let off_centre = (2 * point.n_before).abs_diff(n_keys);
        let depth = if off_centre <= n_keys / 2 { point.depth } else { u32::MAX };
        (depth, off_centre)
    };
    measured.split_key = points.into_iter().min_by_key(rank).map(|point| point.key);
    Ok(measured)
}

/// Whether a range is known to have no version and no delete marker. Reads at most one.
pub async fn is_empty(
    client: &dyn MetadataClient,
    map: &RangeMap,
    range: &Range,
) -> Result<bool, RangeError> {
    let ask = range_query::Kind::List(ListRange {
        from: range.start.clone().into_bytes().into(),
        kind: Some(list_range::Kind::Versions(ListVersions {
            bucket_id: map.bucket_id.0,
            max_keys: 1,
            ..ListVersions::default()
        })),
    });
    let answer::Kind::RangePage(found) = call::ask(client, range.group, ask).await? else {
        return Ok(false);
    };
    let page = IndexMachine::decode_answer(found.answer).map_err(|_| unexpected(range.group))?;
    Ok(matches!(page, answer::Kind::Versions(page) if page.versions.is_empty() && !page.truncated))
}

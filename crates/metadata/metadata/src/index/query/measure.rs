//! The size of a range, and where it could be split.

use super::missing;
use crate::ApplyError;
use crate::index::keys::{self, BUCKET_HEAD_LEN, table};
use crate::index::limits::{SCAN_BUDGET_BYTES, SCAN_BUDGET_ROWS};
use crate::index::rows::scan_from;
use crate::index::version_row::VersionRow;
use crate::index::{hosted, log_folder};
use lakeport_kv::Rows;
use lakeport_proto::index::answer::Kind as AnswerKind;
use lakeport_proto::index::{MeasureRange, RangeSize, Reason, SplitPoint};

/// Split points of one page. Beyond this, each stands for a stretch of twice as many keys.
const POINTS_MAX: usize = 64;

pub(super) fn run(rows: &dyn Rows, q: MeasureRange) -> Result<AnswerKind, ApplyError> {
    let span = q.span.unwrap_or_default();
    let hosted = hosted::read(rows, q.bucket_id)?;
    if hosted
        .is_some_and(|hosted| !hosted::covers(&hosted, span.start.as_bytes(), span.end.as_bytes()))
    {
        return Ok(missing(Reason::StaleRange));
    }
    let mut size = RangeSize::default();
    let mut before = String::new();
    let mut stride = 1;
    let mut n_bytes = 0;
    let head = keys::of_bucket(table::CURRENT, q.bucket_id);
    for (n, row) in scan_from(rows, &keys::current(q.bucket_id, &span.start), &head).enumerate() {
        let (row_key, value) = row?;
        let key = std::str::from_utf8(&row_key[BUCKET_HEAD_LEN..]);
        let key = key.map_err(|_| ApplyError::corrupt_row("version row", &row_key))?;
        if !hosted::contains(&span, key.as_bytes()) {
            break;
        }
        if n > 0 {
            size.points.extend(split_point(&before, key, size.n_keys));
            keep_best(&mut size.points, &mut stride);
        }
        if n == SCAN_BUDGET_ROWS || n_bytes > SCAN_BUDGET_BYTES {
            size.next = key.to_owned();
            break;
        }
        n_bytes += value.len();
        size.n_keys += 1;
        size.bytes = size.bytes.saturating_add(VersionRow::parse(value, &row_key)?.summary()?.size);
        key.clone_into(&mut before);
    }
    Ok(AnswerKind::RangeSize(size))
}

/// The boundary between two neighbouring keys: the outermost folder that only the second is in, or else that key.
fn split_point(before: &str, key: &str, n_before: u64) -> Option<SplitPoint> {
    let bytes = key.as_bytes();
    let common = before.bytes().zip(key.bytes()).take_while(|(a, b)| a == b).count();
    let folder = bytes[common..].iter().position(|byte| *byte == b'/');
    let boundary = folder.map_or(key, |at| &key[..=common + at]);
    let depth = bytes[..common].iter().filter(|byte| **byte == b'/').count();
    log_folder(boundary).is_none().then(|| SplitPoint {
        key: boundary.to_owned(),
        n_before,
        depth: u32::try_from(depth).unwrap_or(u32::MAX),
    })
}

/// Keeps the shallowest point of each stretch of `stride` keys.
fn keep_best(points: &mut Vec<SplitPoint>, stride: &mut u64) {
    while points.len() > 2 * POINTS_MAX {
        points.dedup_by(|next, kept| {
            let is_same_stretch = next.n_before / *stride == kept.n_before / *stride;
            if is_same_stretch && next.depth < kept.depth {
                std::mem::swap(next, kept);
            }
            is_same_stretch
        });
        if points.len() > POINTS_MAX {
            *stride *= 2;
        }
    }
}

//! Uploads and their parts, and the adopted parts of a multipart object.

use super::lookup::refresh_striped;
use super::{missing, missing_in};
use crate::ApplyError;
use crate::index::keys::{self, UploadId};
use crate::index::limits::{MAX_PAGE, MAX_PARTS, MAX_PARTS_ANSWER_BYTES};
use crate::index::rows::{read_message, scan_from, scan_prefix};
use bytes::Bytes;
use lakeport_kv::Rows;
use lakeport_proto::index::answer::Kind as AnswerKind;
use lakeport_proto::index::{
    GetUpload, ListParts, Part, PartPage, PartSet, PartsOfRange, Reason, Upload, part,
};
use prost::Message;

fn upload_id(bytes: &[u8]) -> Option<UploadId> {
    bytes.try_into().ok()
}

fn find_upload(
    rows: &dyn Rows,
    bucket_id: u64,
    key: &str,
    id: &[u8],
) -> Result<Option<(UploadId, Upload)>, ApplyError> {
    let Some(id) = upload_id(id) else {
        return Ok(None);
    };
    let row = keys::upload(bucket_id, key, &id);
    Ok(read_message(rows, &row, "upload row")?.map(|upload| (id, upload)))
}

pub(super) fn get_upload(rows: &dyn Rows, q: &GetUpload) -> Result<AnswerKind, ApplyError> {
    match find_upload(rows, q.bucket_id, &q.key, &q.upload_id)? {
        Some((_, upload)) => Ok(AnswerKind::Upload(upload)),
        None => missing_in(rows, q.bucket_id, Reason::NoSuchUpload),
    }
}

/// The parts of an upload under way, by number.
pub(super) fn list(rows: &dyn Rows, q: &ListParts) -> Result<AnswerKind, ApplyError> {
    let Some((id, _)) = find_upload(rows, q.bucket_id, &q.key, &q.upload_id)? else {
        return missing_in(rows, q.bucket_id, Reason::NoSuchUpload);
    };
    let max = usize::try_from(q.max_parts).unwrap_or(usize::MAX).min(MAX_PAGE);
    let mut page = PartPage::default();
    let next = u16::try_from(q.after).ok().and_then(|n| n.checked_add(1));
    let (Some(next), true) = (next, max > 0) else {
        return Ok(AnswerKind::Parts(page));
    };
    for row in scan_from(rows, &keys::part(&id, next), &keys::parts_of(&id)) {
        let (key, value) = row?;
        if page.parts.len() == max {
            page.truncated = true;
            break;
        }
        let mut part = decode_part(&key, value)?;
        if !q.with_bodies {
            part.body = None;
        } else if let Some(part::Body::Striped(write)) = &mut part.body {
            refresh_striped(rows, write)?;
        }
        page.next_after = part.number;
        page.parts.push(part);
    }
    if !page.truncated {
        page.next_after = 0;
    }
    Ok(AnswerKind::Parts(page))
}

/// The adopted parts that hold bytes of a range, or the one with a number, with their bodies.
pub(super) fn of_range(rows: &dyn Rows, q: &PartsOfRange) -> Result<AnswerKind, ApplyError> {
    let Some(id) = upload_id(&q.upload_id) else {
        return Ok(missing(Reason::NoSuchUpload));
    };
    let set: Option<PartSet> = read_message(rows, &keys::part_set(&id), "part set row")?;
    if set.is_none() {
        return Ok(missing(Reason::NoSuchUpload));
    }
    let page = if q.part_number != 0 {
        numbered(rows, &id, q.part_number)?
    } else {
        let max = match usize::try_from(q.max_parts).unwrap_or(usize::MAX) {
            0 => MAX_PAGE,
            n => n.min(MAX_PARTS),
        };
        in_range(rows, &id, q.start, q.end, max)?
    };
    Ok(AnswerKind::Parts(page))
}

/// All adopted parts of a multipart object, as they were committed.
pub(super) fn adopted<'r>(
    rows: &'r dyn Rows,
    id: &[u8],
) -> impl Iterator<Item = Result<Part, ApplyError>> + use<'r> {
    let found = upload_id(id).map(|id| scan_prefix(rows, &keys::adopted_of(&id)));
    found.into_iter().flatten().map(|row| {
        let (key, value) = row?;
        decode_part(&key, value)
    })
}

/// The body of the first adopted part that has bytes.
pub(super) fn first_part(rows: &dyn Rows, id: &[u8]) -> Result<Option<part::Body>, ApplyError> {
    let Some(id) = upload_id(id) else {
        return Ok(None);
    };
    let page = in_range(rows, &id, 0, 1, 1)?;
    Ok(page.parts.into_iter().next().and_then(|part| part.body))
}

/// Rows are found by their end, so the first row behind `start` is the part that holds it.
fn in_range(
    rows: &dyn Rows,
    id: &UploadId,
    start: u64,
    end: u64,
    max: usize,
) -> Result<PartPage, ApplyError> {
    let mut page = PartPage::default();
    let (Some(behind), true) = (start.checked_add(1), start < end) else {
        return Ok(page);
    };
    let mut n_bytes = 0;
    for row in scan_from(rows, &keys::adopted(id, behind, 0), &keys::adopted_of(id)) {
        let (key, value) = row?;
        n_bytes += value.len();
        let part = decode_adopted(rows, &key, value)?;
        if part.start >= end {
            break;
        }
        if part.size == 0 {
            continue;
        }
        if page.parts.len() == max || (n_bytes > MAX_PARTS_ANSWER_BYTES && !page.parts.is_empty()) {
            page.truncated = true;
            page.next_after = page.parts.last().map_or(0, |part| part.number);
            break;
        }
        page.parts.push(part);
    }
    Ok(page)
}

/// Part numbers rise with offsets, so the part with a number is found by halving the offsets.
fn numbered(rows: &dyn Rows, id: &UploadId, number: u32) -> Result<PartPage, ApplyError> {
    let mut page = PartPage::default();
    let Ok(number) = u16::try_from(number) else {
        return Ok(page);
    };
    let head = keys::adopted_of(id);
    let first_from = |end: u64| -> Result<Option<(u64, u16, Bytes)>, ApplyError> {
        let next = scan_from(rows, &keys::adopted(id, end, number), &head).next();
        let Some((key, value)) = next.transpose()? else {
            return Ok(None);
        };
        let (end, number) = keys::parse_adopted(&key)
            .ok_or_else(|| ApplyError::corrupt_row("adopted part", &key))?;
        Ok(Some((end, number, value)))
    };
    // A row with a smaller number lies before the one wanted, and so does everything up to it. It
    // ends behind `middle`: where it ends at it, the seek has passed it.
    let mut low = 0;
    let mut high = u64::MAX;
    while low < high {
        let middle = low + (high - low) / 2;
        match first_from(middle)? {
            Some((end, found, _)) if found < number => low = end,
            _ => high = middle,
        }
    }
    if let Some((_, found, value)) = first_from(low)?
        && found == number
    {
        page.parts.push(decode_adopted(rows, &head, value)?);
    }
    Ok(page)
}

fn decode_adopted(rows: &dyn Rows, key: &[u8], value: Bytes) -> Result<Part, ApplyError> {
    let mut part = decode_part(key, value)?;
    if let Some(part::Body::Striped(striped)) = part.body.as_mut() {
        refresh_striped(rows, striped)?;
    }
    Ok(part)
}

fn decode_part(key: &[u8], value: Bytes) -> Result<Part, ApplyError> {
    Part::decode(value).map_err(|_| ApplyError::corrupt_row("part row", key))
}

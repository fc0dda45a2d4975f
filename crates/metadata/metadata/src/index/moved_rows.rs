//! The rows that move with a key range, and what they hold.
//!
//! These are versions, also retained ones, checksums of deleted objects, null pointers, uploads with their parts, and remembered outcomes. A part is stored under its upload
//! id alone, so it moves under the key of its upload's row followed by its number. Rows of writes and part sets never move.

use super::keys::{self, BUCKET_HEAD_LEN, UPLOAD_ID_LEN, UploadId, table};
use super::rows::scan_prefix;
use super::version_row::VersionRow;
use crate::ApplyError;
use bytes::Bytes;
use lakeport_kv::{Direction, Rows};
use lakeport_proto::index::{Held, KeySpan, MovedRow, Part, Remembered, Striped, body, part};
use lakeport_types::{IndexGroupId, WriteId};
use prost::Message;
use std::ops::Bound;

/// Their tables, in key order. All but the last are ordered by bucket and object key.
pub(super) const TABLES: [u8; 8] = [
    table::CURRENT,
    table::OLDER,
    table::NULL_AMONG_OLDER,
    table::RETAINED,
    table::RECOVERABLE,
    table::CHECKSUM,
    table::UPLOAD,
    table::REMEMBERED,
];

/// What a row is, by the key under which it moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowKind<'k> {
    Version,
    Checksum,
    NullPointer,
    Upload(UploadId),
    /// With the key of its upload's row.
    Part(&'k [u8], UploadId, u16),
    Remembered([u8; 32]),
}

impl<'k> RowKind<'k> {
    pub(super) fn of(key: &'k [u8]) -> Result<Self, ApplyError> {
        Self::parse(key).ok_or_else(|| corrupt(key))
    }

    fn parse(key: &'k [u8]) -> Option<Self> {
        match *key.first()? {
            table::CURRENT | table::OLDER | table::RETAINED | table::RECOVERABLE => {
                Some(Self::Version)
            }
            table::CHECKSUM => Some(Self::Checksum),
            table::NULL_AMONG_OLDER => Some(Self::NullPointer),
            table::REMEMBERED => key[1..].try_into().ok().map(Self::Remembered),
            table::UPLOAD => {
                let id_at = BUCKET_HEAD_LEN + object_of(key)?.1.len() + 1;
                let (upload, number) = key.split_at_checked(id_at + UPLOAD_ID_LEN)?;
                let id: UploadId = upload[id_at..].try_into().ok()?;
                match number {
                    [] => Some(Self::Upload(id)),
                    [high, low] => Some(Self::Part(upload, id, u16::from_be_bytes([*high, *low]))),
                    _ => None,
                }
            }
            _ => None,
        }
    }

    /// The key under which the row is stored.
    pub(super) fn stored_key(self, key: &[u8]) -> Vec<u8> {
        match self {
            Self::Part(_, id, number) => keys::part(&id, number),
            _ => key.to_vec(),
        }
    }
}

fn corrupt(key: &[u8]) -> ApplyError {
    ApplyError::corrupt_row("moved row", key)
}

pub(super) fn part_key(upload: &[u8], number: u16) -> Vec<u8> {
    [upload, &number.to_be_bytes()[..]].concat()
}

fn object_of(key: &[u8]) -> Option<(u64, &[u8])> {
    let (bucket, rest) = key.get(1..)?.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*bucket), rest.split(|byte| *byte == 0).next()?))
}

/// The bucket and object key of a row. A remembered outcome has them in its value, from feature level 11 on; else bucket 0.
pub(super) fn owner(key: &[u8], value: Option<&Bytes>) -> Result<(u64, Vec<u8>), ApplyError> {
    if key.first() == Some(&table::REMEMBERED) {
        let row =
            Remembered::decode(value.cloned().unwrap_or_default()).map_err(|_| corrupt(key))?;
        return Ok((row.bucket_id, row.key.into_bytes()));
    }
    let (bucket_id, object) = object_of(key).ok_or_else(|| corrupt(key))?;
    Ok((bucket_id, object.to_vec()))
}

/// Whether a row moves with a span. A remembered outcome that names no key goes with every span: it does no harm elsewhere.
pub(super) fn moves_with(
    key: &[u8],
    value: Option<&Bytes>,
    bucket_id: u64,
    span: &KeySpan,
) -> Result<bool, ApplyError> {
    let (bucket, object) = owner(key, value)?;
    if object.is_empty() {
        return Ok(key.first() == Some(&table::REMEMBERED) && value.is_some());
    }
    Ok(bucket == bucket_id && super::hosted::contains(span, &object))
}

type Found = Result<(Vec<u8>, Bytes), ApplyError>;
type FoundRows<'r> = Box<dyn Iterator<Item = Found> + 'r>;

/// The rows of a span from the row `from` on, without remembered outcomes.
pub(super) fn of_span<'r>(
    rows: &'r dyn Rows,
    bucket_id: u64,
    span: &'r KeySpan,
    from: &'r [u8],
) -> FoundRows<'r> {
    // The parts of an upload are found through its row.
    let seek = match RowKind::parse(from) {
        Some(RowKind::Part(upload, ..)) => upload,
        _ => from,
    };
    let stored =
        TABLES.into_iter().filter(|table| *table != table::REMEMBERED).flat_map(move |table| {
            let head = keys::of_bucket(table, bucket_id);
            let first = [&head[..], span.start.as_bytes()].concat().max(seek.to_vec());
            // No UTF-8 text has the byte 0xff.
            let end: &[u8] = if span.end.is_empty() { &[0xff] } else { span.end.as_bytes() };
            let end = [&head[..], end].concat();
            rows.scan(Bound::Included(&first[..]), Bound::Excluded(&end[..]), Direction::Forward)
        });
    let all = stored.flat_map(move |row| -> FoundRows<'r> {
        match row {
            Ok((key, value)) => with_parts(rows, key.to_vec(), value),
            Err(e) => Box::new(std::iter::once(Err(ApplyError::from(e)))),
        }
    });
    Box::new(all.filter(move |row| !matches!(row, Ok((key, _)) if key.as_slice() < from)))
}

fn with_parts(rows: &dyn Rows, key: Vec<u8>, value: Bytes) -> FoundRows<'_> {
    let Some(RowKind::Upload(id)) = RowKind::parse(&key) else {
        return Box::new(std::iter::once(Ok((key, value))));
    };
    let upload = key.clone();
    let parts = scan_prefix(rows, &keys::parts_of(&id)).map(move |row| -> Found {
        let (stored, value) = row?;
        let number = stored.last_chunk::<2>().ok_or_else(|| corrupt(&stored))?;
        Ok((part_key(&upload, u16::from_be_bytes(*number)), value))
    });
    Box::new(std::iter::once(Ok((key, value))).chain(parts))
}

/// The write or part set that a row of `group` holds.
pub(crate) fn held_by_row(row: &MovedRow, group: IndexGroupId) -> Result<Option<Held>, ApplyError> {
    let Some(value) = row.value.clone() else {
        return Ok(None);
    };
    Ok(match RowKind::of(&row.key)? {
        RowKind::Version => {
            let body = VersionRow::parse(value, &row.key)?.body()?.and_then(|body| body.kind);
            body.and_then(|body| held_by_body(&body, group))
        }
        RowKind::Part(..) => held_by_part(&Part::decode(value).map_err(|_| corrupt(&row.key))?),
        _ => None,
    })
}

/// As [`held_by_row`], of a body.
pub(crate) fn held_by_body(body: &body::Kind, group: IndexGroupId) -> Option<Held> {
    match body {
        body::Kind::Inline(_) => None,
        body::Kind::Striped(write) => held_write(write),
        body::Kind::Multipart(set) => {
            Some(Held { id: set.upload_id.clone(), home: set.home.unwrap_or(group.0) })
        }
    }
}

/// As [`held_by_row`], of a part.
pub(crate) fn held_by_part(part: &Part) -> Option<Held> {
    match part.body.as_ref()? {
        part::Body::Inline(_) => None,
        part::Body::Striped(write) => held_write(write),
    }
}

fn held_write(write: &Striped) -> Option<Held> {
    Some(Held { id: write.write_id.clone(), home: WriteId::from_bytes(&write.write_id)?.group.0 })
}

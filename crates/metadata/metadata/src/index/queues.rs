//! Rows that a reader of the change log keeps beside its cursor, in numbered queues. The reader bounds them.

use super::keys::table;
use super::rows::{read_message, scan_from};
use crate::ApplyError;
use bytes::Bytes;
use lakeport_kv::Rows;
use lakeport_proto::index::{QueueLength, QueueLengths, QueueRow};

/// A page of changes or queued rows ends here, since each may have an object's metadata.
pub(super) const PAGE_BYTES_MAX: usize = 4 << 20;

pub(super) fn key_of(row: &QueueRow) -> Vec<u8> {
    [&[table::QUEUED][..], row.cursor.as_bytes(), &[0], &row.queue.to_be_bytes(), &row.key].concat()
}

/// Of the queues that are not empty.
pub(super) fn lengths(rows: &dyn Rows) -> Result<Vec<QueueLength>, ApplyError> {
    let row: Option<QueueLengths> = read_message(rows, &[table::QUEUE_LENGTHS], "queue lengths")?;
    Ok(row.unwrap_or_default().queues)
}

pub(super) fn read(
    rows: &dyn Rows,
    from: &QueueRow,
    max: usize,
) -> Result<Vec<QueueRow>, ApplyError> {
    let start = key_of(from);
    let mut found = Vec::new();
    let mut bytes = 0;
    let head = start.len() - from.key.len();
    for row in scan_from(rows, &start, &start[..head]).take(max) {
        let (key, value) = row?;
        bytes += key.len() + value.len();
        found.push(QueueRow { key: Bytes::copy_from_slice(&key[head..]), value, ..from.clone() });
        if bytes >= PAGE_BYTES_MAX {
            break;
        }
    }
    Ok(found)
}

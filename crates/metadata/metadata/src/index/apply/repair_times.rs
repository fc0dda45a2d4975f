//! Re-dates the rows that a wrong clock has dated in the future.
//!
//! They were written no later than now, so the present time never makes one seem older than it is.

use super::{Step, Stop, Tx, buckets, contradiction, object_lock, retained};
use crate::ApplyError;
use crate::clock::is_future;
use crate::index::keys::{self, table};
use crate::index::limits::RELEASED_SET_TTL_MS;
use crate::index::rows::scan_from;
use crate::index::version_row::VersionRow;
use bytes::Bytes;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{BucketRow, Part, Reference, RepairTimes, Repaired, Upload};
use lakeport_types::TimestampMs;
use prost::Message;

/// Rows and bytes that one command reads: it holds up the group's other commands for some milliseconds.
const ROWS_MAX: usize = 2_000;
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// The tables that have times, in key order.
const TABLES: [u8; 9] = [
    table::BUCKET,
    table::CURRENT,
    table::OLDER,
    table::RETAINED,
    table::RECOVERABLE,
    table::UPLOAD,
    table::PART,
    table::RELEASED_SET,
    table::GARBAGE,
];

/// A key with its new value; `None` deletes the row.
type RowChange = (Vec<u8>, Option<Bytes>);

struct Repair {
    now: TimestampMs,
    found: Repaired,
    changes: Vec<RowChange>,
}

pub(super) fn apply(tx: &mut Tx<'_, '_>, c: &RepairTimes) -> Step<Outcome> {
    let Some(time) = tx.time.as_ref().filter(|time| !time.paused) else {
        return Err(Stop::invalid("the cluster time is not confirmed"));
    };
    let mut repair =
        Repair { now: TimestampMs(time.now_ms), found: Repaired::default(), changes: Vec::new() };
    let mut n_rows = 0;
    let mut bytes = 0;
    'tables: for table in TABLES {
        let head = [table];
        if c.from.first().is_some_and(|first| *first > table) {
            continue;
        }
        for row in scan_from(tx.rows(), std::cmp::max(&c.from[..], &head[..]), &head) {
            let (key, value) = row?;
            if n_rows == ROWS_MAX || bytes >= BYTES_MAX {
                repair.found.next = Bytes::copy_from_slice(&key);
                break 'tables;
            }
            (n_rows, bytes) = (n_rows + 1, bytes + value.len());
            repair.row(tx, table, &key, value)?;
        }
    }
    if !c.dry_run {
        if repair.found.n_versions > 0 {
            super::change_log::invalidate(tx)?;
        }
        for (key, value) in repair.changes {
            if let Some((expires_ms, _)) =
                keys::parse_released_set(&key).filter(|_| key[0] == table::RELEASED_SET)
            {
                tx.group.next_set_ms = tx.group.next_set_ms.min(expires_ms);
            }
            if key[0] == table::RECOVERABLE {
                let before = tx.value(&key)?;
                retained::count(tx, &key, before.as_ref(), value.as_ref())?;
            }
            match value {
                Some(value) => tx.put_raw(key, value),
                None => tx.delete(key),
            }
        }
    }
    Ok(Outcome::Repaired(repair.found))
}

impl Repair {
    fn row(&mut self, tx: &Tx<'_, '_>, table: u8, key: &[u8], value: Bytes) -> Step<()> {
        match table {
            table::BUCKET => self.bucket(key, value)?,
            table::UPLOAD => {
                self.found.n_uploads +=
                    self.message(key, value, |row: &mut Upload| &mut row.created_ms)?;
            }
            table::PART => {
                self.found.n_others +=
                    self.message(key, value, |row: &mut Part| &mut row.modified_ms)?;
            }
            table::RETAINED | table::RECOVERABLE => self.retained(key, value)?,
            table::RELEASED_SET => self.released_set(key)?,
            table::GARBAGE => self.garbage(tx, key)?,
            _ => self.version(tx, key, value)?,
        }
        Ok(())
    }

    /// Re-dates one field of a row. Returns the number of rows changed.
    fn message<M: Message + Default>(
        &mut self,
        key: &[u8],
        value: Bytes,
        field: fn(&mut M) -> &mut u64,
    ) -> Step<u64> {
        let mut row = M::decode(value).map_err(|_| corrupt(key))?;
        if !is_future(*field(&mut row), self.now) {
            return Ok(0);
        }
        *field(&mut row) = self.now.0;
        self.put(key.to_vec(), row.encode_to_vec().into());
        Ok(1)
    }

    fn bucket(&mut self, key: &[u8], value: Bytes) -> Step<()> {
        let before = BucketRow::decode(value).map_err(|_| corrupt(key))?;
        let mut row = before.clone();
        let mut times = vec![&mut row.created_ms];
        if let Some(window) = &mut row.window {
            times.extend([&mut window.since_ms, &mut window.gave_way_ms]);
            times.extend(window.gaps.iter_mut().flat_map(|gap| [&mut gap.from_ms, &mut gap.to_ms]));
        }
        for ms in times.into_iter().filter(|ms| is_future(**ms, self.now)) {
            *ms = self.now.0;
        }
        if row != before {
            self.found.n_others += 1;
            self.put(key.to_vec(), row.encode_to_vec().into());
        }
        Ok(())
    }

    fn version(&mut self, tx: &Tx<'_, '_>, key: &[u8], value: Bytes) -> Step<()> {
        let row = VersionRow::parse(value, key)?;
        if !is_future(row.summary()?.modified_ms, self.now) {
            return Ok(());
        }
        let mut version = row.full()?;
        let bucket_id = key.get(1..keys::BUCKET_HEAD_LEN);
        let bucket_id = bucket_id.and_then(|id| id.try_into().ok());
        let bucket_id = u64::from_be_bytes(bucket_id.ok_or_else(|| corrupt(key))?);
        let settings = buckets::existing(tx, bucket_id)?.settings;
        let default = settings.and_then(|settings| settings.object_lock);
        let restarted = object_lock::redate(default.unwrap_or_default(), &mut version, self.now.0);
        self.found.n_versions += 1;
        self.found.n_retentions += u64::from(restarted);
        self.put(key.to_vec(), VersionRow::encode(version));
        Ok(())
    }

    fn retained(&mut self, key: &[u8], value: Bytes) -> Step<()> {
        let mut version = VersionRow::parse(value, key)?.full()?;
        if is_future(version.modified_ms.max(version.removed_ms), self.now) {
            version.removed_ms = version.removed_ms.min(self.now.0);
            version.modified_ms = version.modified_ms.min(version.removed_ms);
            self.found.n_versions += 1;
            self.put(key.to_vec(), VersionRow::encode(version));
        }
        Ok(())
    }

    fn released_set(&mut self, key: &[u8]) -> Step<()> {
        let (expires_ms, id) = keys::parse_released_set(key).ok_or_else(|| corrupt(key))?;
        let latest = TimestampMs(self.now.0.saturating_add(RELEASED_SET_TTL_MS));
        if is_future(expires_ms, latest) {
            self.found.n_others += 1;
            self.changes.push((key.to_vec(), None));
            self.put(keys::released_set(latest.0, &id), Bytes::new());
        }
        Ok(())
    }

    fn garbage(&mut self, tx: &Tx<'_, '_>, key: &[u8]) -> Step<()> {
        let (queued_ms, id) = keys::parse_garbage(key).ok_or_else(|| corrupt(key))?;
        if !is_future(queued_ms, self.now) {
            return Ok(());
        }
        let Some(mut row) = tx.get::<Reference>(&keys::write(&id), "write row")? else {
            return Err(contradiction("garbage without a write", key));
        };
        row.queued_ms = self.now.0;
        self.found.n_others += 1;
        self.changes.push((key.to_vec(), None));
        self.put(keys::garbage(row.queued_ms, &id), Bytes::new());
        self.put(keys::write(&id), row.encode_to_vec().into());
        Ok(())
    }

    fn put(&mut self, key: Vec<u8>, value: Bytes) {
        self.changes.push((key, Some(value)));
    }
}

fn corrupt(key: &[u8]) -> Stop {
    Stop::Failed(ApplyError::corrupt_row("dated row", key))
}

//! The rows that a reader keeps beside its cursor. They are in the first index group.

use crate::logs::{Heads, Logs};
use lakeport_metadata::MetadataError;
use lakeport_proto::index::change_log_command::Kind;
use lakeport_proto::index::{EditQueues, QueueLength, QueueRow, ReadChanges};

/// One command has at most so many rows, and ends with the one that reaches so many bytes.
const EDIT_ROWS: u32 = 1_000;
const EDIT_BYTES: usize = 256 << 10;

/// The queues of one reader.
pub struct Queues {
    logs: Logs,
    group: u32,
    cursor: String,
    lengths: Vec<QueueLength>,
}

impl Heads {
    /// The length of one of a reader's queues.
    pub fn n_queued(&self, name: &str, queue: u32) -> u64 {
        let queues = self.0.values().flat_map(|page| &page.queues);
        queues.filter(|one| one.cursor == name && one.queue == queue).map(|one| one.n_rows).sum()
    }
}

impl Queues {
    /// `heads` must be those of all groups.
    pub fn of(logs: &Logs, heads: &Heads, name: &str) -> Self {
        let first = heads.0.first_key_value();
        let (group, mut lengths) =
            first.map(|(group, page)| (*group, page.queues.clone())).unwrap_or_default();
        lengths.retain(|queue| queue.cursor == name);
        Self { logs: logs.clone(), group, cursor: name.to_owned(), lengths }
    }

    /// A row for [`Self::edit`]. An empty value deletes it.
    pub fn row(&self, queue: u32, key: Vec<u8>, value: Vec<u8>) -> QueueRow {
        QueueRow { cursor: self.cursor.clone(), queue, key: key.into(), value: value.into() }
    }

    /// Rows in key order from this key on. Only an empty page says that no more follow.
    pub async fn read(
        &self,
        queue: u32,
        from: Vec<u8>,
        max: u32,
    ) -> Result<Vec<QueueRow>, MetadataError> {
        let ask =
            ReadChanges { after: u64::MAX, max, queue: Some(self.row(queue, from, Vec::new())) };
        Ok(self.logs.ask(self.group, ask).await?.queued)
    }

    /// Writes rows in their order. After an error the first ones may have been written.
    pub async fn edit(&self, mut rows: &[QueueRow]) -> Result<(), MetadataError> {
        while !rows.is_empty() {
            let mut n_rows = 0;
            let mut bytes = 0;
            while n_rows < rows.len().min(EDIT_ROWS as usize) && bytes < EDIT_BYTES {
                bytes += rows[n_rows].key.len() + rows[n_rows].value.len();
                n_rows += 1;
            }
            let edit = EditQueues { rows: rows[..n_rows].to_vec() };
            self.logs.change(self.group, Kind::EditQueues(edit)).await?;
            rows = &rows[n_rows..];
        }
        Ok(())
    }

    /// Deletes the first rows of a queue.
    pub async fn drop_first(&self, queue: u32, mut n_rows: u64) -> Result<(), MetadataError> {
        let mut from = Vec::new();
        while n_rows > 0 {
            let max = u32::try_from(n_rows).map_or(EDIT_ROWS, |n| n.min(EDIT_ROWS));
            let mut rows = self.read(queue, from, max).await?;
            let Some(last) = rows.last() else {
                break;
            };
            from = last.key.to_vec();
            for row in &mut rows {
                row.value.clear();
            }
            self.edit(&rows).await?;
            n_rows -= rows.len() as u64;
        }
        Ok(())
    }

    /// Empties the queues that had rows when the heads were read.
    pub async fn clear(&self) -> Result<(), MetadataError> {
        for length in &self.lengths {
            self.drop_first(length.queue, u64::MAX).await?;
        }
        Ok(())
    }
}

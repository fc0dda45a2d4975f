//! Assigns fresh row ids to the new files of a table with row tracking.
//!
//! They follow the high-water mark of the previous version, so they are assigned again for each attempt of a commit.

use super::{AddFile, Change, CommitError};
use crate::delta_features::RowTracking;
use lakeport_table_read::{TableReader, TableSnapshot};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::time::Duration;

/// Time limit for finding the high-water mark, which may replay the log.
const REPLAY_DEADLINE: Duration = Duration::from_secs(600);

pub(super) struct FreshRowIds {
    /// The version that adds the files.
    version: u64,
    /// The id of each file's first row, by its path.
    bases: HashMap<String, i64>,
    high_water_mark: i64,
}

impl FreshRowIds {
    /// The ids for the version after `latest`; `None` if it needs none.
    pub(super) async fn assign(
        reader: &TableReader,
        latest: &TableSnapshot,
        changes: &[Change],
    ) -> Result<Option<Self>, CommitError> {
        if RowTracking::of(latest) == RowTracking::Off
            || changes.iter().all(|change| change.added.is_empty())
        {
            return Ok(None);
        }
        let log = latest.log()?.clone();
        let mark =
            reader.run_blocking(REPLAY_DEADLINE, move |_| log.row_id_high_water_mark()).await?;
        let ids = Self::after(mark.unwrap_or(-1), latest.version + 1, changes);
        ids.map(Some).ok_or(CommitError::Unsupported(
            "the table has the feature 'rowTracking', but its row id high-water mark is missing or invalid",
        ))
    }

    /// `None` if the ids would overflow, or would repeat those of a removed file.
    fn after(mark: i64, version: u64, changes: &[Change]) -> Option<Self> {
        let mut next = mark.checked_add(1).filter(|next| *next >= 0)?;
        let mut removed = changes.iter().flat_map(|change| &change.removed);
        if removed.any(|file| file.base_row_id > Some(next)) {
            return None;
        }
        let mut bases = HashMap::new();
        for file in changes.iter().flat_map(|change| &change.added) {
            bases.insert(file.path.clone(), next);
            let stats: Value = serde_json::from_str(&file.stats).ok()?;
            next = next.checked_add(stats["numRecords"].as_i64()?)?;
        }
        Some(Self { version, bases, high_water_mark: next - 1 })
    }

    /// Completes the `add` action of a file.
    pub(super) fn annotate(&self, file: &AddFile, add: &mut Value) {
        add["baseRowId"] = json!(self.bases.get(&file.path));
        add["defaultRowCommitVersion"] = self.version.into();
    }

    /// The `domainMetadata` action with the new high-water mark.
    pub(super) fn domain_metadata(&self) -> Value {
        let configuration = json!({ "rowIdHighWaterMark": self.high_water_mark }).to_string();
        json!({ "domain": "delta.rowTracking", "configuration": configuration, "removed": false })
    }
}

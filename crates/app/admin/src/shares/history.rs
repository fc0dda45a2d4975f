//! The version numbers of shared tables: warns when they have lost their meaning, and remembers them for discovery.

use crate::error::AdminError;
use lakeport_metadata::control::limits::TABLES_PER_SHARE_MAX;
use lakeport_metadata::control::{ControlView, SharedTable, VersionNumbering};
use lakeport_sharing_pipeline::Pipeline;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

/// Time for opening the tables of one share.
const READING_MAX: Duration = Duration::from_secs(3);

pub(super) async fn warnings(
    sharing: &Pipeline,
    view: &ControlView,
    share: Uuid,
) -> Result<Vec<String>, AdminError> {
    let mut tables = view.tables(share, None, TABLES_PER_SHARE_MAX as usize)?;
    // If the time is too short for all, these matter most.
    tables.sort_by_key(|table| table.start_version == 0);
    let deadline = Instant::now() + READING_MAX;
    let mut warnings = Vec::new();
    for table in &tables {
        if view.lost_bucket(table)?.is_none() {
            match timeout_at(deadline, sharing.history.numbering.history_warning(table)).await {
                Ok(warning) => warnings.extend(warning),
                Err(_) => break,
            }
        }
    }
    Ok(warnings)
}

/// What a source remembers of a Delta table that leaves it: recipients may hold its version numbers. Empty if they can't.
pub(super) fn to_remember(table: &SharedTable) -> String {
    let numbering = table.options.numbering.as_ref().filter(|_| table.history);
    let known = numbering.map(|n| serde_json::json!([table.name, n.table_id, n.version]));
    known.map_or_else(String::new, |known| known.to_string())
}

/// The numbering of the last table that left a source under this name.
pub(super) fn remembered(former: &[String], name: &str) -> Option<VersionNumbering> {
    former.iter().rev().find_map(|known| {
        let (own, table_id, version): (String, String, u64) = serde_json::from_str(known).ok()?;
        (own == name).then_some(VersionNumbering { table_id, version })
    })
}

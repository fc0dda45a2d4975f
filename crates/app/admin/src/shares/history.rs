//! Warns of start versions that their tables have not reached.

use crate::error::AdminError;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_metadata::control::ControlView;
use lakeport_metadata::control::limits::TABLES_PER_SHARE_MAX;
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
) -> Result<Vec<Warning>, AdminError> {
    let mut tables = view.tables(share, None, TABLES_PER_SHARE_MAX as usize)?;
    tables.retain(|table| table.start_version > 0);
    let deadline = Instant::now() + READING_MAX;
    let mut warnings = Vec::new();
    for table in &tables {
        if view.lost_bucket(table)?.is_none() {
            match timeout_at(deadline, sharing.history.numbering.history_warning(table)).await {
                Ok(found) => {
                    warnings.extend(found.map(|text| Warning::new(Advice::TableNotShared, text)))
                }
                Err(_) => break,
            }
        }
    }
    Ok(warnings)
}

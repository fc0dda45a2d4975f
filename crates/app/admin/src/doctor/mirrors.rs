//! The doctor's check of mirrors. A table whose mirror has stopped passes all of a recipient's checks.

use crate::error::AdminError;
use crate::mirrors::{Place, Snapshot};
use crate::shares::state::{MirrorFault, passage};
use lakeport_admin_api::{CheckResult, Finding};
use lakeport_diagnostics::{Advice, Warning};
use lakeport_metadata::control::limits::TABLES_PER_SHARE_MAX;
use lakeport_metadata::control::{ControlView, Share};

/// Returns a finding for each table whose mirror needs an operator. `wanted` selects tables as `SCHEMA/TABLE`.
pub(super) fn check(
    mirrors: Option<&Snapshot>,
    view: &ControlView,
    share: &Share,
    wanted: &[String],
) -> Result<Vec<Finding>, AdminError> {
    let mut findings = Vec::new();
    for table in view.tables(share.id, None, TABLES_PER_SHARE_MAX as usize)? {
        let recorded = view.table_state(share.id, &table.schema, &table.name)?.unwrap_or_default();
        if super::is_wanted(&table, wanted)
            && let Some(fault) = MirrorFault::of(mirrors, view, &table, &recorded)?
            && let Some(place) = Place::of(view, &table.source)?
        {
            let message = format!("recipients get an earlier state, because {}", fault.message());
            findings.push(Finding {
                check: "table".to_owned(),
                subject: format!("{}.{}.{}", share.name, table.schema, table.name),
                result: CheckResult::Warning,
                message: Warning::new(Advice::TableNotShared, message).to_string(),
                remedy: Some(passage(&fault.remedies(&place))),
                diagnostics: Vec::new(),
            });
        }
    }
    Ok(findings)
}

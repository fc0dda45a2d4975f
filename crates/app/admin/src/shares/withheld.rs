//! Tells the owner which tables recipients don't get for want of a restriction, an exemption or `--reattach`.

use crate::error::AdminError;
use lakeport_admin_api::{ShareView, SkippedTableView};
use lakeport_diagnostics::{Advice, Code, Diagnostic, Warning};
use lakeport_metadata::control::{ControlView, SharedTable, fold_name};
use lakeport_sharing_history::Identities;
use lakeport_sharing_policy::access::exemption::awaits_exemption;
use lakeport_table_read::Error as TableError;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

/// Time for finding the replaced tables of one share.
const READING_MAX: Duration = Duration::from_secs(3);

pub(crate) const CAUSE: &str =
    "it has no filter, mask or column list, and the share has or had restricted tables";

/// Says why an unrestricted table is withheld, and which command shares it.
pub(super) fn reason(schema: &str, table: &str) -> String {
    format!("{CAUSE}. {}", Code::TableWithheld { schema, table }.advice())
}

/// Says why a Delta table is not served, and which commands share the one at its path.
pub(super) fn replaced_message(schema: &str, table: &str) -> String {
    let advice = Code::TableReplaced { schema, table }.advice();
    format!("another Delta table is at its path, and is not shared. {advice}")
}

/// Returns the tables that were added to a share by name, and wait for a restriction or an exemption.
pub(crate) fn awaiting(view: &ControlView, share: Uuid) -> Result<Vec<SharedTable>, AdminError> {
    let mut tables = Vec::new();
    for row in view.withheld_tables(share)?.into_iter().filter(awaits_exemption) {
        // A source that was exempted since may have discovered a table of that name.
        if view.table(share, &row.table.schema, &row.table.name)?.is_none() {
            tables.push(row.table);
        }
    }
    tables.sort_by_cached_key(|table| fold_name(&table.name));
    Ok(tables)
}

/// Lists the tables that are [`awaiting`] beside those that discovery has skipped, and adds the diagnostics of both.
pub(super) fn list(
    view: &ControlView,
    share: Uuid,
    response: &mut ShareView,
) -> Result<(), AdminError> {
    let awaiting = awaiting(view, share)?;
    for schema in &mut response.schemas {
        let folded = fold_name(&schema.name);
        let own = awaiting.iter().filter(|table| fold_name(&table.schema) == folded);
        let mut skipped: Vec<SkippedTableView> = own
            .map(|table| SkippedTableView {
                name: table.name.clone(),
                reason: reason(&schema.name, &table.name),
            })
            .collect();
        schema.skipped.retain(|found| skipped.iter().all(|added| added.name != found.name));
        skipped.append(&mut schema.skipped);
        for table in &skipped {
            let diagnostic = Diagnostic::inline(Code::TableWithheld {
                schema: &schema.name,
                table: &table.name,
            });
            if table.reason.contains(&diagnostic.advice) {
                response.diagnostics.push(diagnostic);
            }
        }
        schema.skipped = skipped;
    }
    Ok(())
}

/// Marks the Delta tables at whose paths other tables were written as closed.
pub(super) async fn mark_replaced(
    identities: &Identities,
    view: &ControlView,
    share: Uuid,
    response: &mut ShareView,
) -> Result<(), AdminError> {
    let deadline = Instant::now() + READING_MAX;
    for schema in &mut response.schemas {
        for shown in schema.tables.iter_mut().filter(|table| table.closed.is_none()) {
            let table = view.table(share, &schema.name, &shown.name)?;
            let Some(table) = table.filter(|table| !table.follows_name()) else {
                continue;
            };
            match timeout_at(deadline, identities.check_latest(&table)).await {
                Ok(Err(TableError::Replaced)) => {
                    let message = replaced_message(&table.schema, &table.name);
                    if table.is_held_back() {
                        // Recipients may still read the version that was published.
                        let warning = Warning::new(Advice::TableNotShared, message);
                        response
                            .warnings
                            .push(warning.about(format!("{}.{}", table.schema, table.name)));
                    } else {
                        shown.closed = Some(message);
                    }
                    let code = Code::TableReplaced { schema: &table.schema, table: &table.name };
                    response.diagnostics.push(Diagnostic::inline(code));
                }
                Ok(_) => {}
                Err(_) => return Ok(()),
            }
        }
    }
    Ok(())
}

//! The unrestricted tables of a share with restrictions, in its configuration.

use super::diff::Diff;
use super::shares::table_config;
use crate::error::AdminError;
use crate::shares::edit::Edit;
use crate::shares::terms::Terms;
use crate::shares::view::table_view;
use crate::shares::withheld;
use lakeport_admin_api::ShareConfig;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_metadata::control::{ControlView, SharedTable, fold_name};
use lakeport_sharing_policy::access::exemption::{has_restrictions, needs_exemption};
use lakeport_sharing_policy::access::lineage::is_same_table;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Marks the tables that count as exempt, so that another store shares them too, and lists the withheld ones.
pub(super) fn export(
    view: &ControlView,
    share: Uuid,
    config: &mut ShareConfig,
) -> Result<(), AdminError> {
    let has_restrictions = has_restrictions(view, share)?;
    let awaiting = withheld::awaiting(view, share)?;
    for schema in &mut config.schemas {
        for table in schema.tables.iter_mut().filter(|_| has_restrictions) {
            let stored = view.table(share, &schema.name, &table.name)?;
            if stored.is_some_and(|stored| needs_exemption(&stored.options)) {
                table.options.exempt = Some(true);
            }
        }
        for table in
            awaiting.iter().filter(|table| fold_name(&table.schema) == fold_name(&schema.name))
        {
            schema.tables.push(table_config(&table_view(view, table)?));
        }
    }
    Ok(())
}

/// Forgets the withheld tables that are no longer listed, and reports those that stay or become withheld. Call it after
/// the other steps.
pub(super) fn plan(
    edit: &mut Edit<'_>,
    diff: &mut Diff,
    wanted: &ShareConfig,
) -> Result<(), AdminError> {
    let qualified =
        |table: &SharedTable| format!("{}.{}.{}", wanted.name, table.schema, table.name);
    for table in edit.awaiting()? {
        edit.forget(&table);
        diff.remove("table", &qualified(&table));
    }
    let before = withheld::awaiting(edit.view, edit.id)?;
    let before: BTreeMap<String, &SharedTable> =
        before.iter().map(|table| (fold_name(&qualified(table)), table)).collect();
    let mut unchanged = BTreeSet::new();
    for table in edit.withhold_unrestricted()? {
        let name = qualified(&table);
        diff.warnings.push(Warning::new(
            Advice::TableNotShared,
            format!(
                "{name} is withheld: {}. Give it one, or `exempt: true` to share all of it",
                withheld::CAUSE
            ),
        ));
        let is_same = |old: &&SharedTable| {
            is_same_table(&old.source, &table.source)
                && Terms::of_table(old).view() == Terms::of_table(&table).view()
        };
        if before.get(&fold_name(&name)).is_some_and(is_same) {
            unchanged.insert(name);
        }
    }
    diff.changes.retain(|change| change.object != "table" || !unchanged.contains(&change.name));
    Ok(())
}

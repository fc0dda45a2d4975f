use super::change::{Applied, Area, Change, Stop, done, refuse};
use super::nodes::feature_level;
use super::once::once;
use super::warehouses::{get_warehouse, put_counted};
use super::{check, properties};
use crate::control::keys as key;
use crate::control::level::TABLE_GRANTS;
use crate::control::limits::{NAMESPACE_BYTES_MAX, NAMESPACE_LEVELS_MAX, NAMESPACES_MAX};
use crate::control::names::check_catalog_name;
use lakeport_proto::control::outcome::Kind as OutcomeKind;
use lakeport_proto::control::{
    CreateNamespace, NamespaceRow, Reason, RemoveNamespace, UpdateNamespace,
};
use uuid::Uuid;

pub(super) fn create_namespace(change: &mut Change<'_>, command: CreateNamespace) -> Applied {
    let (warehouse_id, mut warehouse) = get_warehouse(change, &command.warehouse_id)?;
    once(change, warehouse_id, command.once.as_ref(), |change| {
        let levels = command.levels;
        let parent = check_levels(&levels)?;
        let properties = properties::edited(&[], command.properties, &[])?;
        let row_key = key::namespace(warehouse_id, &levels);
        if change.exists(&row_key)? {
            let detail = format!("namespace {} already exists", display_name(&levels));
            return Err(refuse(Reason::NamespaceExists, detail));
        }
        if !parent.is_empty() {
            let mut row = get_namespace(change, warehouse_id, parent)?;
            row.n_namespaces += 1;
            change.put(&key::namespace(warehouse_id, parent), &row);
        }
        change.grow(|c| &mut c.n_namespaces, NAMESPACES_MAX, "namespaces")?;
        warehouse.n_namespaces += 1;
        put_counted(change, warehouse_id, &warehouse);
        let created_revision = if feature_level(change)? >= TABLE_GRANTS {
            command.created_revision.unwrap_or(change.revise(Area::Catalog))
        } else {
            0
        };
        let row = NamespaceRow {
            levels,
            created_revision,
            properties,
            created_ms: change.now_ms(),
            ..NamespaceRow::default()
        };
        Ok(put_changed(change, warehouse_id, row))
    })
}

pub(super) fn update_namespace(change: &mut Change<'_>, command: UpdateNamespace) -> Applied {
    let (warehouse_id, _) = get_warehouse(change, &command.warehouse_id)?;
    once(change, warehouse_id, command.once.as_ref(), |change| {
        let mut row = get_namespace(change, warehouse_id, &command.levels)?;
        let properties = properties::edited(&row.properties, command.set, &command.unset)?;
        if properties == row.properties {
            return Ok(OutcomeKind::Namespace(row));
        }
        row.properties = properties;
        Ok(put_changed(change, warehouse_id, row))
    })
}

pub(super) fn remove_namespace(change: &mut Change<'_>, command: &RemoveNamespace) -> Applied {
    let (warehouse_id, mut warehouse) = get_warehouse(change, &command.warehouse_id)?;
    once(change, warehouse_id, command.once.as_ref(), |change| {
        let levels = &command.levels;
        let row = get_namespace(change, warehouse_id, levels)?;
        if row.n_namespaces + row.n_entries > 0 {
            let detail = format!(
                "namespace {} has {} namespaces and {} tables and views",
                display_name(levels),
                row.n_namespaces,
                row.n_entries
            );
            return Err(refuse(Reason::NotEmpty, detail));
        }
        let revision = change.revise(Area::Catalog);
        if let Some((_, parent)) = levels.split_last().filter(|(_, p)| !p.is_empty()) {
            let mut row = get_namespace(change, warehouse_id, parent)?;
            row.n_namespaces -= 1;
            change.put(&key::namespace(warehouse_id, parent), &row);
        }
        change.shrink(|c| &mut c.n_namespaces);
        warehouse.n_namespaces -= 1;
        put_counted(change, warehouse_id, &warehouse);
        change.delete(&key::namespace(warehouse_id, levels));
        Ok(done(revision))
    })
}

pub(super) fn get_namespace(
    change: &Change<'_>,
    warehouse: Uuid,
    levels: &[String],
) -> Result<NamespaceRow, Stop> {
    let row_key = key::namespace(warehouse, levels);
    let missing = Reason::NoSuchNamespace;
    change.get("namespace", &row_key, missing, display_name(levels))
}

/// The levels for people. A refused command may hold a megabyte of them.
pub(super) fn display_name(levels: &[String]) -> String {
    let joined = levels.iter().take(NAMESPACE_LEVELS_MAX).cloned();
    let joined = joined.collect::<Vec<_>>().join(".");
    joined.chars().take(NAMESPACE_BYTES_MAX).collect()
}

/// Checks a new namespace and returns the levels of the one that it is in.
fn check_levels(levels: &[String]) -> Result<&[String], Stop> {
    if levels.len() > NAMESPACE_LEVELS_MAX {
        let detail = format!("a namespace is limited to {NAMESPACE_LEVELS_MAX} levels");
        return Err(refuse(Reason::LimitReached, detail));
    }
    for level in levels {
        check::named("namespace", level, check_catalog_name(level))?;
    }
    let bytes = levels.iter().map(|level| level.len() + 1).sum();
    check::at_most("the namespace", bytes, NAMESPACE_BYTES_MAX)?;
    match levels.split_last() {
        Some((_, parent)) => Ok(parent),
        None => Err(check::invalid("a namespace needs at least one level")),
    }
}

fn put_changed(change: &mut Change<'_>, warehouse: Uuid, mut row: NamespaceRow) -> OutcomeKind {
    row.updated_ms = change.now_ms();
    row.revision = change.revise(Area::Catalog);
    change.put(&key::namespace(warehouse, &row.levels), &row);
    OutcomeKind::Namespace(row)
}

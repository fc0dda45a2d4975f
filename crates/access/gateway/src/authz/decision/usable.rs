//! The tables and views that a principal may use, for listings.
//!
//! A listing has exactly those. Whoever may use one may also list and read the warehouse and the namespaces around it,
//! unless a policy denies that (`Check::Discover`). The cost follows the result: tables that policies and grants name are
//! looked up, and only a namespace that a wildcard reaches is scanned.

use super::identity::decide;
use super::table_rights::Holder;
use crate::authn::principal::Principal;
use crate::authz::resource::{Context, Resource};
use lakeport_iam::{Action, Decision, Reach, reach};
use lakeport_metadata::control::{ControlView, ReadError, TABLE_KINDS};
use lakeport_proto::control::{EntryKind, EntryRow, NamespaceRow, WarehouseRow};
use uuid::Uuid;

/// Rows that a scan reads at once.
const BATCH: usize = 1_000;

/// Uses of a table that don't need its data.
const MANAGING: [Action; 3] =
    [Action::UpdateTable, Action::DeleteTable, Action::PutTableMaintenanceConfiguration];

/// What one principal may use in one warehouse, in one view of the control state.
#[derive(Clone)]
pub struct Usable {
    view: ControlView,
    principal: Principal,
    context: Context,
    warehouse: String,
    id: Uuid,
    /// The usable entries whose ARNs a policy or a grant writes out, ordered by name.
    named: Vec<EntryRow>,
    /// Whether there may be others.
    has_wildcard: bool,
}

impl Usable {
    /// `context` is that of the request.
    pub fn new(
        view: &ControlView,
        principal: &Principal,
        context: &Context,
        warehouse: &WarehouseRow,
    ) -> Result<Self, ReadError> {
        let id = Uuid::from_slice(&warehouse.warehouse_id).map_err(|_| ReadError::Corrupt {
            what: "warehouse",
            key: warehouse.warehouse_id.to_vec(),
        })?;
        let mut usable = Self {
            view: view.clone(),
            principal: principal.clone(),
            context: Context { table_name: None, view_name: None, ..context.clone() },
            warehouse: warehouse.name.clone(),
            id,
            named: Vec::new(),
            has_wildcard: false,
        };
        let mut named = Vec::new();
        for kind in [EntryKind::EntryTable, EntryKind::EntryView] {
            let reach = usable.reach(kind, None);
            usable.has_wildcard |= reach.has_wildcard;
            let uuids = reach.named.iter().filter_map(|arn| arn.rsplit('/').next()?.parse().ok());
            for uuid in uuids {
                named.extend(view.entry_by_uuid(id, uuid)?.filter(|row| usable.includes(row)));
            }
        }
        named.sort_by(|a, b| (&a.name, &a.uuid).cmp(&(&b.name, &b.uuid)));
        named.dedup_by(|a, b| a.uuid == b.uuid);
        usable.named = named;
        Ok(usable)
    }

    /// Lists the warehouses that the principal may find, in name order, from behind the name `after`.
    pub fn warehouses(
        view: &ControlView,
        principal: &Principal,
        context: &Context,
        after: Option<&str>,
        n_max: usize,
    ) -> Result<Vec<WarehouseRow>, ReadError> {
        let may_list =
            is_allowed(principal, Action::ListWarehouses, &Resource::Warehouses, context);
        let is_shown = |row: &WarehouseRow| {
            let resource = Resource::Warehouse(row.name.clone());
            Ok(!is_denied(principal, Action::GetWarehouse, &resource, context)
                && (may_list || Self::new(view, principal, context, row)?.has_any_in(&[])?))
        };
        filtered(after, n_max, |after, n| view.warehouses(after, n), |row| &row.name, is_shown)
    }

    /// Whether the principal may load a table or view. A table whose data is denied counts only for those who manage it.
    pub fn includes(&self, row: &EntryRow) -> bool {
        let (resource, context) = Resource::of_entry(&self.warehouse, row, &self.context);
        if row.kind() == EntryKind::EntryView {
            return is_allowed(&self.principal, Action::GetView, &resource, &context);
        }
        self.may_use(&resource, &context)
    }

    /// Lists the usable entries of these kinds directly in a namespace, in name order, from behind the name `after`.
    pub fn entries(
        &self,
        levels: &[String],
        kinds: &[EntryKind],
        after: Option<&str>,
        n_max: usize,
    ) -> Result<Vec<EntryRow>, ReadError> {
        let reaches = |kind: &EntryKind| self.reach(*kind, Some(levels)).has_wildcard;
        if !self.has_wildcard || !kinds.iter().any(reaches) {
            let is_wanted = |row: &&EntryRow| {
                row.levels == levels && kinds.contains(&row.kind()) && Some(&*row.name) > after
            };
            return Ok(self.named.iter().filter(is_wanted).take(n_max).cloned().collect());
        }
        let has_all_tables = self.has_all_tables(levels);
        filtered(
            after,
            n_max,
            |after, n| self.view.entries_of_kinds(self.id, levels, kinds, after, n),
            |row| &row.name,
            |row| Ok(has_all_tables && row.kind() != EntryKind::EntryView || self.includes(row)),
        )
    }

    /// Lists the namespaces directly in `parent` that the principal may find, from behind the last level `after`.
    pub fn namespaces(
        &self,
        parent: &[String],
        after: Option<&str>,
        n_max: usize,
    ) -> Result<Vec<NamespaceRow>, ReadError> {
        let warehouse = Resource::Warehouse(self.warehouse.clone());
        let context = self.context_in(parent);
        let may_list = is_allowed(&self.principal, Action::ListNamespaces, &warehouse, &context);
        let is_shown = |row: &NamespaceRow| {
            let context = self.context_in(&row.levels);
            Ok(!is_denied(&self.principal, Action::GetNamespace, &warehouse, &context)
                && (may_list || self.has_any_in(&row.levels)?))
        };
        let read = |after: Option<&str>, n| self.view.namespaces(self.id, parent, after, n);
        filtered(after, n_max, read, last_level, is_shown)
    }

    /// Whether a namespace or one below it has something usable, or would if it had a table. No levels mean the warehouse.
    pub(super) fn has_any_in(&self, levels: &[String]) -> Result<bool, ReadError> {
        if self.named.iter().any(|row| row.levels.starts_with(levels)) {
            return Ok(true);
        }
        if !self.has_wildcard {
            return Ok(false);
        }
        if !levels.is_empty()
            && (self.has_all_tables(levels)
                || !self.entries(levels, &TABLE_KINDS, None, 1)?.is_empty()
                || !self.entries(levels, &[EntryKind::EntryView], None, 1)?.is_empty())
        {
            return Ok(true);
        }
        let read = |after: Option<&str>, n| self.view.namespaces(self.id, levels, after, n);
        let found = filtered(None, 1, read, last_level, |row| self.has_any_in(&row.levels))?;
        Ok(!found.is_empty())
    }

    fn has_all_tables(&self, levels: &[String]) -> bool {
        self.may_use(&Resource::Tables(self.warehouse.clone()), &self.context_in(levels))
    }

    fn may_use(&self, table: &Resource, context: &Context) -> bool {
        let may = |action| is_allowed(&self.principal, action, table, context);
        may(Action::GetTable)
            && (!is_denied(&self.principal, Action::GetTableData, table, context)
                || MANAGING.into_iter().any(may))
    }

    /// Finds the entries of a kind that may be usable in one namespace, or in any.
    fn reach(&self, kind: EntryKind, levels: Option<&[String]>) -> Reach {
        // The root needs no policy.
        if self.principal.acts_for_root() {
            return Reach { named: Vec::new(), has_wildcard: true };
        }
        let (action, part, name_key) = match kind {
            EntryKind::EntryView => (Action::GetView, "view", "s3tables:viewName"),
            _ => (Action::GetTable, "table", "s3tables:tableName"),
        };
        let mut context = self.context_in(levels.unwrap_or_default()).of(&self.principal);
        context.set_unknown(name_key);
        if levels.is_none() {
            context.set_unknown("s3tables:namespace");
        }
        let prefix = format!("{}/{part}/", Resource::Warehouse(self.warehouse.clone()).arn());
        reach(self.principal.policies(), action.as_str(), &prefix, &context)
    }

    fn context_in(&self, levels: &[String]) -> Context {
        Context { namespace: Some(levels.to_vec()), ..self.context.clone() }
    }
}

/// Whether a request for a warehouse or namespace is on the way to something usable.
pub(super) fn leads_to_usable(
    view: &ControlView,
    principal: &Principal,
    resource: &Resource,
    context: &Context,
) -> Result<bool, ReadError> {
    let name = match resource {
        Resource::Warehouse(name) => name,
        Resource::Warehouses => {
            return Ok(!Usable::warehouses(view, principal, context, None, 1)?.is_empty());
        }
        _ => return Ok(false),
    };
    let Some(warehouse) = view.warehouse(name)? else {
        return Ok(false);
    };
    let usable = Usable::new(view, principal, context, &warehouse)?;
    usable.has_any_in(context.namespace.as_deref().unwrap_or_default())
}

/// Decides on a resource of the catalog, to which no bucket's policy applies.
fn is_allowed(principal: &Principal, action: Action, on: &Resource, context: &Context) -> bool {
    matches!(decide(principal, action, on, context, Holder::Nobody), Ok(Ok(())))
}

fn is_denied(principal: &Principal, action: Action, on: &Resource, context: &Context) -> bool {
    let decision = on.evaluate(principal.policies(), action, &context.of(principal));
    matches!(decision, Decision::ExplicitDeny { .. })
}

fn last_level(row: &NamespaceRow) -> &str {
    row.levels.last().map_or("", String::as_str)
}

/// Reads rows in name order until `n_max` of them are kept.
fn filtered<T>(
    after: Option<&str>,
    n_max: usize,
    read: impl Fn(Option<&str>, usize) -> Result<Vec<T>, ReadError>,
    name: fn(&T) -> &str,
    keep: impl Fn(&T) -> Result<bool, ReadError>,
) -> Result<Vec<T>, ReadError> {
    let mut kept = Vec::new();
    let mut after = after.map(str::to_owned);
    let mut n_wanted = n_max.min(BATCH);
    while kept.len() < n_max {
        let rows = read(after.as_deref(), n_wanted)?;
        let is_last = rows.len() < n_wanted;
        after = rows.last().map(|row| name(row).to_owned());
        for row in rows {
            if kept.len() < n_max && keep(&row)? {
                kept.push(row);
            }
        }
        if is_last {
            break;
        }
        n_wanted = (n_wanted * 2).min(BATCH);
    }
    Ok(kept)
}

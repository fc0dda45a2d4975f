//! Turns the grants of a user or group into a policy.
//!
//! The policy joins the attached ones, so a Deny, a key's policy and a session's policy limit a grant as they limit any Allow.

use crate::authn::principal::Principal;
use crate::authz::authorize::Denied;
use crate::authz::resource::{Breadth, Context, Resource, namespace_text};
use crate::authz::vending::literal;
use crate::gateway::Gateway;
use lakeport_iam::{Action, Policy};
use lakeport_metadata::control::{ControlView, Grantee, ReadError, TableGrant, TableLocations};
use lakeport_proto::control::EntryRow;
use quick_cache::sync::Cache;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

const READ: &[Action] = &[
    Action::GetTable,
    Action::GetTableData,
    Action::GetTableMetadataLocation,
    Action::TableMetrics,
];
const WRITE: &[Action] =
    &[Action::UpdateTable, Action::PutTableData, Action::UpdateTableMetadataLocation];
const READ_NAMESPACE: &[Action] = &[Action::GetView];
const WRITE_NAMESPACE: &[Action] = &[
    Action::CreateNamespace,
    Action::CreateTable,
    Action::RenameTable,
    Action::DeleteTable,
    Action::CreateView,
    Action::UpdateView,
    Action::RenameView,
    Action::DeleteView,
];

const CACHED_GRANTEES: usize = 1_024;

/// The targets of the grants of one level in one warehouse.
#[derive(Default)]
struct Targets {
    tables: Vec<String>,
    namespaces: Vec<String>,
}

/// Builds the policy of the grants that are in effect in `view`.
pub(super) fn policy_of(view: &ControlView, grants: &[TableGrant]) -> Result<Policy, ReadError> {
    let mut by_level: BTreeMap<(&str, bool), Targets> = BTreeMap::new();
    for grant in grants {
        if view.granted(grant)?.is_none() {
            continue;
        }
        let targets = by_level.entry((&grant.warehouse, grant.write)).or_default();
        if let Ok(uuid) = Uuid::from_slice(&grant.table_uuid) {
            targets.tables.push(Resource::Table { warehouse: grant.warehouse.clone(), uuid }.arn());
        } else {
            let name = literal(&namespace_text(&grant.namespace));
            targets.namespaces.extend([format!("{name}.*"), name]);
        }
    }
    let mut statements = Vec::new();
    for ((warehouse, write), Targets { tables, namespaces }) in by_level {
        if !tables.is_empty() {
            let actions = names(granted(READ, WRITE, write));
            statements.push(json!({"Effect": "Allow", "Action": actions, "Resource": tables}));
        }
        if !namespaces.is_empty() {
            let arn = Resource::Warehouse(warehouse.to_owned()).arn();
            statements.push(json!({
                "Effect": "Allow",
                "Action": names(on_namespace(write)),
                "Resource": [format!("{arn}/*"), arn],
                "Condition": {"StringLike": {"s3tables:namespace": namespaces}},
            }));
        }
    }
    Policy::parse_generated(&json!({"Statement": statements}).to_string())
        .map_err(|error| ReadError::Corrupt { what: "grant", key: error.to_string().into() })
}

fn names(actions: impl Iterator<Item = Action>) -> Value {
    actions.map(Action::as_str).collect()
}

fn on_namespace(write: bool) -> impl Iterator<Item = Action> {
    granted(READ, WRITE, write).chain(granted(READ_NAMESPACE, WRITE_NAMESPACE, write))
}

/// The actions that a grant allows, out of those for reading and those for writing.
fn granted<'a>(
    reading: &'a [Action],
    writing: &'a [Action],
    write: bool,
) -> impl Iterator<Item = Action> + 'a {
    reading.iter().chain(if write { writing } else { &[] }).copied()
}

impl Gateway {
    /// Checks that a principal has all that a grant on a table would give, and is denied none of its files.
    pub async fn authorize_table_grant(
        &self,
        principal: &Principal,
        context: &Context,
        warehouse: &str,
        table: &EntryRow,
        write: bool,
    ) -> Result<(), Denied> {
        let (resource, named) = Resource::of_entry(warehouse, table, context);
        for action in granted(READ, WRITE, write) {
            self.authorize(principal, action, &resource, &named).await?;
        }
        self.authorize_granted_files(principal, context, table, write).await
    }

    /// Checks that a principal is denied none of the files that a grant on a table or its namespace would give.
    pub async fn authorize_granted_files(
        &self,
        principal: &Principal,
        context: &Context,
        table: &EntryRow,
        write: bool,
    ) -> Result<(), Denied> {
        for files in Resource::of_files(&TableLocations::of(table)) {
            for action in granted(&[Action::GetObject], &[Action::PutObject], write) {
                self.refuse_if_denied(principal, action, &files, context).await?;
            }
        }
        Ok(())
    }

    /// Checks that a principal has all that a grant on a namespace would give in the catalog.
    pub async fn authorize_namespace_grant(
        &self,
        principal: &Principal,
        context: &Context,
        warehouse: &str,
        levels: &[String],
        write: bool,
    ) -> Result<(), Denied> {
        for action in on_namespace(write) {
            self.authorize_throughout(principal, action, context, warehouse, levels).await?;
        }
        Ok(())
    }

    /// Authorises an action on all that a namespace and those below it have or may get, whatever their names.
    pub async fn authorize_throughout(
        &self,
        principal: &Principal,
        action: Action,
        context: &Context,
        warehouse: &str,
        levels: &[String],
    ) -> Result<(), Denied> {
        let warehouse = warehouse.to_owned();
        let resource = match action {
            Action::CreateNamespace | Action::CreateTable | Action::CreateView => {
                Resource::Warehouse(warehouse)
            }
            Action::GetView | Action::UpdateView | Action::RenameView | Action::DeleteView => {
                Resource::Views(warehouse)
            }
            _ => Resource::Tables(warehouse),
        };
        for breadth in [Breadth::EveryName, Breadth::EveryNamespaceBelow] {
            let context = Context { namespace: Some(levels.to_vec()), breadth, ..context.clone() };
            self.authorize(principal, action, &resource, &context).await?;
        }
        Ok(())
    }
}

/// The revisions that the policies of a user depend on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Revisions {
    iam: u64,
    names: u64,
}

impl Revisions {
    pub(crate) fn of(view: &ControlView) -> Self {
        Self { iam: view.iam_revision(), names: view.names_revision() }
    }
}

/// The policies of grants, which the members of a group share.
pub(crate) struct GrantPolicies(Cache<Grantee, (Revisions, Arc<Policy>)>);

impl Default for GrantPolicies {
    fn default() -> Self {
        Self(Cache::new(CACHED_GRANTEES))
    }
}

impl GrantPolicies {
    /// `view` must not be that of a plan.
    pub(crate) fn get(
        &self,
        view: &ControlView,
        grantee: Grantee,
        grants: &[TableGrant],
    ) -> Result<Arc<Policy>, ReadError> {
        let revisions = Revisions::of(view);
        if let Some((_, policy)) = self.0.get(&grantee).filter(|(at, _)| *at == revisions) {
            return Ok(policy);
        }
        let policy = Arc::new(policy_of(view, grants)?);
        self.0.insert(grantee, (revisions, Arc::clone(&policy)));
        Ok(policy)
    }
}

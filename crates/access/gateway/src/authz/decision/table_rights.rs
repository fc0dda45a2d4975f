//! What rights to a table mean for the files in its location.
//!
//! Clients of the catalog read and write data files as objects, so who may read a table's data may get
//! them, without a policy that names keys. And who is denied a table's data is denied its files, be
//! every object of the bucket allowed to them: else the deny would end at the next API.
//!
//! Files of a table are not deleted by who may delete whatever there is: the table would be damaged, and
//! nobody would know until it is read. It takes the right to drop the table, or a statement that names its
//! place. Over S3 this holds for the root too: `aws s3 rm --recursive` in the wrong folder is typed by those
//! who may do everything.
//!
//! A Delta table keeps its commits in its location, and its writers clean up there themselves. So its readers may list the
//! location, its writers may delete in it, and registering it takes no permission away.

use crate::authn::principal::Principal;
use crate::authz::resource::{Context, Resource};
use crate::files::neighbours::is_neighbour;
use lakeport_iam::{
    Action, Decision, Effect, EvalContext, Policy, allows_by_name, concern, evaluate,
};
use lakeport_metadata::control::{ControlView, ReadError, TableLocations};
use lakeport_proto::control::{EntryKind, EntryRow};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

/// The right to a table that gives this one to the files in its location.
fn given_by(action: Action) -> Option<Action> {
    match action {
        Action::GetObject | Action::ListMultipartUploadParts => Some(Action::GetTableData),
        Action::PutObject | Action::AbortMultipartUpload | Action::ListBucket => {
            Some(Action::PutTableData)
        }
        // Some engines delete the files themselves when they drop a table.
        Action::DeleteObject => Some(Action::DeleteTable),
        _ => None,
    }
}

/// As [`given_by`], for a Delta table.
fn given_by_delta(action: Action) -> Option<Action> {
    match action {
        Action::ListBucket => Some(Action::GetTableData),
        Action::DeleteObject => Some(Action::PutTableData),
        _ => given_by(action),
    }
}

/// The right to a table that takes this one to the files in its location along when it is denied.
pub(crate) fn taken_with(action: Action) -> Option<Action> {
    match action {
        Action::GetObject | Action::GetObjectVersion => Some(Action::GetTableData),
        Action::PutObject | Action::DeleteObject | Action::DeleteObjectVersion => {
            Some(Action::PutTableData)
        }
        _ => None,
    }
}

/// A table that is being made, or was dropped: some clients write its files before they make it, and some
/// delete them after they have dropped it. Rights to it are those to a table without an id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StagedTable {
    /// Levels of its namespace, where they are known.
    pub(crate) namespace: Option<Vec<String>>,
    /// Its name, where it is known.
    pub(crate) name: Option<String>,
    /// Its ARN, if it existed when the credentials were made: they follow it to all its locations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) arn: Option<String>,
}

/// A table in whose location the object of a request lies.
#[derive(Clone, Debug)]
pub(crate) struct HoldingTable {
    resource: Resource,
    called: StagedTable,
    /// The prefix of the ARNs of its files, if it exists and they are protected.
    files: Option<String>,
    is_delta: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum Location {
    Table(HoldingTable),
    /// Somewhere in this warehouse, and in no table or view.
    Free {
        warehouse: String,
    },
    Elsewhere,
}

/// What is known of the table around an object.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Holder<'a> {
    /// Nobody has looked.
    NotConsulted,
    /// There is none, or it is none of the question.
    Nobody,
    Table(&'a HoldingTable),
}

/// The answer hangs on the table that holds the object.
#[derive(Debug)]
pub(crate) struct AskForTable;

/// What policies come to.
#[derive(Debug)]
pub(crate) enum Ruling {
    /// What their statements say.
    By(Decision),
    /// They let a file be deleted, and don't speak of the table that it belongs to.
    OfTable,
}

/// Evaluates the policies of `who` for an action on a resource, including rights to tables.
pub(super) fn evaluate_policies(
    policies: &[Arc<Policy>],
    who: &Principal,
    action: Action,
    resource: &Resource,
    context: &Context,
    holder: Holder<'_>,
) -> Result<Ruling, AskForTable> {
    let policies = || policies.iter().map(AsRef::as_ref);
    let eval = context.of(who);
    let plain = resource.evaluate(policies(), action, &eval);
    let (on_iceberg, on_delta, effect) = match &plain {
        Decision::ExplicitDeny { .. } => return Ok(Ruling::By(plain)),
        Decision::ImplicitDeny => (given_by(action), given_by_delta(action), Effect::Allow),
        Decision::Allow { .. } => (taken_with(action), taken_with(action), Effect::Deny),
    };
    let is_concerned = |on_table: Action| concern(policies(), effect, on_table.as_str());
    let is_loss = deletes(action) && plain.is_allowed();
    let is_about_tables = on_iceberg.is_some_and(is_concerned)
        || on_delta != on_iceberg && on_delta.is_some_and(is_concerned);
    if !is_about_tables && !is_loss {
        return Ok(Ruling::By(plain));
    }
    let table = match holder {
        Holder::NotConsulted if path_in_bucket(resource, context).is_some() => {
            return Err(AskForTable);
        }
        Holder::NotConsulted | Holder::Nobody => return Ok(Ruling::By(plain)),
        Holder::Table(table) => table,
    };
    let arn = table.resource.arn();
    let of_table = table.context(who, context);
    let to_table = |right: Action| evaluate(policies(), right.as_str(), &arn, &of_table);
    let on_table = if table.is_delta { on_delta } else { on_iceberg };
    if let Some(table_decision) = on_table.map(to_table) {
        let decides = matches!(
            (&plain, &table_decision),
            (Decision::ImplicitDeny, Decision::Allow { .. })
                | (Decision::Allow { .. }, Decision::ExplicitDeny { .. })
        );
        if decides {
            return Ok(Ruling::By(table_decision));
        }
    }
    // Engines delete files when they drop the table, and when they expire its snapshots.
    let is_meant = |folder: &String| {
        to_table(Action::DeleteTable).is_allowed()
            || allows_by_name(policies(), action.as_str(), folder, &resource.arn(), &eval)
    };
    Ok(match &table.files {
        Some(folder) if is_loss && table.owns(resource) && !is_meant(folder) => Ruling::OfTable,
        _ => Ruling::By(plain),
    })
}

/// Whether the root, whom no policy speaks of, has to spare what an action would delete.
pub(super) fn spares(
    action: Action,
    resource: &Resource,
    context: &Context,
    holder: Holder<'_>,
) -> Result<bool, AskForTable> {
    match holder {
        _ if !(context.over_s3 && deletes(action)) => Ok(false),
        Holder::NotConsulted if path_in_bucket(resource, context).is_some() => Err(AskForTable),
        Holder::NotConsulted | Holder::Nobody => Ok(false),
        Holder::Table(table) => Ok(table.owns(resource)),
    }
}

fn deletes(action: Action) -> bool {
    matches!(action, Action::DeleteObject | Action::DeleteObjectVersion)
}

impl Location {
    /// Looks up where the object of a request lies.
    pub(crate) fn find(
        view: &ControlView,
        resource: &Resource,
        context: &Context,
    ) -> Result<Self, ReadError> {
        let Some((bucket, key)) = path_in_bucket(resource, context) else {
            return Ok(Self::Elsewhere);
        };
        let path = format!("s3://{bucket}/{key}");
        // `t` is no file of the table at `t/`, and a listing of `t` shows its neighbour `t2` too.
        let holds = |folder: &&str| {
            folder.is_empty() || key.strip_prefix(*folder).is_some_and(|rest| rest.starts_with('/'))
        };
        if let Some((warehouse, entry)) = view.delta_entry_at(&path)? {
            let is_inside = holds(&TableLocations::of(&entry).current());
            let table = HoldingTable::of(&warehouse.name, entry).filter(|_| is_inside);
            return Ok(table.map_or(Self::Elsewhere, Self::Table));
        }
        let Some(id) = warehouse_at(view, bucket)? else {
            return Ok(Self::Elsewhere);
        };
        let warehouse = bucket.to_owned();
        let Some(entry) = view.entry_at(id, &path)? else {
            return Ok(Self::Free { warehouse });
        };
        let locations = TableLocations::of(&entry);
        let folder = locations.owned().into_iter().find(holds);
        let table = folder.and_then(|folder| {
            Some(HoldingTable {
                files: Some(format!("arn:aws:s3:::{bucket}/{folder}/")),
                ..HoldingTable::of(bucket, entry)?
            })
        });
        Ok(table.map_or(Self::Elsewhere, Self::Table))
    }

    /// What the table there is called, or the one that by `context` is being made; `None` where there can't
    /// be any.
    pub(crate) fn called(self, context: &Context) -> Option<StagedTable> {
        match self {
            Self::Table(table) => Some(table.called),
            Self::Free { .. } => Some(StagedTable {
                namespace: context.namespace.clone(),
                name: context.table_name.clone(),
                arn: None,
            }),
            Self::Elsewhere => None,
        }
    }

    /// The table that rights are asked of, for somebody who may be making one there.
    pub(crate) fn table(self, staged: Option<&StagedTable>) -> Option<HoldingTable> {
        match (self, staged) {
            (Self::Table(table), _) => Some(table),
            (Self::Free { warehouse }, Some(staged)) => Some(HoldingTable {
                resource: Resource::Table { warehouse, uuid: Uuid::nil() },
                called: staged.clone(),
                files: None,
                is_delta: false,
            }),
            (Self::Free { .. } | Self::Elsewhere, _) => None,
        }
    }
}

/// The id of the warehouse that a bucket is; `None` for a mere bucket.
pub(crate) fn warehouse_at(view: &ControlView, bucket: &str) -> Result<Option<Uuid>, ReadError> {
    let Some(warehouse) = view.warehouse(bucket)? else {
        return Ok(None);
    };
    // A bucket made again under the name is another one, and the tables are not in it.
    let there = view.bucket(bucket)?;
    let is_same = there.is_some_and(|there| there.id.0 == warehouse.bucket_id);
    Ok(uuid(&warehouse.warehouse_id).filter(|_| is_same))
}

fn uuid(bytes: &[u8]) -> Option<Uuid> {
    Uuid::from_slice(bytes).ok()
}

impl HoldingTable {
    /// A table of a warehouse, as one that owns none of the files in question. `None` for a view.
    pub(crate) fn of(warehouse: &str, entry: EntryRow) -> Option<Self> {
        let is_table = entry.kind() != EntryKind::EntryView;
        let is_delta = entry.kind() == EntryKind::EntryDelta;
        let resource = Resource::Table {
            warehouse: warehouse.to_owned(),
            uuid: uuid(&entry.uuid).filter(|_| is_table)?,
        };
        Some(Self {
            called: StagedTable {
                namespace: Some(entry.levels),
                name: Some(entry.name),
                arn: Some(resource.arn()),
            },
            resource,
            files: None,
            is_delta,
        })
    }

    /// Whether credentials were made for this very table.
    pub(crate) fn is(&self, vended: &StagedTable) -> bool {
        vended.arn.as_ref().is_some_and(|arn| *arn == self.resource.arn())
    }

    /// Whether a policy of `who` explicitly denies the permission on this table that `action` on its files needs.
    pub(super) fn denies(&self, who: &Principal, action: Action, request: &Context) -> bool {
        taken_with(action).is_some_and(|on_table| {
            let context = self.context(who, request);
            let table_decision = self.resource.evaluate(who.policies(), on_table, &context);
            matches!(table_decision, Decision::ExplicitDeny { .. })
        })
    }

    /// What one policy says about the permissions on this table that give and take `action` on its files.
    pub(super) fn evaluate(
        &self,
        policy: &Policy,
        who: &Principal,
        action: Action,
        request: &Context,
    ) -> Decision {
        let context = self.context(who, request);
        let decide = |right| self.resource.evaluate([policy], right, &context);
        let given = if self.is_delta { given_by_delta(action) } else { given_by(action) };
        let denial = taken_with(action).map(decide);
        let denial = denial.filter(|found| matches!(found, Decision::ExplicitDeny { .. }));
        let approval = || given.map(decide).filter(Decision::is_allowed);
        denial.or_else(approval).unwrap_or(Decision::ImplicitDeny)
    }

    #[cfg(test)]
    pub(crate) fn for_test(warehouse: &str, uuid: Uuid) -> Self {
        let warehouse = warehouse.to_owned();
        Self {
            files: Some(format!("arn:aws:s3:::{warehouse}/t/")),
            resource: Resource::Table { warehouse, uuid },
            called: StagedTable::default(),
            is_delta: false,
        }
    }

    /// Whether an object in its location is a file of its own, without which it would be damaged. A table that is not
    /// there has none.
    pub(crate) fn owns(&self, object: &Resource) -> bool {
        self.files.as_deref().is_some_and(|folder| {
            let arn = object.arn();
            let name = arn.strip_prefix(folder);
            name.is_none_or(|name| !is_neighbour(name))
        })
    }

    fn context(&self, who: &Principal, request: &Context) -> EvalContext {
        let context = Context {
            namespace: self.called.namespace.clone(),
            table_name: self.called.name.clone(),
            ..request.clone()
        };
        context.of(who)
    }
}

/// The bucket and the key, or the prefix of a listing, that a request is about.
pub(crate) fn path_in_bucket<'a>(
    resource: &'a Resource,
    context: &'a Context,
) -> Option<(&'a str, &'a str)> {
    match resource {
        Resource::Object { bucket, key } => Some((bucket, key)),
        Resource::Folder { bucket, prefix } => Some((bucket, prefix)),
        Resource::Bucket(bucket) => Some((bucket, context.prefix.as_deref()?)),
        _ => None,
    }
}

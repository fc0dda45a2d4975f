//! What a table's new name does to access.

use crate::names::Entry;
use crate::{Advice, ClientError, Context};
use lakeport_admin_api::{self as api, NewTableName, NewTableNames, Plan, TableTarget};

/// The effect of a change on access, or why that is unknown. The change itself reports its own errors.
pub struct Outlook(Result<Plan, ClientError>);

impl Outlook {
    /// Ends a dry run with the plan.
    fn of(plan: Result<Plan, ClientError>, context: &Context) -> Result<Self, ClientError> {
        if context.change.dry_run {
            return Err(ClientError::Planned(Box::new(plan?)));
        }
        Ok(Self(plan))
    }

    pub fn report(&self, context: &Context) {
        match &self.0 {
            Ok(plan) => {
                context.out.widens(&plan.widens);
                context.out.access("narrows", &plan.narrows);
            }
            Err(error) => context.out.warn(
                Advice::PartialResult,
                format!("how this changes access can't be shown: {error}"),
            ),
        }
    }
}

fn named(entry: &Entry) -> TableTarget {
    TableTarget {
        warehouse: entry.namespace.warehouse.clone(),
        namespace: entry.namespace.levels.clone(),
        table: Some(entry.name.clone()),
        ..TableTarget::default()
    }
}

/// Call it before a table or view is renamed.
pub async fn plan_rename(
    from: &Entry,
    to: &Entry,
    context: &Context,
) -> Result<Outlook, ClientError> {
    let rename = NewTableName { source: named(from), destination: named(to) };
    let api = context.api(&from.namespace.alias)?;
    Outlook::of(api.call(&api::PLAN_TABLE_RENAME, [], &rename).await, context)
}

/// Call it before Delta tables, each given by its URL and its name, are registered in one store.
pub async fn plan_registration(
    tables: &[(String, Entry)],
    context: &Context,
) -> Result<Outlook, ClientError> {
    let planning = async {
        let mut all = Plan::default();
        for batch in tables.chunks(api::NEW_TABLE_NAMES_MAX) {
            let names = batch.iter().map(|(url, entry)| NewTableName {
                source: TableTarget { path: url.clone(), ..TableTarget::default() },
                destination: named(entry),
            });
            let request = NewTableNames { tables: names.collect() };
            let api = context.api(&batch[0].1.namespace.alias)?;
            let plan = api.call(&api::PLAN_TABLE_REGISTRATION, [], &request).await?;
            all.widens.extend(plan.widens);
            all.narrows.extend(plan.narrows);
            all.affected.extend(plan.affected);
        }
        all.affected.sort();
        all.affected.dedup();
        Ok(all)
    };
    Outlook::of(planning.await, context)
}

//! Decides when a change of options binds a table's columns and filters to its present schema.

use super::Edit;
use crate::error::AdminError;
use crate::shares::iceberg_views::report;
use crate::shares::lineage;
use crate::shares::state::repair;
use crate::shares::terms::{Terms, kept_filters, sets_filters};
use crate::table_check::Source;
use lakeport_admin_api::TableOptionsView;
use lakeport_metadata::control::{Restrictions, SchemaSource, SharedTable, fold_name};
use lakeport_types::{ErrorClass, HasClass};
use std::collections::BTreeMap;

/// How a command refers to a table that it alters.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Addressed {
    /// It was added by name, or the command names it.
    Itself,
    /// Through its source, whose column list and filters are all set again as they were.
    Confirmed,
    /// Through its source otherwise. The owner may not know of the table.
    Implicitly,
}

impl Addressed {
    /// For the tables of a source.
    pub(super) fn through(
        old: &SchemaSource,
        new: &SchemaSource,
        change: &TableOptionsView,
    ) -> Self {
        let is_same = Restrictions::of_source(old).filters == Restrictions::of_source(new).filters;
        let old = Terms::of_source(old).options;
        if is_same && sets_filters(change) && kept_filters(&old, change).is_empty() {
            Self::Confirmed
        } else {
            Self::Implicitly
        }
    }
}

impl Edit<'_> {
    /// Why a table is closed under these terms, if it is.
    pub(super) async fn closure(
        &self,
        source: &Source,
        terms: &Terms,
    ) -> Result<Option<AdminError>, AdminError> {
        match source.check(&self.admin.sharing, &self.name, &mut terms.options.clone()).await {
            Err(error) if error.class() == ErrorClass::InvalidInput => Ok(Some(error)),
            other => other.map(|_| None),
        }
    }

    /// Setting one filter binds all to the current schema. For a closed table that would open columns which the owner has
    /// not looked at. Returns whether the table stays closed, with the binding that it has.
    pub(super) async fn stays_closed(
        &mut self,
        table: &SharedTable,
        source: &Source,
        old: &Terms,
        new: &mut Terms,
        change: &TableOptionsView,
        addressed: Addressed,
    ) -> Result<bool, AdminError> {
        let sharing = &self.admin.sharing;
        let name = format!("{}.{}", table.schema, table.name);
        let binding = &old.options.schema_binding;
        if binding.is_empty() || (addressed == Addressed::Itself && !sets_filters(change)) {
            return Ok(false);
        }
        let Some(closed) = self.closure(source, old).await? else {
            return Ok(false);
        };
        if addressed == Addressed::Itself && old.options.view.is_some() {
            return Err(AdminError::invalid(report::cause_of(&closed.body().message))
                .with_remedy("to open a view, name it with --approve-view instead of --table"));
        }
        let kept = kept_filters(&old.options, change);
        let retained = source.retained.as_ref();
        if addressed == Addressed::Itself
            && !kept.is_empty()
            && !repair::hiding_suffices(
                sharing,
                &source.table,
                retained,
                &old.options,
                &new.options,
            )
            .await
        {
            let remedy = Box::pin(self.remedy_for_kept(table, change, &kept)).await;
            return Err(
                AdminError::invalid(report::cause_of(&closed.body().message)).with_remedy(remedy)
            );
        }
        if addressed != Addressed::Implicitly {
            new.options.n_reopenings += 1;
            self.reopened.push(name);
            return Ok(false);
        }
        if kept.is_empty() {
            // It opens if the columns that have changed are no longer named.
            let carried =
                sharing.validator.carry_binding(&source.table, &new.options, retained, binding);
            if let Ok(carried) = carried.await {
                new.options.schema_binding = carried;
                new.options.n_reopenings += 1;
                return Ok(false);
            }
        }
        new.options.schema_binding.clone_from(binding);
        self.left_closed.push(name);
        Ok(true)
    }

    /// Spells out the options that a change of a closed table must have too. `kept` are their flags.
    async fn remedy_for_kept(
        &self,
        table: &SharedTable,
        change: &TableOptionsView,
        kept: &[&str],
    ) -> String {
        let mut found = None;
        if let Some(share) = &self.existing {
            found = repair::find(&self.admin.sharing, self.view, share, table).await;
        }
        let flags = found.and_then(|mut repair| {
            // The change has its own value for these.
            let options = &mut repair.options;
            options.columns.take_if(|_| change.columns.is_some());
            options.row_filter.take_if(|_| change.row_filter.is_some());
            options.partition_filter.take_if(|_| change.partition_filter.is_some());
            repair.flags().filter(|flags| !flags.is_empty())
        });
        match flags {
            Some(flags) => {
                format!("to open it, check these options, and pass them too: {}", flags.join(" "))
            }
            None => format!(
                "to open it, check the options that this change keeps, and pass them too: {}",
                kept.join(", ")
            ),
        }
    }

    /// Has sources remember the bindings of the tables that this edit removes from their schemas. A table that is
    /// discovered again must not be bound to columns that have swapped names meanwhile.
    pub(super) fn remember_removed(&mut self) -> Result<(), AdminError> {
        let mut removed = BTreeMap::<String, Vec<String>>::new();
        for name in &self.command.remove_tables {
            let table = self.view.table(self.id, &name.schema, &name.table)?;
            let bindings = removed.entry(fold_name(&name.schema)).or_default();
            bindings.extend(table.iter().flat_map(lineage::to_remember));
        }
        for schema in self.view.schemas(self.id, None, usize::MAX)? {
            let folded = fold_name(&schema.name);
            let old = schema.source;
            if self.command.remove_schemas.iter().any(|name| fold_name(name) == folded) {
                continue;
            }
            let kept = old.iter().filter(|_| !self.confirmed.contains(&folded));
            let mut former: Vec<String> = kept.flat_map(|old| old.former.clone()).collect();
            lineage::remember(&mut former, removed.remove(&folded).unwrap_or_default());
            let mut sets = self.command.set_sources.iter_mut();
            if let Some(set) = sets.rfind(|set| fold_name(&set.schema) == folded) {
                if let Some(new) = &mut set.source {
                    lineage::set_former(self.view, new, former);
                }
            } else if let Some(mut source) = old.filter(|old| old.former != former) {
                lineage::set_former(self.view, &mut source, former);
                self.push_source(&schema.name, Some(source));
            }
        }
        Ok(())
    }
}

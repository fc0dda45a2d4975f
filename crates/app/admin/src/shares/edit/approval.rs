//! The step of an edit that shares a view as it is defined now.

use super::Edit;
use crate::error::AdminError;
use crate::shares::iceberg_views::{
    options::{with_view, without_view},
    report,
};
use crate::shares::terms::{Terms, kept_filters};
use crate::shares::view::table_view;
use crate::table_check::{Source, requested};
use lakeport_admin_api::{StartVersion, TableOptionsView};
use lakeport_diagnostics::shell_word;
use lakeport_metadata::control::{OwnOptions, SharedTable, TableSource, ViewState};
use lakeport_table_read::Error as TableError;

impl Edit<'_> {
    /// Shares the view that now has the name of a shared one, with its options after `change`. With the same base table
    /// it keeps its id, its published version and its history.
    pub(crate) async fn approve_view(
        &mut self,
        table: &SharedTable,
        reviewed: Option<u64>,
        change: &TableOptionsView,
    ) -> Result<(), AdminError> {
        let name = format!("{}.{}", table.schema, table.name);
        let old = Terms::of_table(table);
        if table.options.view.is_none() {
            return Err(AdminError::invalid(format!("'{name}' is not a view")));
        }
        self.check_reviewed(table, reviewed)?;
        let no_source = OwnOptions::default();
        let mut new = with_view(old.clone(), None)?.changed(change, &no_source, false)?;
        let named = table_view(self.view, table)?.source;
        let mut base = requested(&named)?;
        self.admin.resolve_view(self.caller, self.view, &mut base, &mut new).await?;
        if new.options.view.is_none() {
            let word = shell_word(&format!("{}/{}", table.schema, table.name));
            return Err(AdminError::invalid(format!("the view of '{name}' no longer exists"))
                .with_remedy(format!(
                    "create it again, or pass `--remove {word}`, and `--add` for a view that has another name"
                )));
        }
        if self.view.is_ahead_of_data(table.generation)
            || self.entry_id(&base)? != self.entry_id(&table.source)?
        {
            let mut options = new.view();
            // The number of a version means nothing in another table.
            let current = options.start_version.map(|_| StartVersion::Current);
            options.start_version = change.start_version.or(current);
            options.absent_columns = change.absent_columns.clone().or(options.absent_columns);
            self.remove_table(&table.schema, &table.name);
            let added = self.add_table(&table.schema, &table.name, &named, &options, false);
            return Box::pin(added).await.map(drop);
        }
        self.authorize(&name, &base, &old, &new).await?;
        let source = Source::find(self.view, &table.schema, &table.name, table.source.clone())?;
        self.verify_other_options(&source, table, change).await?;
        let mut new = self.with_rule(&old, new, &no_source, false)?;
        if self.closure(&source, &old).await?.is_some() {
            new.options.n_reopenings += 1;
        }
        new.options.schema_binding.clear();
        let check = Box::pin(self.read(&source, Some(table), change, &mut new)).await?;
        self.checks.push(check);
        self.estimate(&name, &table.source, &new).await;
        self.expose(name, &new);
        self.push_alteration(table, &new);
        Ok(())
    }

    /// Refuses another version than the one that the request names, or than the one at the share's revision that it requires.
    /// The definition is read from the same state, so a later change waits for its own approval.
    fn check_reviewed(&self, table: &SharedTable, reviewed: Option<u64>) -> Result<(), AdminError> {
        let current = report::version(self.view, table)?;
        let is_pending = table.options.view.iter().any(|view| !view.pending.is_empty());
        let has_changed =
            match (reviewed, crate::condition::required(), self.view.view_state(table)?) {
                (Some(_), ..) => reviewed != current,
                (None, None, _) | (None, _, ViewState::ViewGone) => false,
                (None, required, state) => {
                    state == ViewState::Outdated || (is_pending && current > required)
                }
            };
        if has_changed {
            let error = AdminError::stale(&format!("view '{}.{}'", table.schema, table.name));
            return Err(error.with_remedy("review it again with `lakeport share info ALIAS/SHARE`, and approve the version that this names"));
        }
        Ok(())
    }

    fn entry_id(&self, table: &TableSource) -> Result<Option<bytes::Bytes>, AdminError> {
        let TableSource::Uniform(source) = table else {
            return Ok(None);
        };
        Ok(self.view.shared_entry(source)?.map(|(_, entry)| entry.uuid))
    }

    /// Approval binds all options to the current schema. Masks and filters whose columns have changed must be set again.
    async fn verify_other_options(
        &self,
        source: &Source,
        table: &SharedTable,
        change: &TableOptionsView,
    ) -> Result<(), AdminError> {
        let others = without_view(&table.options);
        let kept = kept_filters(&others, change);
        if kept.is_empty() {
            return Ok(());
        }
        match self
            .admin
            .sharing
            .validator
            .carry_binding(&table.source, &others, None, &others.schema_binding)
            .await
        {
            Ok(_) => Ok(()),
            Err(TableError::InvalidView { what }) => {
                let remedy = "check the options that apply besides the view, and pass them too";
                Err(AdminError::invalid(report::cause_of(&what))
                    .with_remedy(format!("{remedy}: {}", kept.join(", "))))
            }
            Err(error) => Err(source.unreadable(&error)),
        }
    }
}

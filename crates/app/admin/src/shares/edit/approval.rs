//! The step of an edit that shares a view as it is defined now.

use super::Edit;
use crate::error::AdminError;
use crate::shares::iceberg_views::{options::without_view, report};
use crate::shares::rule;
use crate::shares::terms::{Terms, kept_filters};
use crate::shares::view::table_view;
use crate::table_check::{Source, requested};
use lakeport_admin_api::{StartVersion, TableOptionsView};
use lakeport_diagnostics::shell_word;
use lakeport_metadata::control::{SharedTable, TableSource};
use lakeport_table_read::Error as TableError;

impl Edit<'_> {
    /// Shares the view that now has the name of a shared one, with its options after `change`. With the same base table
    /// it keeps its id, its published version and its history.
    pub(crate) async fn approve_view(
        &mut self,
        table: &SharedTable,
        change: &TableOptionsView,
    ) -> Result<(), AdminError> {
        let (name, old) = (format!("{}.{}", table.schema, table.name), Terms::of_table(table));
        if table.options.view.is_none() {
            return Err(AdminError::invalid(format!("'{name}' is not a view")));
        }
        let mut own = old.clone().own();
        own.options.view = None;
        let mut new = own.changed(change, false)?;
        let named = table_view(self.view, table)?.source;
        let mut base = requested(&named)?;
        self.admin.resolve_view((self.caller, self.view), &mut base, &mut new).await?;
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
            let added = self.add_table((&table.schema, &table.name), &named, &options, false);
            return Box::pin(added).await.map(drop);
        }
        self.authorize(&name, &base, &old, &new).await?;
        let source = Source::find(self.view, &table.schema, &table.name, table.source.clone())?;
        self.verify_other_options(&source, table, change).await?;
        rule::impose(&self.rule, &mut new.options)?;
        new.validate(false)?;
        new.options.schema_binding.clear();
        let check = Box::pin(self.read((&source, Some(table)), change, &mut new)).await?;
        self.checks.push(check);
        self.estimate(&name, &table.source, &new.options).await;
        self.expose(name, &new);
        self.push_alteration(table, &new);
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
        let candidate = (&table.source, &others, None);
        match self.admin.rewriter.carry_binding(candidate, &others.schema_binding).await {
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

//! Reads a table for an edit: its latest version, and the one that recipients get.

use super::Edit;
use super::rules::explain_rule;
use crate::error::AdminError;
use crate::shares::rule;
use crate::shares::terms::Terms;
use crate::table_check::Source;
use lakeport_admin_api::{StartVersion, TableCheckView, TableOptionsView};
use lakeport_metadata::control::{ControlView, Publishing, SharedTable};
use lakeport_table_read::Error as TableError;

impl Edit<'_> {
    /// Reads a table, binds the filters of `terms`, and resolves the start version of `change`. `old` is its row so far.
    pub(super) async fn read(
        &self,
        source: &Source,
        old: Option<&SharedTable>,
        change: &TableOptionsView,
        terms: &mut Terms,
    ) -> Result<TableCheckView, AdminError> {
        let sharing = &self.admin.sharing;
        let held = self.held_back(source, old, terms).await?;
        // A branch or tag has other version numbers, and no start version.
        let numbered = held.as_ref().filter(|(table, _)| !table.serves_reference());
        let published = numbered.map(|(_, version)| *version);
        let absent = change.absent_columns.as_deref().unwrap_or_default();
        let absent = &[absent, rule::absent_columns(&terms.options)].concat();
        if terms.options.schema_binding.is_empty() {
            let earlier = old.map_or("", |old| old.options.schema_binding.as_str());
            let bound = sharing
                .validator
                .bind(
                    &source.table,
                    &terms.options,
                    source.retained.as_ref(),
                    earlier,
                    published,
                    absent,
                )
                .await;
            terms.options.schema_binding =
                bound.map_err(|error| explain_rule(source.unreadable(&error), terms))?;
        }
        let check = source.check(sharing, &self.name, &mut terms.options).await?;
        let about = format!("table '{}'", check.table);
        let latest = published.unwrap_or(check.version);
        match change.start_version {
            Some(StartVersion::Current) => terms.start_version = latest,
            Some(StartVersion::Number(start)) if start > latest => {
                let which = if latest < check.version { "published" } else { "latest" };
                let message =
                    format!("start version {start} is after its {which} version, {latest}");
                return Err(AdminError::invalid(message)
                    .about(&about)
                    .with_remedy("give a version that recipients can read, or `current`"));
            }
            _ => {}
        }
        terms.validate(source.table.is_delta()).map_err(|error| error.about(&about))?;
        if let Some((table, _)) = held {
            self.keep_open(table, old, terms).await.map_err(|error| error.about(&about))?;
        }
        Ok(check)
    }

    /// Refuses options that close the version which recipients read. They pass if the old ones close that or the latest
    /// version, or else the owner could neither change them nor publish. The share's warnings then name the table. They
    /// also pass for a table that is changed through its source, which a refusal would remove.
    async fn keep_open(
        &self,
        held: SharedTable,
        old: Option<&SharedTable>,
        terms: &Terms,
    ) -> Result<(), AdminError> {
        let sharing = &self.admin.sharing;
        let new = SharedTable { options: terms.options.clone(), ..held };
        let error = match sharing.validator.check_published(self.view, &new).await {
            Err(error @ TableError::InvalidView { .. }) => error,
            _ => return Ok(()),
        };
        if let Some(old) = old
            && (self.is_implicit(old)
                || sharing.validator.check(&old.source, &old.options).await.is_err()
                || sharing.validator.check_published(self.view, old).await.is_err())
        {
            return Ok(());
        }
        let text = error.to_string();
        let why = text.split(". To open it").next().unwrap_or_default();
        Err(AdminError::invalid(format!("these options don't fit the published version, so that {why}"))
            .with_remedy("list and filter only columns that it has, and mask or exclude the others until they are published"))
    }

    /// Refuses a branch or tag whose schema would close a table that recipients can read now.
    pub(super) async fn keep_open_at_reference(
        &self,
        after: &ControlView,
    ) -> Result<(), AdminError> {
        let sharing = &self.admin.sharing;
        let before = self.view.tables(self.id, None, usize::MAX)?;
        for new in after.tables(self.id, None, usize::MAX)? {
            if let Err(error @ TableError::InvalidView { .. }) =
                sharing.validator.check_published(after, &new).await
                && let Some(old) = before.iter().find(|old| old.id == new.id)
                && sharing.validator.check_published(self.view, old).await.is_ok()
            {
                let text = error.to_string();
                let why = text.split(". To open it").next().unwrap_or_default();
                return Err(AdminError::invalid(format!(
                    "its options don't fit this branch or tag, so that {why}"
                ))
                .about(&format!("table '{}.{}'", new.schema, new.name))
                .with_remedy("choose another one, or list and filter only columns that it has"));
            }
        }
        Ok(())
    }

    /// The table and its latest version for recipients after this edit, if that is held back and exists.
    async fn held_back(
        &self,
        source: &Source,
        old: Option<&SharedTable>,
        terms: &Terms,
    ) -> Result<Option<(SharedTable, u64)>, AdminError> {
        let was = self.existing.as_ref().map(|share| share.publishing.clone()).unwrap_or_default();
        let publishing = match &self.command.publishing {
            Some(new) if old.is_none() || !self.freezes() => Publishing::from(Some(new.clone())),
            _ => was.clone(),
        };
        if publishing == Publishing::Immediate || (publishing == Publishing::Manual && self.pins())
        {
            return Ok(None);
        }
        let mut modes = vec![publishing.clone()];
        // A new delay takes no version back that a recipient may know.
        let has_grants = self.existing.as_ref().is_some_and(|share| share.n_grants > 0);
        if old.is_some_and(|old| has_grants || !old.timeline.promises.is_empty())
            && was != publishing
            && !old.is_some_and(SharedTable::serves_reference)
            && !is_reference(&publishing)
        {
            modes.push(was);
        }
        let table = old.cloned().unwrap_or_else(|| self.unsaved(source, terms));
        let mut found = Vec::new();
        for publishing in modes {
            let table = SharedTable { publishing, ..table.clone() };
            match self.admin.sharing.history.versions.head(self.view, &table).await {
                Ok(Some(head)) => found.push((table, head.version)),
                Ok(None) => return Ok(None),
                Err(TableError::NotPublished { .. }) => {}
                Err(error) => return Err(source.unreadable(&error)),
            }
        }
        Ok(found.into_iter().max_by_key(|(_, version)| *version))
    }

    /// A table that this edit adds.
    fn unsaved(&self, source: &Source, terms: &Terms) -> SharedTable {
        SharedTable {
            history: terms.history,
            added: self.admin.gateway.clock().wall(),
            options: terms.options.clone(),
            ..SharedTable::new(self.admin.new_uuid(), "", "", source.table.clone())
        }
    }
}

pub(super) fn is_reference(publishing: &Publishing) -> bool {
    matches!(publishing, Publishing::Reference(_))
}

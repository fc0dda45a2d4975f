//! The steps of an edit that concern a shared namespace or prefix, and its discovered tables.

use super::rebinding::Addressed;
use super::{Edit, check_name};
use crate::error::AdminError;
use crate::share_access::{may_read_other_buckets, may_read_source, may_write};
use crate::shares::source::{self, is_excluded, name_in, source_location};
use crate::shares::terms::{Terms, sets_filters};
use crate::shares::view::some_of;
use lakeport_admin_api::TableOptionsView;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_metadata::control::{DELTA_ENTRIES, OwnOptions, SchemaSource, SharedTable, fold_name};
use lakeport_proto::control::SetSchemaSource;
use lakeport_sharing_policy::access::exemption::is_restricted;
use lakeport_sharing_policy::access::lineage::withholds_more;
use lakeport_sharing_policy::access::sources;
use lakeport_sharing_policy::access::withheld::rebuilt;
use lakeport_types::{ErrorClass, HasClass};
use std::collections::BTreeSet;

impl Edit<'_> {
    /// The source of a schema after the steps so far.
    pub(crate) fn source_of(&self, schema: &str) -> Result<Option<SchemaSource>, AdminError> {
        Ok(
            match self
                .command
                .set_sources
                .iter()
                .rfind(|set| fold_name(&set.schema) == fold_name(schema))
            {
                Some(set) => set.source.clone(),
                None => self.view.schema(self.id, schema)?.and_then(|schema| schema.source),
            },
        )
    }

    /// Announces that a discovered table will be altered after its source, which therefore leaves its options alone.
    pub(crate) fn alter_later(&mut self, table: &SharedTable) {
        self.named.insert(table.id);
    }

    /// The schemas whose sources this edit sets, or for which it may add or lift a restriction that withholds other tables.
    /// They are discovered at once, so that a plan has those tables.
    pub(super) fn schemas_to_discover(&self) -> Result<BTreeSet<String>, AdminError> {
        let set = self.command.set_sources.iter().filter(|set| set.source.is_some());
        let mut schemas: BTreeSet<String> = set.map(|set| set.schema.clone()).collect();
        let mut tables =
            self.view.limited_to(&self.command(None)).tables(self.id, None, usize::MAX)?;
        let affects_all = !schemas.is_empty()
            || !self.command.release.is_empty()
            || tables.iter().any(|table| is_restricted(&table.options));
        schemas.extend(self.admission.schemas.iter().cloned());
        let sources = sources::of_share(self.view, self.id)?;
        if !sources.is_empty()
            && let Some(after) = self.preview()?
        {
            let changed = after.limited_to(&self.command(None));
            tables.extend(changed.tables(self.id, None, usize::MAX)?);
        }
        for (schema, source) in sources {
            if (affects_all && !source.skipped.is_empty())
                || tables.iter().any(|table| withholds_more(table, &source))
            {
                schemas.insert(schema);
            }
        }
        Ok(schemas)
    }

    /// Whether a table is changed only through its source.
    pub(super) fn is_implicit(&self, table: &SharedTable) -> bool {
        table.discovered && !self.named.contains(&table.id)
    }

    /// Gives a schema a source in place of any that it has. Call it after the steps for single tables.
    pub(crate) async fn add_source(
        &mut self,
        schema: &str,
        mut new: SchemaSource,
    ) -> Result<(), AdminError> {
        check_name(schema)?;
        may_read_source(self.caller, &new).await?;
        source::bind(self.view, &mut new)?;
        new.other_buckets = !source::is_delta(&new)
            && self.view.has_level(DELTA_ENTRIES)?
            && may_read_other_buckets(self.caller, self.view, &new).await?;
        let terms = self.with_rule(
            &Terms::default(),
            Terms::of_source(&new),
            &OwnOptions::default(),
            source::is_delta(&new),
        )?;
        new.options = Some(terms.options.clone());
        if source::is_delta(&new) {
            may_write(
                self.caller,
                &new.bucket,
                &new.prefix,
                &Terms::default().options,
                &terms.options,
            )
            .await?;
            self.admin.discovery.check_prefix(&new).await?;
        }
        self.note_lost_exclusions(schema, &new)?;
        self.remove_discovered(schema)?;
        self.expose(format!("{schema}.*"), &terms);
        self.push_source(schema, Some(new));
        Ok(())
    }

    /// Requires a confirmation if a new source lacks exclusions that another schema has for the same namespace or prefix.
    fn note_lost_exclusions(&mut self, schema: &str, new: &SchemaSource) -> Result<(), AdminError> {
        let location = source_location(new);
        for (other, mut source) in sources::of_share(self.view, self.id)? {
            if fold_name(&other) == fold_name(schema) || source_location(&source) != location {
                continue;
            }
            source.exclude.retain(|pattern| !is_excluded(new, pattern));
            if !source.exclude.is_empty() {
                self.consequences.push(format!(
                    "{schema}.* also shares the tables of {location} that were removed or excluded from {other}.*: {}.",
                    some_of(&source.exclude)
                ));
            }
        }
        Ok(())
    }

    /// Removes a schema that is empty before and after this edit. Call it after the steps that add something.
    pub(crate) fn remove_empty_schema(&mut self, name: &str) -> Result<(), AdminError> {
        let schema = self.view.schema(self.id, name)?;
        let schema = schema.ok_or_else(|| AdminError::no_such("NoSuchSchema", "schema", name))?;
        let folded = fold_name(name);
        let is_own = |other: &str| fold_name(other) == folded;
        let command = &self.command;
        if schema.source.is_some()
            || !self.view.tables_of_schema(self.id, name, None, 1)?.is_empty()
            || !self.view.volumes_of_schema(self.id, name, None, 1)?.is_empty()
            || self.awaiting()?.iter().any(|table| is_own(&table.schema))
            || command.add_tables.iter().any(|table| is_own(&table.schema))
            || command.add_volumes.iter().any(|volume| is_own(&volume.schema))
            || command.set_sources.iter().any(|set| is_own(&set.schema))
        {
            return Err(AdminError::invalid(format!("schema '{name}' is not empty"))
                .with_remedy("first remove its tables, its volumes, and its namespace or prefix"));
        }
        // A table that another request adds meanwhile must not leave with the schema.
        self.admission.needs_basis = true;
        self.remove_schema(&schema.name);
        Ok(())
    }

    /// Changes the exclusions and options of a source, and its discovered tables with it. `change` leads from the options
    /// of `old` to those of `new`. Call it after the steps for single tables.
    pub(crate) async fn alter_source(
        &mut self,
        schema: &str,
        old: &SchemaSource,
        mut new: SchemaSource,
        change: &TableOptionsView,
    ) -> Result<(), AdminError> {
        let name = format!("{schema}.*");
        let was = Terms::of_source(old);
        let no_source = OwnOptions::default();
        let mut terms = self.changed_terms(
            &name,
            &was,
            change,
            Addressed::Itself,
            &no_source,
            source::is_delta(&new),
        )?;
        terms.allow_absent(change.absent_columns.as_deref());
        let terms = terms.derived(&no_source, &self.rule)?;
        new.options = Some(terms.options.clone());
        let only_excludes =
            change.is_empty() && old.exclude.iter().all(|p| new.exclude.contains(p));
        new.other_buckets = old.other_buckets
            && (only_excludes || may_read_other_buckets(self.caller, self.view, &new).await?);
        if !only_excludes {
            may_read_source(self.caller, &new).await?;
            may_write(
                self.caller,
                &new.bucket,
                &new.prefix,
                &Terms::of_source(old).options,
                &terms.options,
            )
            .await?;
            self.expose(format!("{schema}.*"), &terms);
        }
        let mut n_altered = 0;
        let mut refusal = None;
        let mut unfit = Vec::new();
        let addressed = Addressed::through(old, &new, change);
        if addressed == Addressed::Confirmed {
            self.confirmed.insert(fold_name(schema));
        }
        let new = SchemaSource { former: old.former.clone(), ..new };
        if new != *old {
            self.push_source(schema, Some(new.clone()));
        }
        for table in self.discovered(schema)? {
            let now =
                name_in(self.view, &new, &table.source)?.filter(|name| !is_excluded(old, name));
            if now.iter().chain([&table.name]).any(|name| is_excluded(&new, name)) {
                self.withhold(&table, rebuilt(&table.name).is_none())?;
            } else if self.is_implicit(&table) && (!change.is_empty() || self.changes_rule()) {
                match Box::pin(self.altered_through_source(&table, change, addressed)).await {
                    Ok(terms) => {
                        self.push_alteration(&table, &terms);
                        self.note_unexempted(&table, change, &terms);
                        n_altered += 1;
                    }
                    // The next round of discovery lists it as skipped, with this reason.
                    Err(error)
                        if !table.is_declared()
                            && matches!(
                                error.class(),
                                ErrorClass::InvalidInput | ErrorClass::NotFound
                            ) =>
                    {
                        self.remove_table(schema, &table.name);
                        refusal.get_or_insert(error);
                        unfit.push(format!("{schema}.{}", table.name));
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        if let Some(error) = refusal.filter(|_| n_altered == 0) {
            return Err(
                error.about(&format!("the options fit no table of {}", source_location(&new)))
            );
        }
        if !unfit.is_empty() && self.changes_rule() {
            let why = "no longer shared, because the share's rule does not fit";
            self.warnings.push(Warning::new(Advice::TableNotShared, why).about(some_of(&unfit)));
        }
        Ok(())
    }

    /// A change of a source neither lifts a table's own restrictions, nor confirms their columns.
    async fn altered_through_source(
        &mut self,
        table: &SharedTable,
        change: &TableOptionsView,
        addressed: Addressed,
    ) -> Result<Terms, AdminError> {
        if !table.is_declared() {
            return Ok(self.altered(table, change, addressed).await?.0);
        }
        let own = Terms::of_table(table).overrides();
        let addressed = if sets_filters(&own) { Addressed::Implicitly } else { addressed };
        let start_version = change.start_version.filter(|_| own.start_version.is_none());
        let (terms, _) = self
            .altered(table, &TableOptionsView { start_version, ..change.clone() }, addressed)
            .await?;
        let mut kept = terms.overrides().restricting().into_iter().zip(change.restricting());
        if kept.any(|(own, given)| own.is_given && given.is_given) {
            self.keeping_own.push(format!("{}.{}", table.schema, table.name));
        }
        Ok(terms)
    }

    /// Removes the source of a schema with its discovered tables.
    pub(crate) fn remove_source(&mut self, schema: &str) -> Result<(), AdminError> {
        self.remove_discovered(schema)?;
        self.push_source(schema, None);
        Ok(())
    }

    fn remove_discovered(&mut self, schema: &str) -> Result<(), AdminError> {
        for table in self.discovered(schema)? {
            self.withhold(&table, false)?;
        }
        Ok(())
    }

    /// The discovered tables of a schema that this edit has not removed.
    fn discovered(&self, schema: &str) -> Result<Vec<SharedTable>, AdminError> {
        let mut tables = self.view.tables_of_schema(self.id, schema, None, usize::MAX)?;
        tables.retain(|table| table.discovered && !self.is_removed(schema, &table.name));
        Ok(tables)
    }

    pub(super) fn push_source(&mut self, schema: &str, source: Option<SchemaSource>) {
        let schema = schema.to_owned();
        self.command.set_sources.push(SetSchemaSource { schema, source });
    }
}

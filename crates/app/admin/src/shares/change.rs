//! Turns the request that updates a share into the steps of an [`Edit`].

use super::edit::Edit;
use super::source::{self, name_in};
use crate::error::AdminError;
use lakeport_admin_api::{Alteration, ShareChange, TableOptionsView};
use lakeport_diagnostics::{Code, shell_word};
use lakeport_metadata::control::{SchemaSource, SharedTable, fold_name};
use lakeport_settings::SHARING_DEFAULT_HISTORY;
use lakeport_sharing_policy::access::sources;
use lakeport_sharing_policy::access::withheld::withheld_names;
use lakeport_types::ErrorClass;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Alterations in one request. Each is compared with every table of the share.
const ALTERATIONS_MAX: usize = 1_000;

/// Names to exclude from sources, by folded schema name.
type Exclusions = BTreeMap<String, Vec<String>>;

pub(super) async fn apply(edit: &mut Edit<'_>, change: &ShareChange) -> Result<(), AdminError> {
    let view = edit.view;
    let mut alterations = Alterations::new(&change.alter)?;
    if let Some(description) = &change.description {
        edit.describe(description)?;
    }
    edit.set_notice(change.notice.as_deref())?;
    if change.publish.is_some() {
        edit.set_publishing(change.publish.as_deref()).await?;
    }
    if change.rule.is_some() || change.remove_rule {
        edit.set_rule(change.rule.as_ref(), change.remove_rule).await?;
    }
    edit.set_pruning(change.prune_before_copy).await?;
    if change.adopt {
        edit.adopt().await?;
    }
    let exclusions = remove(edit, &change.remove)?;
    let default_history = SHARING_DEFAULT_HISTORY.try_get(view)?;
    for added in &change.add {
        let schema = added.schema.as_str();
        let table = &added.table;
        let options = alterations.of_table(schema, &table.name).or(&table.options);
        edit.add_table(schema, &table.name, &table.source, &options, default_history).await?;
        edit.need_schema(schema)?;
    }
    for volume in &change.add_volumes {
        edit.add_volume(&volume.schema, &volume.name, &volume.bucket, &volume.location).await?;
        edit.need_schema(&volume.schema)?;
    }
    let approved = Box::pin(approve_views(edit, &change.approve_views, &mut alterations)).await?;
    let mut discovered = Vec::new();
    if !change.alter.is_empty() || edit.changes_rule() {
        for table in edit.awaiting()? {
            let options = alterations.of_table(&table.schema, &table.name);
            if !options.is_empty() || edit.changes_rule() {
                edit.alter_awaiting(
                    &table,
                    &options,
                    alterations.names(&table.schema, &table.name),
                )
                .await?;
            }
        }
        for table in alterations.tables(edit)? {
            let schema = table.schema.as_str();
            let name = table.name.as_str();
            if edit.is_removed(schema, name)
                || approved.contains(&table.id)
                || (table.discovered && !alterations.names(schema, name))
            {
                continue;
            }
            let options = alterations.of_table(schema, name);
            if table.discovered && !options.is_empty() {
                edit.alter_later(&table);
                discovered.push((table, options));
            } else if !table.discovered && (!options.is_empty() || edit.changes_rule()) {
                edit.alter_table(&table, &options).await?;
            }
        }
    }
    change_sources(edit, change, &mut alterations, &exclusions).await?;
    for (table, options) in discovered {
        if edit.is_removed(&table.schema, &table.name) {
            let message = format!(
                "this change both sets options of '{}.{}', and excludes it or removes its source",
                table.schema, table.name
            );
            return Err(AdminError::invalid(message)
                .with_remedy("to keep the table, add it by name with --add"));
        }
        edit.alter_table(&table, &options).await?;
    }
    for (schema, name) in alterations.unmet() {
        if let Some(found) = Box::pin(edit.find_undiscovered(schema, name)).await? {
            Box::pin(edit.alter_undiscovered(found, &alterations.of_table(schema, name))).await?;
        }
    }
    alterations.finish()?;
    for schema in &change.remove_schemas {
        edit.remove_empty_schema(schema)?;
    }
    edit.warn_of_missing_properties().await
}

/// Approves views together with their alterations, and returns their ids.
async fn approve_views(
    edit: &mut Edit<'_>,
    names: &[String],
    alterations: &mut Alterations<'_>,
) -> Result<BTreeSet<Uuid>, AdminError> {
    let mut approved = BTreeSet::new();
    for text in names {
        let (schema, name) = text.split_once('/').unwrap_or_default();
        let versioned = name
            .rsplit_once('@')
            .and_then(|(name, version)| Some((name, Some(version.parse().ok()?))));
        let is_whole_name = edit.view.table(edit.id, schema, name)?.is_some();
        let (name, reviewed) = versioned.filter(|_| !is_whole_name).unwrap_or((name, None));
        let table = edit.view.table(edit.id, schema, name)?.ok_or_else(|| {
            AdminError::no_such("NoSuchTable", "view", text)
                .with_remedy("write SCHEMA/VIEW, as `lakeport share info ALIAS/SHARE` lists it")
                .with_code(Code::TableNotInShare)
        })?;
        if !edit.is_removed(schema, name) && approved.insert(table.id) {
            edit.approve_view(&table, reviewed, &alterations.of_table(schema, name)).await?;
        }
    }
    Ok(approved)
}

/// Removes tables and volumes. A table keeps a row that withholds it. Its names also become exclusions, which an exported
/// configuration shows and `--unexclude` undoes.
fn remove(edit: &mut Edit<'_>, names: &[String]) -> Result<Exclusions, AdminError> {
    let view = edit.view;
    let mut exclusions = Exclusions::new();
    let awaiting = if names.is_empty() { Vec::new() } else { edit.awaiting()? };
    let sources = sources::of_share(view, edit.id)?;
    for text in names {
        let (schema, name) = text
            .split_once('/')
            .filter(|(schema, table)| !schema.is_empty() && !table.is_empty())
            .ok_or_else(|| AdminError::invalid(format!("'{text}': expected SCHEMA/TABLE")))?;
        if view.volume(edit.id, schema, name)?.is_some() {
            edit.remove_volume(schema, name);
            continue;
        }
        let is_named = |own: &str, wanted: &str| fold_name(own) == fold_name(wanted);
        if let Some(table) = awaiting
            .iter()
            .find(|table| is_named(&table.schema, schema) && is_named(&table.name, name))
        {
            edit.forget(table);
            continue;
        }
        let shared = view.table(edit.id, schema, name)?;
        let waiting = if shared.is_none() { edit.waiting(schema, name)? } else { None };
        let own = sources.iter().filter(|(own, _)| is_named(own, schema));
        let is_skipped = name != "*"
            && own.flat_map(|(_, source)| &source.skipped).any(|table| is_named(&table.name, name));
        if shared.is_none() && is_skipped {
            exclusions.entry(fold_name(schema)).or_default().push(name.to_owned());
        } else if waiting.is_none() {
            edit.remove_table(schema, name);
        }
        let Some(table) = shared.or(waiting) else {
            continue;
        };
        edit.remember_without_options(&table)?;
        for (schema, source) in &sources {
            let excluded = exclusions.entry(fold_name(schema)).or_default();
            if *schema == table.schema && table.options.view.is_none() {
                excluded.extend(name_in(view, source, &table.source)?);
                excluded.extend(table.discovered.then(|| table.name.clone()));
            }
            for name in withheld_names(view, source, &table)? {
                let shared = view.table(edit.id, schema, &name)?;
                if !shared.is_some_and(|shared| shared.discovered) {
                    excluded.push(name);
                }
            }
        }
    }
    Ok(exclusions)
}

async fn change_sources(
    edit: &mut Edit<'_>,
    change: &ShareChange,
    alterations: &mut Alterations<'_>,
    exclusions: &Exclusions,
) -> Result<(), AdminError> {
    let mut sources = BTreeMap::new();
    for schema in edit.view.schemas(edit.id, None, usize::MAX)? {
        if let Some(source) = schema.source {
            sources.insert(fold_name(&schema.name), (schema.name, source));
        }
    }
    for schema in &change.remove_sources {
        if sources.remove(&fold_name(schema)).is_none() {
            let message =
                format!("schema '{schema}' of the share has no namespace or prefix to remove");
            return Err(AdminError::new(ErrorClass::NotFound, "NoSuchTable", message));
        }
        edit.remove_source(schema)?;
    }
    let mut added = Vec::new();
    for new in &change.add_sources {
        let schema = &new.schema;
        let folded = fold_name(&new.schema);
        if sources.contains_key(&folded) || added.contains(&folded) {
            let message = format!("schema '{schema}' already shares a namespace or prefix");
            let remedy = format!(
                "use another schema, or pass `--remove {}` to replace it",
                shell_word(&format!("{schema}/*"))
            );
            return Err(AdminError::new(ErrorClass::AlreadyExists, "AlreadyExists", message)
                .with_remedy(remedy));
        }
        added.push(folded);
        let mut source = source::parse(&new.source)?;
        alterations.alter_source(schema, &mut source)?;
        edit.add_source(schema, source).await?;
    }
    for (folded, (schema, old)) in sources {
        let own = source::own(&old)?;
        let mut new = own.clone();
        let options = alterations.alter_source(&schema, &mut new)?;
        source::exclude(&mut new, exclusions.get(&folded).map_or(&[], Vec::as_slice))?;
        if new != own || !options.is_empty() || edit.changes_rule() {
            Box::pin(edit.alter_source(&schema, &old, new, &options)).await?;
        }
    }
    Ok(())
}

/// The alterations of a request. One that matches nothing is an error: its sender believes that something is restricted.
struct Alterations<'a>(Vec<Pending<'a>>);

struct Pending<'a> {
    alteration: &'a Alteration,
    /// Folded.
    schema: Option<String>,
    name: Option<String>,
    met_table: bool,
    met_source: bool,
    /// Patterns of `unexclude` that no source had so far.
    unknown_patterns: Vec<&'a String>,
}

impl Pending<'_> {
    fn is_for(&self, schema: &str, name: Option<&str>) -> bool {
        self.schema.as_deref().is_none_or(|own| own == schema)
            && self.name.as_deref().is_none_or(|own| Some(own) == name)
    }
}

impl<'a> Alterations<'a> {
    fn new(all: &'a [Alteration]) -> Result<Self, AdminError> {
        if all.len() > ALTERATIONS_MAX {
            return Err(AdminError::invalid(format!(
                "a request can have at most {ALTERATIONS_MAX} alterations"
            )));
        }
        if all.iter().any(|one| one.name.is_some() && one.schema.is_none()) {
            return Err(AdminError::invalid("an alteration with `name` needs `schema`"));
        }
        let pending = all.iter().map(|alteration| Pending {
            alteration,
            schema: alteration.schema.as_deref().map(fold_name),
            name: alteration.name.as_deref().map(fold_name),
            met_table: false,
            met_source: false,
            unknown_patterns: alteration.unexclude.iter().collect(),
        });
        Ok(Self(pending.collect()))
    }

    /// The share's tables that they, or a change of its rule, may apply to.
    fn tables(&self, edit: &Edit<'_>) -> Result<Vec<SharedTable>, AdminError> {
        let names: Option<BTreeSet<_>> =
            self.0.iter().map(|one| one.schema.as_ref().zip(one.name.as_ref())).collect();
        let Some(names) = names.filter(|_| !edit.changes_rule()) else {
            return Ok(edit.view.tables(edit.id, None, usize::MAX)?);
        };
        let mut tables = Vec::new();
        for (schema, name) in names {
            tables.extend(edit.view.table(edit.id, schema, name)?);
        }
        Ok(tables)
    }

    /// The schemas and names that they give, and that no table has had so far.
    fn unmet(&self) -> BTreeSet<(&'a str, &'a str)> {
        let unmet = self.0.iter().filter(|one| !one.met_table).map(|one| one.alteration);
        unmet.filter_map(|one| one.schema.as_deref().zip(one.name.as_deref())).collect()
    }

    /// Whether one is for this table alone.
    fn names(&self, schema: &str, name: &str) -> bool {
        let schema = fold_name(schema);
        let name = fold_name(name);
        self.0.iter().any(|one| one.name.is_some() && one.is_for(&schema, Some(&name)))
    }

    fn of_table(&mut self, schema: &str, name: &str) -> TableOptionsView {
        let schema = fold_name(schema);
        let name = fold_name(name);
        let mut options = TableOptionsView::default();
        for one in self.0.iter_mut().filter(|one| one.is_for(&schema, Some(&name))) {
            one.met_table = true;
            options = one.alteration.options.or(&options);
        }
        options
    }

    /// Alters a source, and returns the options that were given for it.
    fn alter_source(
        &mut self,
        schema: &str,
        source: &mut SchemaSource,
    ) -> Result<TableOptionsView, AdminError> {
        let folded = fold_name(schema);
        let mut options = TableOptionsView::default();
        for one in self.0.iter_mut().filter(|one| one.is_for(&folded, None)) {
            one.met_source = true;
            one.unknown_patterns.retain(|pattern| !source.exclude.contains(pattern));
            source.exclude.retain(|pattern| !one.alteration.unexclude.contains(pattern));
            source::exclude(source, &one.alteration.exclude)?;
            options = one.alteration.options.or(&options);
        }
        source::change_options(source, &options)
            .map_err(|error| error.about(&format!("'{schema}.*'")))?;
        Ok(options)
    }

    fn finish(self) -> Result<(), AdminError> {
        for one in self.0 {
            let Alteration { schema, name, exclude, .. } = one.alteration;
            let target =
                format!("{}.{}", schema.as_deref().unwrap_or("*"), name.as_deref().unwrap_or("*"));
            let info = "`lakeport table share info ALIAS/SHARE` shows what the share has";
            if !one.met_table && !one.met_source {
                let message = format!("the share has no table '{target}'");
                return Err(AdminError::new(ErrorClass::NotFound, "NoSuchTable", message)
                    .with_remedy(info)
                    .with_code(Code::TableNotInShare));
            }
            if !one.met_source && !exclude.is_empty() {
                let message = format!(
                    "exclusions apply to a shared namespace or prefix, and '{target}' has none"
                );
                return Err(AdminError::invalid(message)
                    .with_remedy("remove a single table with --remove SCHEMA/TABLE"));
            }
            if let Some(pattern) = one.unknown_patterns.first() {
                return Err(AdminError::invalid(format!(
                    "'{target}' has no exclusion '{pattern}'"
                ))
                .with_remedy(info));
            }
        }
        Ok(())
    }
}

//! Compares a share with its configuration, and exports it.

use super::Names;
use super::diff::Diff;
use crate::access::widens_by_discovery;
use crate::error::AdminError;
use crate::shares::edit::Edit;
use crate::shares::terms::{Terms, base_of, folder_url, parse_folder, refuse_empty, sets_filters};
use crate::shares::view::table_view;
use crate::shares::{rule, source};
use lakeport_admin_api::{
    IcebergTableRef, SchemaConfig, ShareConfig, ShareView, SourceView, StartVersion, TableConfig,
    TableOptionsView, TableRef, TableView, VolumeConfig,
};
use lakeport_diagnostics::{Advice, Warning};
use lakeport_metadata::control::limits::{
    SCHEMAS_PER_SHARE_MAX, TABLES_PER_SHARE_MAX, VOLUMES_PER_SHARE_MAX,
};
use lakeport_metadata::control::{OwnOptions, SchemaSource, Share, SharedTable, fold_name};
use lakeport_sharing_policy::access::exemption::{has_restrictions, needs_exemption};
use lakeport_sharing_policy::access::sources::recorded_name;
use lakeport_sharing_policy::access::withheld::withheld_names;
use serde_json::json;
use std::collections::BTreeMap;

pub(super) fn export(share: ShareView) -> ShareConfig {
    let schemas = share.schemas.into_iter().map(|schema| {
        let tables = schema.tables.iter().filter(|table| table.is_declared());
        let volumes = schema.volumes.into_iter().map(|volume| VolumeConfig {
            location: folder_url(&volume.bucket, &volume.location),
            name: volume.name,
        });
        SchemaConfig {
            name: schema.name,
            description: schema.description,
            source: schema.source.map(|source| SourceView {
                options: schema.source_own_options.unwrap_or(source.options),
                ..source
            }),
            tables: tables.map(table_config).collect(),
            volumes: volumes.collect(),
        }
    });
    ShareConfig {
        name: share.name,
        description: share.description,
        publish: share.publish,
        notice: share.notice,
        prune_before_copy: share.prune_before_copy.filter(|is_on| *is_on),
        rule: share.rule,
        schemas: schemas.collect(),
    }
}

pub(super) fn table_config(table: &TableView) -> TableConfig {
    let mut config = TableConfig {
        name: table.name.clone(),
        options: table.without_rule().clone(),
        ..TableConfig::default()
    };
    match table.source.clone() {
        TableRef::Delta { bucket, location } => config.delta = Some(folder_url(&bucket, &location)),
        TableRef::Uniform { warehouse, namespace, table, leave_out_columns } => {
            config.iceberg =
                Some(IcebergTableRef { warehouse, namespace, table, leave_out_columns });
        }
        TableRef::Other(_) => {}
    }
    config
}

fn table_ref(table: &TableConfig) -> Result<TableRef, AdminError> {
    match (&table.delta, table.iceberg.clone()) {
        (Some(url), None) => {
            let (bucket, location) = parse_folder(url)?;
            Ok(TableRef::Delta { bucket: bucket.to_owned(), location: location.to_owned() })
        }
        (None, Some(IcebergTableRef { warehouse, namespace, table, leave_out_columns })) => {
            Ok(TableRef::Uniform { warehouse, namespace, table, leave_out_columns })
        }
        _ => Err(AdminError::invalid("a table needs exactly one of `delta` and `iceberg`")),
    }
}

/// Adds the steps that make a share match its configuration, which is at `path`.
pub(super) async fn plan(
    edit: &mut Edit<'_>,
    diff: &mut Diff,
    existing: Option<&Share>,
    wanted: &ShareConfig,
    path: &str,
) -> Result<(), AdminError> {
    check_sizes(wanted).map_err(|error| error.at(path))?;
    let publishing =
        edit.set_publishing(wanted.publish.as_deref()).await.map_err(|error| error.at(path))?;
    let rule = edit.set_rule(wanted.rule.as_ref(), true).await.map_err(|error| error.at(path))?;
    edit.set_pruning(wanted.prune_before_copy).await?;
    let mut new =
        json!({ "description": wanted.description, "publish": publishing.text(), "rule": rule });
    let mut old = existing.map(|old| {
        let rule = old.rule.as_ref().map(rule::view_of);
        json!({ "description": old.description, "publish": old.publishing.text(), "rule": rule })
    });
    if let Some(prunes) = wanted.prune_before_copy {
        new["pruneBeforeCopy"] = prunes.into();
        old.iter_mut().for_each(|old| {
            old["pruneBeforeCopy"] = existing.map(|share| share.prunes_before_copy).into()
        });
    }
    if let Some(notice) = &wanted.notice {
        edit.set_notice(Some(notice.as_str())).map_err(|error| error.at(path))?;
        new["notice"] = notice.as_str().into();
        if let Some((old, share)) = old.as_mut().zip(existing) {
            old["notice"] = share.notice.as_ref().map_or("", |old| old.text.as_str()).into();
        }
    }
    match old {
        None => diff.create("share", &wanted.name, &new),
        Some(old) if old != new => diff.update("share", &wanted.name, &old, &new),
        Some(_) => {}
    }
    edit.describe(&wanted.description).map_err(|error| error.at(path))?;
    let had_restrictions = has_restrictions(edit.view, edit.id)?;
    let withholds_unrestricted = wanted.rule.is_none()
        && wanted
            .schemas
            .iter()
            .any(|schema| schema.tables.iter().any(|table| sets_filters(&table.options)));
    let mut names = Names::default();
    for (i, schema) in wanted.schemas.iter().enumerate() {
        let path = format!("{path}.schemas[{i}]");
        names.add("schema", &schema.name, &path)?;
        let mut plan = SchemaPlan {
            edit: &mut *edit,
            diff: &mut *diff,
            name: format!("{}.{}", wanted.name, schema.name),
            wanted: schema,
            had_restrictions,
            withholds_unrestricted,
        };
        Box::pin(plan.all(&path)).await?;
    }
    let view = edit.view;
    for schema in view.schemas(edit.id, None, usize::MAX)? {
        if !names.has(&schema.name) {
            let name = format!("{}.{}", wanted.name, schema.name);
            for table in view.tables_of_schema(edit.id, &schema.name, None, usize::MAX)? {
                diff.remove("table", &format!("{name}.{}", table.name));
                edit.remember(&table, table.is_declared())?;
            }
            for volume in view.volumes_of_schema(edit.id, &schema.name, None, usize::MAX)? {
                diff.remove("volume", &format!("{name}.{}", volume.name));
            }
            diff.remove("schema", &name);
            edit.remove_schema(&schema.name);
        }
    }
    Ok(())
}

fn check_sizes(share: &ShareConfig) -> Result<(), AdminError> {
    let sum = |count: fn(&SchemaConfig) -> usize| share.schemas.iter().map(count).sum::<usize>();
    for (what, n, max) in [
        ("schemas", share.schemas.len(), SCHEMAS_PER_SHARE_MAX),
        ("tables", sum(|schema| schema.tables.len()), TABLES_PER_SHARE_MAX),
        ("volumes", sum(|schema| schema.volumes.len()), VOLUMES_PER_SHARE_MAX),
    ] {
        if n > max as usize {
            return Err(AdminError::invalid(format!(
                "the share has {n} {what}; the limit is {max}"
            )));
        }
    }
    Ok(())
}

struct SchemaPlan<'p, 'a> {
    edit: &'p mut Edit<'a>,
    diff: &'p mut Diff,
    /// `SHARE.SCHEMA`
    name: String,
    wanted: &'p SchemaConfig,
    /// Whether the share's unrestricted tables count as exempt so far.
    had_restrictions: bool,
    /// Whether the configuration is known to keep unrestricted sources from discovering new tables.
    withholds_unrestricted: bool,
}

impl SchemaPlan<'_, '_> {
    /// `SHARE.SCHEMA.NAME`
    fn qualified(&self, name: &str) -> String {
        format!("{}.{name}", self.name)
    }

    async fn all(&mut self, path: &str) -> Result<(), AdminError> {
        let view = self.edit.view;
        let share = self.edit.id;
        let wanted = self.wanted;
        let existing = view.schema(share, &wanted.name)?;
        let old = existing.as_ref().map(|schema| schema.description.as_str());
        self.diff.describe("schema", &self.name, old, &wanted.description);
        self.edit.put_schema(&wanted.name, &wanted.description).map_err(|error| error.at(path))?;
        let tables = view.tables_of_schema(share, &wanted.name, None, usize::MAX)?.into_iter();
        let mut tables: BTreeMap<_, _> =
            tables.filter(|t| t.is_declared()).map(|t| (fold_name(&t.name), t)).collect();
        let volumes = view.volumes_of_schema(share, &wanted.name, None, usize::MAX)?.into_iter();
        let mut volumes: BTreeMap<_, _> = volumes
            .map(|v| {
                (
                    fold_name(&v.name),
                    VolumeConfig { location: folder_url(&v.bucket, &v.location), name: v.name },
                )
            })
            .collect();
        let mut names = Names::default();
        let mut discovered = Vec::new();
        for (i, table) in wanted.tables.iter().enumerate() {
            let path = format!("{path}.tables[{i}]");
            names.add("table", &table.name, &path)?;
            let old = tables.remove(&fold_name(&table.name));
            match old {
                Some(old) if old.discovered => {
                    self.edit.alter_later(&old);
                    discovered.push((old, table, path));
                }
                _ => self.table(old.as_ref(), table).await.map_err(|error| error.at(&path))?,
            }
        }
        for (i, volume) in wanted.volumes.iter().enumerate() {
            let path = format!("{path}.volumes[{i}]");
            names.add("table or volume", &volume.name, &path)?;
            let old = volumes.remove(&fold_name(&volume.name));
            self.volume(old.as_ref(), volume).await.map_err(|error| error.at(&path))?;
        }
        for table in tables.values() {
            self.edit.remove_table(&wanted.name, &table.name);
            self.diff.remove("table", &self.qualified(&table.name));
            if !self.leave_to_source(table)? {
                self.edit.remember(table, true)?;
            }
        }
        for volume in volumes.values() {
            self.edit.remove_volume(&wanted.name, &volume.name);
            self.diff.remove("volume", &self.qualified(&volume.name));
        }
        let old = existing.and_then(|schema| schema.source);
        self.source(old.as_ref(), wanted.source.as_ref())
            .await
            .map_err(|error| error.at(&format!("{path}.source")))?;
        // A listed table has exactly the listed options, whatever its source has now.
        for (old, table, path) in discovered {
            let old = Some(&old).filter(|old| !self.edit.is_removed(&old.schema, &old.name));
            self.table(old, table).await.map_err(|error| error.at(&path))?;
        }
        Ok(())
    }

    /// A table that is no longer listed stays shared if the schema's source has it. Returns whether that is so.
    fn leave_to_source(&mut self, table: &SharedTable) -> Result<bool, AdminError> {
        let given = self.wanted.source.as_ref();
        let Some(whole) = given.and_then(|given| source::parse(given).ok()) else {
            return Ok(false);
        };
        let own = source::name_in(self.edit.view, &whole, &table.source)?;
        if own
            .as_deref()
            .or(recorded_name(&whole, &table.source))
            .is_none_or(|name| source::is_excluded(&whole, name))
        {
            return Ok(false);
        }
        let keeps_exemption = table.discovered && needs_exemption(&table.options);
        if self.withholds_unrestricted
            && !keeps_exemption
            && whole.options.as_ref().is_none_or(needs_exemption)
        {
            return Ok(true);
        }
        let mut names = withheld_names(self.edit.view, &whole, table)?;
        if table.options.view.is_none() {
            names.extend(own);
        }
        names.retain(|name| !source::is_excluded(&whole, name));
        for name in names {
            self.diff.consequences.push(format!(
                "The table {}.{name} stays shared, with the options of the schema's source. To withhold it, add it to `exclude`.",
                self.name
            ));
            let widens =
                widens_by_discovery(self.edit.view, &self.qualified(&name), table, &whole)?;
            self.diff.widens.extend(widens);
        }
        Ok(true)
    }

    async fn table(
        &mut self,
        old: Option<&SharedTable>,
        wanted: &TableConfig,
    ) -> Result<(), AdminError> {
        let schema = self.wanted.name.as_str();
        let name = self.qualified(&wanted.name);
        let source = table_ref(wanted)?;
        refuse_empty(&wanted.options)?;
        let config = |terms: Terms, base: &OwnOptions| {
            terms
                .declared(base)
                .map(|terms| TableConfig { options: terms.view(), ..wanted.clone() })
        };
        let Some(old) = old else {
            let terms =
                self.edit.add_table(schema, &wanted.name, &source, &wanted.options, false).await?;
            self.diff.create("table", &name, &config(terms, &OwnOptions::default())?);
            return Ok(());
        };
        let mut base = base_of(old, self.edit.source_of(schema)?.as_ref());
        let declared = Terms::of_table(old).declared(&base)?;
        let options = declared.view();
        let old_view = TableView { options, ..table_view(self.edit.view, old)? };
        let terms = if old_view.source == source {
            if old_view.removed && wanted.options.by_name != Some(true) {
                self.diff.warnings.push(Warning::new(Advice::TableNotShared, format!(
                    "{name} was dropped from the catalog: to share a new table of that name, apply once without it"
                )));
            }
            let terms = Terms::new(&wanted.options, false, old.source.is_delta())?;
            let mut change = terms.change_from(&declared);
            if wanted.options.start_version == Some(StartVersion::Current) {
                change.start_version =
                    (!old.options.start_was_current).then_some(StartVersion::Current);
            }
            // An export marks the tables that count as exempt.
            let only_exempt =
                TableOptionsView { exempt: Some(true), ..TableOptionsView::default() };
            if change == only_exempt
                && self.had_restrictions
                && needs_exemption(&old.options)
                && !self.edit.changes_rule()
            {
                change.exempt = None;
            }
            if change.is_empty() {
                if self.edit.changes_rule() || old.discovered {
                    self.edit.alter_table(old, &change).await?;
                }
                return Ok(());
            }
            change.absent_columns.clone_from(&wanted.options.absent_columns);
            change.history = Some(terms.history);
            self.edit.alter_table(old, &change).await?
        } else {
            base = OwnOptions::default();
            self.edit.withhold(old, true)?;
            self.edit.add_table(schema, &wanted.name, &source, &wanted.options, false).await?
        };
        self.diff.update("table", &name, &table_config(&old_view), &config(terms, &base)?);
        Ok(())
    }

    async fn volume(
        &mut self,
        old: Option<&VolumeConfig>,
        wanted: &VolumeConfig,
    ) -> Result<(), AdminError> {
        let schema = self.wanted.name.as_str();
        let name = self.qualified(&wanted.name);
        let (bucket, location) = parse_folder(&wanted.location)?;
        match old {
            Some(old) if old.location == folder_url(bucket, location) => return Ok(()),
            Some(old) => {
                self.edit.remove_volume(schema, &old.name);
                self.diff.update("volume", &name, old, wanted);
            }
            None => self.diff.create("volume", &name, wanted),
        }
        self.edit.add_volume(schema, &wanted.name, bucket, location).await
    }

    async fn source(
        &mut self,
        old: Option<&SchemaSource>,
        wanted: Option<&SourceView>,
    ) -> Result<(), AdminError> {
        let schema = self.wanted.name.as_str();
        let name = self.qualified("*");
        let Some(wanted) = wanted else {
            if old.is_some() {
                self.diff.remove("source", &name);
                self.edit.remove_source(schema)?;
            }
            return Ok(());
        };
        refuse_empty(&wanted.options)?;
        let new = source::parse(wanted)?;
        let new_view = source::view_of(&new);
        let Some(old) = old else {
            self.diff.create("source", &name, &new_view);
            return self.edit.add_source(schema, new).await;
        };
        let old_view = source::view_of(&source::own(old)?);
        if old_view != new_view {
            self.diff.update("source", &name, &old_view, &new_view);
        } else if !self.edit.changes_rule() {
            return Ok(());
        }
        if source::source_location(old) != source::source_location(&new) {
            return self.edit.add_source(schema, new).await;
        }
        let mut change = Terms::of_source(&new).change_from(&Terms::of_source(&source::own(old)?));
        change.absent_columns = (old_view.options != new_view.options)
            .then(|| wanted.options.absent_columns.clone().unwrap_or_default());
        let new = SchemaSource { bucket_id: old.bucket_id, ..new };
        Box::pin(self.edit.alter_source(schema, old, new, &change)).await
    }
}

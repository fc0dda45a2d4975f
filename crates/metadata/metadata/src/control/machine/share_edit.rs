//! The schemas, tables and volumes of one share while a command edits them.

mod publishing;
mod timeline;

use super::breaks::FormerTables;
use super::change::{Change, Stop, refuse};
use super::nodes::feature_level;
use super::{bound_tables, check, history};
use crate::control::keys as key;
use crate::control::level::PROTECTION;
use crate::control::limits::{
    LOCATION_BYTES_MAX, NAMESPACE_LEVELS_MAX, SCHEMA_SOURCE_BYTES_MAX, SCHEMAS_PER_SHARE_MAX,
    SHARED_TABLES_MAX, TABLE_OPTIONS_BYTES_MAX, TABLES_PER_SHARE_MAX, VOLUMES_PER_SHARE_MAX,
    WITHHELD_PER_SHARE_MAX,
};
use crate::control::names::{check_shared_name, fold_name};
use crate::control::rows::{decode, scan};
use bytes::Bytes;
use lakeport_proto::control::{
    AlterTable, BoundBucket, BucketRow, NewSchema, NewTable, Reason, SchemaRow, SetSchemaSource,
    ShareRow, SharedView, TableIdRow, TableName, TableOptions, TableRow, VolumeRow, WithheldRow,
    new_table, table_row,
};
use lakeport_types::BucketName;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

pub(super) struct ShareEdit<'c, 'a> {
    change: &'c mut Change<'a>,
    share_id: Uuid,
    share: &'c mut ShareRow,
    revision: u64,
    /// Folded names of schemas that lost a table and may have to go.
    lost_tables: BTreeSet<String>,
    /// By id. One that this command adds again stays published.
    removed: BTreeMap<Bytes, TableRow>,
    former: FormerTables,
}

impl<'c, 'a> ShareEdit<'c, 'a> {
    pub(super) fn new(
        change: &'c mut Change<'a>,
        share_id: Uuid,
        share: &'c mut ShareRow,
        revision: u64,
    ) -> Self {
        Self {
            change,
            share_id,
            share,
            revision,
            lost_tables: BTreeSet::new(),
            removed: BTreeMap::new(),
            former: FormerTables::new(share_id),
        }
    }

    /// Takes away schemas that were there only for their tables and have none left.
    pub(super) fn finish(self) -> Result<(), Stop> {
        for name in &self.lost_tables {
            let key = key::schema(self.share_id, name);
            let schema: Option<SchemaRow> = self.change.lookup("schema", &key)?;
            if schema.is_some_and(|s| {
                s.n_tables == 0 && s.n_volumes == 0 && s.source.is_none() && !s.kept_when_empty
            }) {
                self.change.delete(&key);
                self.share.n_schemas -= 1;
            }
        }
        Ok(())
    }

    /// Adds a schema, or gives one that is there a new description.
    pub(super) fn add_schema(&mut self, new: NewSchema) -> Result<(), Stop> {
        check::description(&new.description)?;
        let mut row = self.schema_for(&new.name)?;
        row.kept_when_empty = true;
        row.description = new.description;
        self.change.put(&key::schema(self.share_id, &new.name), &row);
        Ok(())
    }

    /// Removes a schema with its tables and volumes.
    pub(super) fn remove_schema(&mut self, name: &str) -> Result<(), Stop> {
        let schema_key = key::schema(self.share_id, name);
        let _: SchemaRow = self.change.get("schema", &schema_key, Reason::NoSuchSchema, name)?;
        let prefix = key::tables_of_schema(self.share_id, name);
        for (table_key, value) in scan(self.change.rows(), &prefix, None, usize::MAX)? {
            let row: TableRow = decode("shared table", &table_key, value)?;
            self.delete_table(&table_key, &row)?;
        }
        let prefix = key::volumes_of_schema(self.share_id, name);
        for (volume_key, value) in scan(self.change.rows(), &prefix, None, usize::MAX)? {
            let row: VolumeRow = decode("volume", &volume_key, value)?;
            self.delete_volume(&volume_key, &row);
        }
        self.change.delete(&schema_key);
        self.share.n_schemas -= 1;
        Ok(())
    }

    /// Sets or clears the source of a schema, which is created if necessary.
    pub(super) fn set_source(&mut self, set: SetSchemaSource) -> Result<(), Stop> {
        if let Some(source) = &set.source {
            check_folder(&source.bucket, &source.prefix)?;
            check::at_most("the source", source.encoded_len(), SCHEMA_SOURCE_BYTES_MAX)?;
        }
        let mut row = self.schema_for(&set.schema)?;
        row.source = set.source;
        self.change.put(&key::schema(self.share_id, &set.schema), &row);
        self.lost_tables.insert(fold_name(&set.schema));
        Ok(())
    }

    pub(super) fn add_volume(&mut self, mut row: VolumeRow) -> Result<(), Stop> {
        let volume_id = check::id("volume", &row.volume_id)?;
        check::named("volume", &row.name, check_shared_name(&row.name))?;
        check::description(&row.description)?;
        check_folder(&row.bucket, &row.location)?;
        let mut schema = self.schema_for(&row.schema)?;
        self.check_name_is_free(&schema.name, &row.name)?;
        let id_key = key::uuid(key::VOLUME_ID, volume_id);
        if self.change.exists(&id_key)? {
            let detail = format!("the volume id {volume_id} is taken");
            return Err(refuse(Reason::AlreadyExists, detail));
        }
        if self.share.n_volumes >= VOLUMES_PER_SHARE_MAX {
            let detail =
                format!("the share has reached the limit of {VOLUMES_PER_SHARE_MAX} volumes");
            return Err(refuse(Reason::LimitReached, detail));
        }
        self.change.grow(|c| &mut c.n_shared_tables, SHARED_TABLES_MAX, "shared tables")?;
        self.share.n_volumes += 1;
        schema.n_volumes += 1;
        self.change.put(&key::schema(self.share_id, &row.schema), &schema);
        row.schema = schema.name;
        row.generation = self.revision;
        row.added_ms = self.change.now_ms();
        row.bucket_id = self.bind(&row.bucket)?.map_or(0, |bound| bound.bucket_id);
        let id_row = TableIdRow {
            share_id: Bytes::copy_from_slice(self.share_id.as_bytes()),
            schema: row.schema.clone(),
            name: row.name.clone(),
            generation: row.generation,
        };
        self.change.put(&id_key, &id_row);
        self.change.put(&key::volume(self.share_id, &row.schema, &row.name), &row);
        Ok(())
    }

    pub(super) fn remove_volume(&mut self, name: &TableName) -> Result<(), Stop> {
        let volume_key = key::volume(self.share_id, &name.schema, &name.table);
        let full_name = format!("{}.{} in the share", name.schema, name.table);
        let row: VolumeRow =
            self.change.get("volume", &volume_key, Reason::NoSuchTable, full_name)?;
        self.delete_volume(&volume_key, &row);
        let mut schema = self.schema_for(&name.schema)?;
        schema.n_volumes -= 1;
        self.change.put(&key::schema(self.share_id, &name.schema), &schema);
        self.lost_tables.insert(fold_name(&name.schema));
        Ok(())
    }

    pub(super) fn add_table(&mut self, new: NewTable) -> Result<(), Stop> {
        let table_id = check::id("table", &new.table_id)?;
        check::named("table", &new.name, check_shared_name(&new.name))?;
        check::description(&new.description)?;
        check_options(new.options.as_ref())?;
        let mut source = checked_source(new.source)?;
        if let table_row::Source::Uniform(uniform) = &mut source {
            bound_tables::bind(self.change, uniform, self.revision)?;
        }
        let mut schema = self.schema_for(&new.schema)?;
        let table_key = key::table(self.share_id, &new.schema, &new.name);
        self.check_name_is_free(&schema.name, &new.name)?;
        let id_key = key::uuid(key::TABLE_ID, table_id);
        if self.change.exists(&id_key)? {
            let detail = format!("the table id {table_id} is taken");
            return Err(refuse(Reason::AlreadyExists, detail));
        }
        if self.share.n_tables >= TABLES_PER_SHARE_MAX {
            let detail =
                format!("the share has reached the limit of {TABLES_PER_SHARE_MAX} tables");
            return Err(refuse(Reason::LimitReached, detail));
        }
        self.change.grow(|c| &mut c.n_shared_tables, SHARED_TABLES_MAX, "shared tables")?;
        self.share.n_tables += 1;
        schema.n_tables += 1;
        self.change.put(&key::schema(self.share_id, &new.schema), &schema);
        let mut buckets = Vec::new();
        for name in bucket_names(Some(&source), new.options.as_ref()) {
            buckets.extend(self.bind(name)?);
        }
        // Discovery may have read the table before its bucket was replaced.
        if let Some(whole) = schema.source.as_ref().filter(|_| new.discovered) {
            for bound in buckets.iter_mut().filter(|b| b.name == whole.bucket) {
                bound.bucket_id = whole.bucket_id;
            }
        }
        let old = self.removed.remove(&new.table_id);
        let mut row = TableRow {
            buckets,
            table_id: Bytes::copy_from_slice(table_id.as_bytes()),
            schema: schema.name,
            name: new.name,
            source: Some(source),
            history: new.history,
            start_version: new.start_version,
            generation: self.revision,
            added_ms: self.change.now_ms(),
            description: new.description,
            options: new.options,
            discovered: new.discovered,
            publishing: self.share.publishing.clone(),
            published: old.as_ref().and_then(|old| old.published.clone()),
            timeline: None,
        };
        row.timeline = self.timeline_after(old.as_ref(), &row);
        match &old {
            Some(old) => self.number_after(old, &mut row),
            None => self.former.number(self.change, self.share, &table_key, &mut row)?,
        }
        history::link(self.change, &row, true);
        self.put_table(&table_key, &row);
        Ok(())
    }

    pub(super) fn remove_table(&mut self, name: &TableName) -> Result<(), Stop> {
        let (table_key, row) = self.get_table(&name.schema, &name.table)?;
        self.delete_table(&table_key, &row)?;
        let schema_key = key::schema(self.share_id, &name.schema);
        let missing = Reason::NoSuchSchema;
        let mut schema: SchemaRow =
            self.change.get("schema", &schema_key, missing, &name.schema)?;
        schema.n_tables -= 1;
        self.change.put(&schema_key, &schema);
        self.lost_tables.insert(fold_name(&name.schema));
        Ok(())
    }

    pub(super) fn alter_table(&mut self, alter: AlterTable) -> Result<(), Stop> {
        check::description(&alter.description)?;
        let (table_key, mut row) = self.get_table(&alter.schema, &alter.table)?;
        check_options(alter.options.as_ref())?;
        let old = row.clone();
        // Older nodes apply commands without options too, and always change the generation.
        let shares_the_same = alter.options.is_some()
            && (row.history, row.start_version) == (alter.history, alter.start_version)
            && for_recipients(row.options.as_ref()) == for_recipients(alter.options.as_ref());
        if !shares_the_same {
            row.generation = self.revision;
        }
        row.history = alter.history;
        row.start_version = alter.start_version;
        row.description = alter.description;
        if let Some(options) = &alter.options {
            // Only a bucket that the table did not have yet is bound: no other change may make it follow a later one.
            let old = bucket_names(row.source.as_ref(), row.options.as_ref());
            let new = bucket_names(row.source.as_ref(), Some(options));
            row.buckets.retain(|bound| new.contains(bound.name.as_str()));
            for name in new.difference(&old) {
                row.buckets.extend(self.bind(name)?);
            }
        }
        row.options = alter.options.or(row.options);
        row.timeline = self.timeline_after(Some(&old), &row);
        self.number_after(&old, &mut row);
        self.put_table(&table_key, &row);
        Ok(())
    }

    /// Deletes and puts the rows of withheld tables.
    pub(super) fn withhold(
        &mut self,
        released: &[Bytes],
        rows: &[WithheldRow],
    ) -> Result<(), Stop> {
        let share = self.share_id;
        let key_of = |id: &Bytes| {
            check::id("table", id).map(|id| key::uuid_pair(key::WITHHELD_TABLE, share, id))
        };
        for id in released {
            self.change.delete(&key_of(id)?);
        }
        for row in rows {
            let table = row.table.clone().unwrap_or_default();
            checked_source(table.source)?;
            self.change.put(&key_of(&table.table_id)?, row);
        }
        let all = key::uuid(key::WITHHELD_TABLE, share);
        if !rows.is_empty()
            && self.change.count(&all, WITHHELD_PER_SHARE_MAX + 1)? > WITHHELD_PER_SHARE_MAX
        {
            let detail = format!(
                "the share has reached the limit of {WITHHELD_PER_SHARE_MAX} removed and excluded tables"
            );
            return Err(refuse(Reason::LimitReached, detail));
        }
        Ok(())
    }

    /// The bucket that has a name now, from the level on at which shares record it.
    fn bind(&self, name: &str) -> Result<Option<BoundBucket>, Stop> {
        if feature_level(self.change)? < PROTECTION {
            return Ok(None);
        }
        let bucket_key = key::name(key::BUCKET, name);
        let bucket: Option<BucketRow> = self.change.lookup("bucket", &bucket_key)?;
        Ok(bucket.map(|bucket| BoundBucket { name: bucket.name, bucket_id: bucket.bucket_id }))
    }

    fn check_name_is_free(&self, schema: &str, name: &str) -> Result<(), Stop> {
        let share = self.share_id;
        if self.change.exists(&key::table(share, schema, name))?
            || self.change.exists(&key::volume(share, schema, name))?
        {
            let detail = format!("{schema}.{name} is already in the share");
            return Err(refuse(Reason::TableExists, detail));
        }
        Ok(())
    }

    /// The schema with this name, made when it is not there.
    fn schema_for(&mut self, name: &str) -> Result<SchemaRow, Stop> {
        let there = self.change.lookup("schema", &key::schema(self.share_id, name))?;
        if let Some(there) = there {
            return Ok(there);
        }
        check::named("schema", name, check_shared_name(name))?;
        if self.share.n_schemas >= SCHEMAS_PER_SHARE_MAX {
            let detail =
                format!("the share has reached the limit of {SCHEMAS_PER_SHARE_MAX} schemas");
            return Err(refuse(Reason::LimitReached, detail));
        }
        self.share.n_schemas += 1;
        Ok(SchemaRow { name: name.to_owned(), ..SchemaRow::default() })
    }

    fn get_table(&self, schema: &str, table: &str) -> Result<(Vec<u8>, TableRow), Stop> {
        let table_key = key::table(self.share_id, schema, table);
        let name = format!("{schema}.{table} in the share");
        let row = self.change.get("table", &table_key, Reason::NoSuchTable, name)?;
        Ok((table_key, row))
    }

    fn put_table(&mut self, table_key: &[u8], row: &TableRow) {
        let id_row = TableIdRow {
            share_id: Bytes::copy_from_slice(self.share_id.as_bytes()),
            schema: row.schema.clone(),
            name: row.name.clone(),
            generation: row.generation,
        };
        self.change.put(&key::hash(key::TABLE_ID, &row.table_id), &id_row);
        self.change.put(table_key, row);
    }

    fn delete_table(&mut self, table_key: &[u8], row: &TableRow) -> Result<(), Stop> {
        self.removed.insert(row.table_id.clone(), row.clone());
        history::link(self.change, row, false);
        self.change.shrink(|c| &mut c.n_shared_tables);
        self.share.n_tables -= 1;
        self.change.delete(&key::hash(key::TABLE_ID, &row.table_id));
        self.change.delete(table_key);
        self.former.remember(self.change, table_key, row)
    }

    fn delete_volume(&mut self, volume_key: &[u8], row: &VolumeRow) {
        self.change.shrink(|c| &mut c.n_shared_tables);
        self.share.n_volumes -= 1;
        self.change.delete(&key::hash(key::VOLUME_ID, &row.volume_id));
        self.change.delete(volume_key);
    }
}

/// The bucket of a table, and those of its allowed locations.
fn bucket_names<'a>(
    source: Option<&'a table_row::Source>,
    options: Option<&'a TableOptions>,
) -> BTreeSet<&'a str> {
    let own = source.map(|source| match source {
        table_row::Source::Delta(delta) => delta.bucket.as_str(),
        table_row::Source::Uniform(uniform) => uniform.warehouse.as_str(),
    });
    let urls = options.into_iter().flat_map(|o| &o.allowed_locations);
    let allowed = urls.filter_map(|url| url.strip_prefix("s3://")?.split('/').next());
    own.into_iter().chain(allowed).collect()
}

/// The options that affect what recipients can read.
fn for_recipients(options: Option<&TableOptions>) -> TableOptions {
    let view = options.and_then(|options| options.view.as_ref()).map(|view| SharedView {
        uuid: view.uuid.clone(),
        columns: view.columns.clone(),
        closed: view.closed,
        ..SharedView::default()
    });
    TableOptions {
        view,
        delete_protection: false,
        maintenance_interval_secs: 0,
        numbering: None,
        by_name: false,
        lineage: None,
        exempt: false,
        inherited: None,
        own: None,
        ..options.cloned().unwrap_or_default()
    }
}

/// The proposer validates them against the table.
fn check_options(options: Option<&TableOptions>) -> Result<(), Stop> {
    // The own options repeat parts of the effective ones, and don't count again.
    let own = options.and_then(|options| options.own.as_ref()).map_or(0, Message::encoded_len);
    let bytes = options.map_or(0, Message::encoded_len) - own;
    check::at_most("the table's option list", bytes, TABLE_OPTIONS_BYTES_MAX)
}

fn checked_source(source: Option<new_table::Source>) -> Result<table_row::Source, Stop> {
    match source {
        Some(new_table::Source::Delta(delta)) => {
            check_folder(&delta.bucket, &delta.location)?;
            if let Some(entry) = &delta.entry {
                check_catalog_name(&entry.warehouse, &entry.namespace, &entry.table)?;
                check::id("table", &entry.uuid)?;
            }
            Ok(table_row::Source::Delta(delta))
        }
        Some(new_table::Source::Uniform(uniform)) => {
            check_catalog_name(&uniform.warehouse, &uniform.namespace, &uniform.table)?;
            if !uniform.table_uuid.is_empty() {
                check::id("table", &uniform.table_uuid)?;
            }
            Ok(table_row::Source::Uniform(uniform))
        }
        None => Err(check::invalid("the source of a table is missing")),
    }
}

/// Whether the bucket and a table in it are there is asked by the proposer.
fn check_folder(bucket: &str, location: &str) -> Result<(), Stop> {
    if let Err(e) = BucketName::new(bucket) {
        return Err(refuse(Reason::InvalidName, e.to_string()));
    }
    check::at_most("the location", location.len(), LOCATION_BYTES_MAX)?;
    if location.starts_with('/') || location.ends_with('/') || location.contains('\0') {
        return Err(check::invalid(
            "a location must not begin or end with a slash, or contain a NUL",
        ));
    }
    Ok(())
}

fn check_catalog_name(warehouse: &str, namespace: &[String], table: &str) -> Result<(), Stop> {
    check::present("the warehouse", warehouse)?;
    check::present("the table", table)?;
    let levels = namespace.len();
    if levels == 0 || levels > NAMESPACE_LEVELS_MAX {
        let detail = format!("a namespace must have 1 to {NAMESPACE_LEVELS_MAX} levels");
        return Err(check::invalid(detail));
    }
    for level in namespace {
        check::present("a level of the namespace", level)?;
    }
    Ok(())
}

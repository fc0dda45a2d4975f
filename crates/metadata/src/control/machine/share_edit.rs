//! The schemas and tables of one share while a command edits them.

use super::change::{Change, Stop, refuse};
use super::{bound_tables, check};
use crate::control::keys as key;
use crate::control::limits::{
    LOCATION_BYTES_MAX, NAMESPACE_LEVELS_MAX, SCHEMAS_PER_SHARE_MAX, SHARED_TABLES_MAX,
    TABLES_PER_SHARE_MAX,
};
use crate::control::names::{check_shared_name, fold_name};
use crate::control::rows::{decode, scan};
use bytes::Bytes;
use lakeport_proto::control::{
    AlterTable, DeltaSource, NewSchema, NewTable, Reason, SchemaRow, ShareRow, TableIdRow,
    TableName, TableRow, UniformSource, new_table, table_row,
};
use lakeport_types::BucketName;
use std::collections::BTreeSet;
use uuid::Uuid;

pub(super) struct ShareEdit<'c, 'a> {
    change: &'c mut Change<'a>,
    share_id: Uuid,
    share: &'c mut ShareRow,
    revision: u64,
    /// Folded names of schemas that lost a table and may have to go.
    lost_tables: BTreeSet<String>,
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
        }
    }

    /// Takes away schemas that were there only for their tables and have none left.
    pub(super) fn finish(self) -> Result<(), Stop> {
        for name in &self.lost_tables {
            let key = key::schema(self.share_id, name);
            let schema: Option<SchemaRow> = self.change.lookup("schema", &key)?;
            if schema.is_some_and(|s| s.n_tables == 0 && !s.kept_when_empty) {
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
        self.change
            .put(&key::schema(self.share_id, &new.name), &row);
        Ok(())
    }

    /// Removes a schema with its tables.
    pub(super) fn remove_schema(&mut self, name: &str) -> Result<(), Stop> {
        let schema_key = key::schema(self.share_id, name);
        let _: SchemaRow = self
            .change
            .get("schema", &schema_key, Reason::NoSuchSchema, name)?;
        let prefix = key::tables_of_schema(self.share_id, name);
        for (table_key, value) in scan(self.change.rows(), &prefix, None, usize::MAX)? {
            let row: TableRow = decode("shared table", &table_key, value)?;
            self.delete_table(&table_key, &row);
        }
        self.change.delete(&schema_key);
        self.share.n_schemas -= 1;
        Ok(())
    }

    pub(super) fn add_table(&mut self, new: NewTable) -> Result<(), Stop> {
        let table_id = check::id("table", &new.table_id)?;
        check::named("table", &new.name, check_shared_name(&new.name))?;
        check::description(&new.description)?;
        let mut source = checked_source(new.source)?;
        if let table_row::Source::Uniform(uniform) = &mut source {
            bound_tables::bind(self.change, uniform, self.revision)?;
        }
        let mut schema = self.schema_for(&new.schema)?;
        let table_key = key::table(self.share_id, &new.schema, &new.name);
        if self.change.exists(&table_key)? {
            let detail = format!("{}.{} is already in the share", schema.name, new.name);
            return Err(refuse(Reason::TableExists, detail));
        }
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
        self.change.grow(
            |c| &mut c.n_shared_tables,
            SHARED_TABLES_MAX,
            "shared tables",
        )?;
        self.share.n_tables += 1;
        schema.n_tables += 1;
        self.change
            .put(&key::schema(self.share_id, &new.schema), &schema);
        let row = TableRow {
            table_id: Bytes::copy_from_slice(table_id.as_bytes()),
            schema: schema.name,
            name: new.name,
            source: Some(source),
            history: new.history,
            start_version: new.start_version,
            generation: self.revision,
            added_ms: self.change.now_ms(),
            description: new.description,
        };
        self.put_table(&table_key, &row);
        Ok(())
    }

    pub(super) fn remove_table(&mut self, name: &TableName) -> Result<(), Stop> {
        let (table_key, row) = self.get_table(&name.schema, &name.table)?;
        self.delete_table(&table_key, &row);
        let schema_key = key::schema(self.share_id, &name.schema);
        let missing = Reason::NoSuchSchema;
        let mut schema: SchemaRow =
            self.change
                .get("schema", &schema_key, missing, &name.schema)?;
        schema.n_tables -= 1;
        self.change.put(&schema_key, &schema);
        self.lost_tables.insert(fold_name(&name.schema));
        Ok(())
    }

    pub(super) fn alter_table(&mut self, alter: AlterTable) -> Result<(), Stop> {
        check::description(&alter.description)?;
        let (table_key, mut row) = self.get_table(&alter.schema, &alter.table)?;
        row.history = alter.history;
        row.start_version = alter.start_version;
        row.description = alter.description;
        row.generation = self.revision;
        self.put_table(&table_key, &row);
        Ok(())
    }

    /// The schema with this name, made when it is not there.
    fn schema_for(&mut self, name: &str) -> Result<SchemaRow, Stop> {
        let there = self
            .change
            .lookup("schema", &key::schema(self.share_id, name))?;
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
        Ok(SchemaRow {
            name: name.to_owned(),
            ..SchemaRow::default()
        })
    }

    fn get_table(&self, schema: &str, table: &str) -> Result<(Vec<u8>, TableRow), Stop> {
        let table_key = key::table(self.share_id, schema, table);
        let name = format!("{schema}.{table} in the share");
        let row = self
            .change
            .get("table", &table_key, Reason::NoSuchTable, name)?;
        Ok((table_key, row))
    }

    fn put_table(&mut self, table_key: &[u8], row: &TableRow) {
        let place = TableIdRow {
            share_id: Bytes::copy_from_slice(self.share_id.as_bytes()),
            schema: row.schema.clone(),
            name: row.name.clone(),
            generation: row.generation,
        };
        self.change
            .put(&key::hash(key::TABLE_ID, &row.table_id), &place);
        self.change.put(table_key, row);
    }

    fn delete_table(&mut self, table_key: &[u8], row: &TableRow) {
        self.change.shrink(|c| &mut c.n_shared_tables);
        self.share.n_tables -= 1;
        self.change.delete(&key::hash(key::TABLE_ID, &row.table_id));
        self.change.delete(table_key);
    }
}

fn checked_source(source: Option<new_table::Source>) -> Result<table_row::Source, Stop> {
    match source {
        Some(new_table::Source::Delta(delta)) => {
            check_delta(&delta)?;
            Ok(table_row::Source::Delta(delta))
        }
        Some(new_table::Source::Uniform(uniform)) => {
            check_uniform(&uniform)?;
            Ok(table_row::Source::Uniform(uniform))
        }
        None => Err(check::invalid("the source of a table is missing")),
    }
}

/// Whether the bucket and a table in it are there is asked by the proposer.
fn check_delta(delta: &DeltaSource) -> Result<(), Stop> {
    if let Err(e) = BucketName::new(delta.bucket.as_str()) {
        return Err(refuse(Reason::InvalidName, e.to_string()));
    }
    let location = &delta.location;
    check::at_most("the location", location.len(), LOCATION_BYTES_MAX)?;
    if location.starts_with('/') || location.ends_with('/') || location.contains('\0') {
        return Err(check::invalid(
            "a location must not begin or end with a slash, or contain a NUL",
        ));
    }
    Ok(())
}

fn check_uniform(uniform: &UniformSource) -> Result<(), Stop> {
    check::present("the warehouse", &uniform.warehouse)?;
    check::present("the table", &uniform.table)?;
    let levels = uniform.namespace.len();
    if levels == 0 || levels > NAMESPACE_LEVELS_MAX {
        let detail = format!("a namespace must have 1 to {NAMESPACE_LEVELS_MAX} levels");
        return Err(check::invalid(detail));
    }
    for level in &uniform.namespace {
        check::present("a level of the namespace", level)?;
    }
    if !uniform.table_uuid.is_empty() {
        check::id("table", &uniform.table_uuid)?;
    }
    Ok(())
}

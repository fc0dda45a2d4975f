//! Corrects an Iceberg table.

use super::super::batch::Sink;
use super::super::columns::Column;
use super::super::correction::{
    ReadRows, StoredRows, batch_of, cannot_convert, cannot_read, cannot_undo,
};
use super::super::delta::log_reader;
use super::super::prepare::Preparation;
use super::super::{ImportError, Outcome, Properties};
use super::commit::{CREATED, IMPORT_MARK, UNDONE, invalid, parse};
use super::layout::Evolution;
use super::{Metadata, Table, schema};
use lakeport_iceberg_format::{MAIN, TableMetadata};
use lakeport_table_read::low_level::split_uri;
use lakeport_table_read::{Error, StoreError, TableRef};
use lakeport_table_write::FileIo;
use lakeport_table_write::low_level::read_rows;
use serde_json::{Value, json};
use std::sync::Arc;

/// The table property in which engines keep the description.
const COMMENT: &str = "comment";

/// The version of a table with this metadata, for [`super::super::check_version`].
pub fn iceberg_version(metadata: &Value) -> String {
    let snapshot = metadata["current-snapshot-id"].as_i64().unwrap_or(-1);
    let uuid = metadata["table-uuid"].as_str().unwrap_or_default();
    format!("{snapshot}:{uuid}:{}:{}", metadata["current-schema-id"], metadata["last-updated-ms"])
}

impl Table<'_> {
    /// Commits new descriptions. Rows that others commit meanwhile are no conflict, unless a version is required.
    pub(super) async fn set_descriptions(
        &self,
        metadata: &Metadata,
        mut preparation: Preparation,
    ) -> Outcome {
        let table = parse(&metadata.0)?;
        let new = &preparation.descriptions;
        let mut schema = metadata.schema().clone();
        let old = table.properties().get(COMMENT).map(String::as_str);
        new.apply(&mut schema, old, "", "doc", &mut preparation.effects)?;
        if preparation.is_dry || preparation.effects.changes.is_empty() {
            return Ok(preparation.without_rows());
        }
        let update = new.table.as_deref().map(|text| match text {
            "" => json!({ "action": "remove-properties", "removals": [COMMENT] }),
            text => json!({ "action": "set-properties", "updates": { COMMENT: text } }),
        });
        let same = table.uuid().map(|uuid| json!({ "type": "assert-table-uuid", "uuid": uuid }));
        let mut requirements = Vec::from_iter(same);
        if preparation.if_version.is_some() {
            let snapshot = table.current_snapshot().map(|snapshot| snapshot.id);
            requirements.push(
                json!({ "type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": snapshot }),
            );
            requirements.push(json!({ "type": "assert-current-schema-id", "current-schema-id": table.current_schema().id() }));
        }
        let mut request =
            json!({ "requirements": requirements, "updates": Vec::from_iter(update) });
        Evolution::to(&table, metadata.schema(), schema, &Properties::new())
            .add_to(&mut request, &table);
        match self.catalog.commit(&request).await {
            Ok(()) => Ok(preparation.without_rows()),
            Err(error) if error.code == "CommitFailedException" => {
                Err(ImportError::Stale { table: self.name.to_owned() })
            }
            Err(error) if error.is_rejected() || error.is_retryable => Err(error.into()),
            Err(error) => Err(ImportError::OutcomeUnknown {
                message: format!("it is not known whether the descriptions were saved: {error}"),
                remedy: "look at the table, or set them again".to_owned(),
            }),
        }
    }

    /// Prepares the return to the parent of the current snapshot. Returns the schema of that time.
    pub(super) fn plan_undo(
        &self,
        metadata: &Metadata,
        preparation: &mut Preparation,
    ) -> Result<Value, ImportError> {
        let table = parse(&metadata.0)?;
        let refused = |why: &str| cannot_undo(self.name, why);
        let snapshot = table.current_snapshot().ok_or_else(|| refused("it has no snapshot"))?;
        let latest = |what: &str| refused(&format!("its latest snapshot, {}, {what}", snapshot.id));
        let schema_id: i32 = match snapshot.summary(IMPORT_MARK) {
            Some(CREATED) => return Err(latest("created the table")),
            Some(UNDONE) => return Err(latest("has already undone an import")),
            mark => mark.and_then(|id| id.parse().ok()).ok_or_else(|| {
                latest("was committed by another writer, a compaction or an earlier release")
            })?,
        };
        if snapshot.sequence_number != table.last_sequence_number() {
            return Err(refused("another writer has committed since"));
        }
        if snapshot.schema_id != Some(table.current_schema().id()) {
            return Err(refused("its columns or their descriptions were changed since"));
        }
        let expired = || refused("the snapshot before it has expired, and its files may be gone");
        table.schema(schema_id).ok_or_else(expired)?;
        let schema = metadata.find("schemas", "schema-id", &schema_id.into());
        let is_append = snapshot.summary("operation") == Some("append");
        let n_rows = snapshot.summary("added-records").and_then(|n| n.parse().ok()).unwrap_or(0);
        let target = self.target(schema)?;
        let effects = &mut preparation.effects;
        let commit = format!("Snapshot {}", snapshot.id);
        effects.undo(&commit, Some(snapshot.timestamp_ms), is_append.then_some(n_rows));
        effects.compare(&self.target(metadata.schema())?.columns, &target.columns);
        if let Some(why) = other_branch(&table).filter(|_| !effects.columns.is_empty()) {
            return Err(refused(&why));
        }
        if !is_append {
            let before = table.as_of(snapshot.parent_id, schema_id).ok_or_else(expired)?;
            let columns = target.columns.clone();
            preparation.stored = Some(StoredRows { columns, read: self.rows_of(before) });
        }
        preparation.table = Some(target);
        Ok(schema.clone())
    }

    /// Tells the preparation the table's columns, and refuses types that it cannot get.
    pub(super) fn plan_types(
        &self,
        metadata: &Metadata,
        preparation: &mut Preparation,
    ) -> Result<(), ImportError> {
        let table = parse(&metadata.0)?;
        let target = self.target(metadata.schema())?;
        let fields = metadata.schema()["fields"].as_array().into_iter().flatten();
        for (field, Column { name, kind }) in fields.zip(&target.columns) {
            if preparation.types.get(name).is_some_and(|given| !schema::keeps_id(kind, given))
                && let Some(why) = use_of_id(metadata, field).or_else(|| other_branch(&table))
            {
                return Err(cannot_convert(name, &why));
            }
        }
        preparation.set_table(target, self.rows_of(table))
    }

    /// Reads the rows of the current snapshot. The store decides which files the user may read.
    fn rows_of(&self, table: TableMetadata) -> ReadRows {
        let store = Arc::clone(&self.store);
        let table = Arc::new(table);
        Box::new(move |sink: Sink<'_>| {
            let reader = log_reader(Arc::clone(&store));
            let reader = reader.map_err(|error| ImportError::local("starting threads", error))?;
            let (bucket, _) =
                split_uri(table.location()).ok_or_else(|| invalid(table.location()))?;
            let io = FileIo::new(Arc::clone(&store));
            let mut taken = Ok(());
            let read = read_rows(&reader, TableRef::new(bucket, ""), &table, &io, &mut |rows| {
                taken = sink(batch_of(rows));
                if taken.is_ok() { Ok(()) } else { Err(Error::Cancelled) }
            });
            taken?;
            match read {
                Ok(()) => Ok(io.source()),
                Err(Error::Store(error @ StoreError::Unavailable { .. })) => Err(error.into()),
                Err(error) => Err(cannot_read(error)),
            }
        })
    }
}

/// All branches are read with the current schema, but only the files of `main` are converted.
fn other_branch(table: &TableMetadata) -> Option<String> {
    let (name, _) = table.refs().iter().find(|(name, target)| *name != MAIN && !target.is_tag)?;
    Some(format!("the table has the branch '{name}', whose rows would not fit the changed columns"))
}

/// What prevents a column from getting a new field id.
fn use_of_id(metadata: &Metadata, field: &Value) -> Option<String> {
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let uses = |one: &Value| items(&one["fields"]).iter().any(|f| f["source-id"] == field["id"]);
    let order = metadata.find("sort-orders", "order-id", &metadata.0["default-sort-order-id"]);
    let reasons = [
        (
            items(&metadata.0["partition-specs"]).iter().any(uses),
            "the table is or was partitioned by it",
        ),
        (uses(order), "the table is sorted by it"),
        (
            items(&metadata.schema()["identifier-field-ids"]).contains(&field["id"]),
            "it is an identifier field",
        ),
        (!field["initial-default"].is_null(), "it has a default value"),
    ];
    reasons.into_iter().find(|(applies, _)| *applies).map(|(_, why)| why.to_owned())
}

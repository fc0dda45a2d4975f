//! Updates of schemas, partition specs and sort orders.
//!
//! One that equals an existing one reuses its id. An id never changes its content, because snapshots and manifests
//! refer to it.

use super::draft::{Draft, refused};
use crate::error::Error;
use crate::growth::TableLimit;
use crate::json::{Json, Object};
use crate::partition::{PARTITION_ID_FIRST, PartitionSpec};
use crate::schema::{ColumnIndex, Schema, check_defaults, check_new};
use crate::sort::SortOrder;

impl Draft<'_> {
    pub(super) fn add_schema(&mut self, schema: &Schema) -> Result<(), Error> {
        const ACTION: &str = "add-schema";
        let table = &self.table;
        if let Some(same) = table.schemas.iter().find(|s| s.is_same(schema)) {
            let id = same.id();
            self.record_schema_id(schema, id);
            return Ok(());
        }
        TableLimit::SCHEMAS.check_room(ACTION, table.schemas.len())?;
        check_new(schema, table.format_version).map_err(|e| e.within("schema"))?;
        if table.format_version >= 3 && table.current_snapshot_id().is_some() {
            let current = self.current_schema(ACTION)?;
            check_defaults(current, schema).map_err(|e| e.within("schema"))?;
        }
        let id = take(&mut self.next_ids.schema);
        let table = &mut self.table;
        table.last_column_id = table.last_column_id.max(schema.column_id_max());
        table.schemas.push(schema.with_id(id));
        self.record_schema_id(schema, id);
        Ok(())
    }

    /// Records the id that was assigned to a client's schema. Clients that send no id refer to it as 0.
    fn record_schema_id(&mut self, schema: &Schema, id: i32) {
        self.last_added.schema = Some(id);
        if schema.id() > 0 {
            self.schema_ids.insert(schema.id(), id);
        }
    }

    fn current_schema(&self, action: &'static str) -> Result<&Schema, Error> {
        match self.table.schema(self.table.current_schema_id) {
            Some(schema) => Ok(schema),
            None => refused(action, "the table has no schema yet"),
        }
    }

    pub(super) fn set_current_schema(&mut self, id: i32) -> Result<(), Error> {
        const ACTION: &str = "set-current-schema";
        let id = resolve(id, self.last_added.schema, ACTION)?;
        let ids = self.table.schemas.iter().map(|s| s.id());
        self.table.current_schema_id = existing(id, ids, ACTION)?;
        Ok(())
    }

    pub(super) fn remove_schemas(&mut self, ids: &[i32]) -> Result<(), Error> {
        if ids.contains(&self.table.current_schema_id) {
            return refused("remove-schemas", "the current schema can't be removed");
        }
        let removed = self.table.schemas.extract_if(.., |s| ids.contains(&s.id()));
        self.removed_schemas.extend(removed.map(|s| s.id()));
        if !self.removed_schemas.is_empty() {
            self.table.record_lost_schemas();
        }
        Ok(())
    }

    pub(super) fn add_partition_spec(&mut self, spec: &Object) -> Result<(), Error> {
        const ACTION: &str = "add-spec";
        let mut spec = self.with_field_ids(spec);
        spec.set("spec-id", Json::int(self.next_ids.spec));
        let spec = PartitionSpec::read(spec).map_err(|e| e.within("spec"))?;
        if let Some(same) = self.table.specs.iter().find(|s| s.is_same(&spec)) {
            self.last_added.spec = Some(same.id());
            return Ok(());
        }
        TableLimit::SPECS.check_room(ACTION, self.table.specs.len())?;
        let fits = spec.check(&ColumnIndex::new(self.current_schema(ACTION)?));
        fits.or_else(|reason| refused(ACTION, reason))?;
        let table = &mut self.table;
        check_field_ids(&spec, table.format_version, &table.specs)?;
        table.last_partition_id = table.last_partition_id.max(spec.field_id_max());
        table.specs.push(spec);
        self.last_added.spec = Some(take(&mut self.next_ids.spec));
        Ok(())
    }

    /// Assigns partition field ids where they are missing: that of an equivalent field in another spec, or a new one.
    fn with_field_ids(&self, spec: &Object) -> Object {
        let mut spec = spec.clone();
        let given = spec.objects_mut("fields");
        let given = given.filter_map(|f| f.find("field-id").ok()?);
        let highest = given.fold(self.table.last_partition_id, i32::max);
        let mut next = highest.saturating_add(1);
        for (field, sequential) in spec.objects_mut("fields").zip(PARTITION_ID_FIRST..) {
            if field.get("field-id").is_none() {
                let id = match self.equal_field_id(field) {
                    _ if self.table.format_version == 1 => sequential,
                    Some(equal) => equal,
                    None => take(&mut next),
                };
                field.set("field-id", Json::int(id));
            }
        }
        spec
    }

    fn equal_field_id(&self, field: &Object) -> Option<i32> {
        let sources = crate::transform::sources(field).ok()?;
        let transform = field.get("transform")?.as_str()?;
        let mut fields = self.table.specs.iter().flat_map(|s| s.fields());
        let equal = fields.find(|f| f.source_ids == sources && *f.transform == *transform);
        equal.map(|f| f.id)
    }

    pub(super) fn set_default_partition_spec(&mut self, id: i32) -> Result<(), Error> {
        const ACTION: &str = "set-default-spec";
        let id = resolve(id, self.last_added.spec, ACTION)?;
        let ids = self.table.specs.iter().map(|s| s.id());
        self.table.default_spec_id = existing(id, ids, ACTION)?;
        Ok(())
    }

    pub(super) fn remove_partition_specs(&mut self, ids: &[i32]) -> Result<(), Error> {
        if ids.contains(&self.table.default_spec_id) {
            return refused("remove-partition-specs", "the default spec can't be removed");
        }
        self.table.specs.retain(|s| !ids.contains(&s.id()));
        Ok(())
    }

    pub(super) fn add_sort_order(&mut self, order: &Object) -> Result<(), Error> {
        const ACTION: &str = "add-sort-order";
        let order = SortOrder::read(order.clone()).map_err(|e| e.within("sort-order"))?;
        let mut orders = self.table.sort_orders.iter();
        if let Some(same) = orders.find(|o| o.fields() == order.fields()) {
            self.last_added.order = Some(same.id());
            return Ok(());
        }
        TableLimit::SORT_ORDERS.check_room(ACTION, self.table.sort_orders.len())?;
        let fits = order.check(&ColumnIndex::new(self.current_schema(ACTION)?));
        fits.or_else(|reason| refused(ACTION, reason))?;
        let id = match order.fields() {
            [] => 0,
            _ => take(&mut self.next_ids.order),
        };
        self.table.sort_orders.push(order.with_id(id));
        self.last_added.order = Some(id);
        Ok(())
    }

    pub(super) fn set_default_sort_order(&mut self, id: i32) -> Result<(), Error> {
        const ACTION: &str = "set-default-sort-order";
        let id = resolve(id, self.last_added.order, ACTION)?;
        let ids = self.table.sort_orders.iter().map(|s| s.id());
        self.table.default_sort_order_id = existing(id, ids, ACTION)?;
        Ok(())
    }
}

/// Manifests store partition values by partition field id, so an id must mean the same in all specs. Not so in format
/// version 1, where the ids of each spec are sequential.
fn check_field_ids(
    spec: &PartitionSpec,
    format_version: u8,
    others: &[PartitionSpec],
) -> Result<(), Error> {
    for (field, sequential) in spec.fields().iter().zip(PARTITION_ID_FIRST..) {
        if format_version == 1 {
            if field.id != sequential {
                let reason = "partition field ids of version 1 count from 1000";
                return refused("add-spec", reason);
            }
            continue;
        }
        let mut namesakes = others.iter().flat_map(|s| s.fields()).filter(|f| f.id == field.id);
        let is_void = &*field.transform == "void";
        let is_taken = namesakes.clone().next().is_some();
        if is_taken && !is_void && !namesakes.any(|f| f.is_equivalent(field)) {
            let reason =
                format!("partition field id {} is already used for a different field", field.id);
            return refused("add-spec", reason);
        }
    }
    Ok(())
}

fn take(next: &mut i32) -> i32 {
    let id = *next;
    *next = id.saturating_add(1);
    id
}

fn resolve(id: i32, last_added: Option<i32>, action: &'static str) -> Result<i32, Error> {
    match (id, last_added) {
        (-1, None) => {
            refused(action, "-1 refers to the last one added in this commit, but none was added")
        }
        (-1, Some(last)) => Ok(last),
        (id, _) => Ok(id),
    }
}

fn existing(
    id: i32,
    mut ids: impl Iterator<Item = i32>,
    action: &'static str,
) -> Result<i32, Error> {
    if ids.any(|i| i == id) {
        return Ok(id);
    }
    refused(action, format!("{id} does not exist"))
}

use super::TableMetadata;
use super::read::{check_format_version, read_properties, without_trailing_slash};
use crate::commit::check_encryption;
use crate::error::Error;
use crate::json::{Json, Object, check_length};
use crate::partition::{PARTITION_ID_FIRST, PartitionSpec};
use crate::schema::{ColumnIndex, FreshIds, Schema, check_new};
use crate::sort::SortOrder;
use crate::update::part;
use lakeport_types::TimestampMs;
use std::collections::BTreeMap;
use uuid::Uuid;

/// The default format version of new tables. Many engines can't write version 3 yet.
pub(crate) const FORMAT_VERSION_DEFAULT: u8 = 2;

/// Reserved table properties. They stand for metadata fields, and only steer the creation of a table.
const RESERVED_PROPERTIES: [&str; 9] = [
    "format-version",
    "uuid",
    "snapshot-count",
    "current-snapshot-id",
    "current-snapshot-summary",
    "current-snapshot-timestamp-ms",
    "current-schema",
    "default-partition-spec",
    "default-sort-order",
];

/// A `CreateTableRequest`.
#[derive(Clone, Debug)]
pub struct CreateTable {
    /// Its name in its namespace.
    pub name: String,
    /// The requested table location.
    pub location: Option<String>,
    /// `stage-create`: the client only wants the metadata now, and will create the table with a commit.
    pub is_staged: bool,
    /// Table properties, including `format-version` if the client chose one.
    pub properties: BTreeMap<String, String>,
    schema: Schema,
    spec: Option<Object>,
    order: Option<Object>,
}

/// What a catalog decides about a new table.
#[derive(Clone, Copy, Debug)]
pub struct NewTable<'a> {
    pub uuid: Uuid,
    pub location: &'a str,
    pub now: TimestampMs,
}

impl CreateTable {
    pub fn parse(body: &[u8]) -> Result<Self, Error> {
        let mut json = Json::parse_request(body)?;
        let schema = Schema::read(part(&mut json, "schema", Ok)?);
        Ok(Self {
            name: json.need::<&str>("name")?.to_owned(),
            location: json.find::<&str>("location")?.map(str::to_owned),
            is_staged: json.find("stage-create")?.unwrap_or(false),
            properties: read_properties(&json)?,
            schema: schema.map_err(|e| e.within("schema"))?,
            spec: json.take_object("partition-spec")?,
            order: json.take_object("write-order")?,
        })
    }

    /// The first metadata of the table. The schema gets fresh field ids, and the partition spec and
    /// sort order follow. Fails if they are inconsistent, or need another format version.
    pub fn metadata(&self, new: &NewTable<'_>) -> Result<TableMetadata, Error> {
        let format_version = self.format_version()?;
        let mut schema = self.schema.json().clone();
        schema.set("schema-id", Json::int(0));
        let ids = FreshIds::number(&mut schema)?;
        let schema = Schema::read(schema)?;
        check_new(&schema, format_version).map_err(|e| e.within("schema"))?;
        let spec = match &self.spec {
            Some(spec) => fresh_spec(spec, &ids).map_err(|e| e.within("partition-spec"))?,
            None => PartitionSpec::unpartitioned(),
        };
        let order = match &self.order {
            Some(order) => fresh_order(order, &ids).map_err(|e| e.within("write-order"))?,
            None => SortOrder::unsorted(),
        };
        let mut table = TableMetadata::empty(format_version, new.uuid, new.now);
        table.location = without_trailing_slash(new.location).to_owned();
        table.last_column_id = schema.column_id_max();
        table.schemas.push(schema);
        table.last_partition_id = spec.field_id_max();
        table.specs.push(spec);
        table.default_sort_order_id = order.id();
        table.sort_orders.push(order);
        // Without this property Java writes gzip, for compatibility with old tables.
        let codec = ("write.parquet.compression-codec".into(), "zstd".into());
        table.properties.extend([codec]);
        table.properties.extend(self.properties.clone());
        remove_reserved(&mut table.properties);
        check_encryption(&table.properties, format_version)?;
        table.check()?;
        crate::sinks::check_retention(&table, None)?;
        table.check_versions()?;
        check_length(table.to_json())?;
        Ok(table)
    }

    fn format_version(&self) -> Result<u8, Error> {
        let Some(requested) = self.properties.get("format-version") else {
            return Ok(FORMAT_VERSION_DEFAULT);
        };
        let version = requested.parse().unwrap_or(0);
        check_format_version(version).map_err(|e| e.within("properties"))
    }
}

impl TableMetadata {
    /// A table without schema, partition spec and sort order. It is not valid until it has them.
    pub(crate) fn empty(format_version: u8, uuid: Uuid, now: TimestampMs) -> Self {
        Self {
            format_version,
            uuid: Some(uuid),
            location: String::new(),
            last_sequence_number: 0,
            last_updated_ms: i64::try_from(now.0).unwrap_or(i64::MAX),
            last_column_id: 0,
            schemas: Vec::new(),
            current_schema_id: 0,
            specs: Vec::new(),
            default_spec_id: 0,
            last_partition_id: PARTITION_ID_FIRST - 1,
            sort_orders: Vec::new(),
            default_sort_order_id: 0,
            properties: BTreeMap::new(),
            snapshots: Vec::new(),
            refs: BTreeMap::new(),
            snapshot_log: Vec::new(),
            metadata_log: Vec::new(),
            statistics: Vec::new(),
            partition_statistics: Vec::new(),
            next_row_id: 0,
            encryption_keys: Vec::new(),
            other: Object::default(),
        }
    }

    /// Checks that partition specs and sort orders fit the current schema: the default ones so that data can be
    /// written, earlier ones so that the table can be loaded.
    pub(crate) fn check_versions(&self) -> Result<(), Error> {
        let columns = ColumnIndex::new(self.current_schema());
        for spec in &self.specs {
            let checked = if spec.id() == self.default_spec_id {
                spec.check(&columns)
            } else {
                spec.check_historical(&columns)
            };
            checked.map_err(|reason| Error::invalid("partition-spec", reason))?;
        }
        for order in &self.sort_orders {
            let checked = if order.id() == self.default_sort_order_id {
                order.check(&columns)
            } else {
                order.check_historical(&columns)
            };
            checked.map_err(|reason| Error::invalid("sort-order", reason))?;
        }
        Ok(())
    }
}

/// Removes the reserved properties.
pub(crate) fn remove_reserved(properties: &mut BTreeMap<String, String>) {
    for name in RESERVED_PROPERTIES {
        properties.remove(name);
    }
}

fn fresh_spec(spec: &Object, ids: &FreshIds) -> Result<PartitionSpec, Error> {
    let mut next = PARTITION_ID_FIRST;
    let mut spec = with_new_sources(spec, ids, |field| {
        field.set("field-id", Json::int(next));
        next += 1;
    })?;
    spec.set("spec-id", Json::int(0));
    PartitionSpec::read(spec)
}

fn fresh_order(order: &Object, ids: &FreshIds) -> Result<SortOrder, Error> {
    let order = SortOrder::read(with_new_sources(order, ids, |_| {})?)?;
    // Order id 0 is reserved for the unsorted order.
    let id = i32::from(!order.fields().is_empty());
    Ok(order.with_id(id))
}

/// A partition spec or sort order whose fields have the fresh source ids, and were changed by `change`.
fn with_new_sources(
    from: &Object,
    ids: &FreshIds,
    mut change: impl FnMut(&mut Object),
) -> Result<Object, Error> {
    let mut json = from.clone();
    for (at, field) in json.objects_mut("fields").enumerate() {
        let replaced = ids.replace_sources(field);
        replaced.map_err(|e| e.within(format_args!("fields[{at}]")))?;
        change(field);
    }
    Ok(json)
}

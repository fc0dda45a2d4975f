//! Splits rows by the partitioning of a table, and describes each partition for paths, logs and manifests.

use super::WriteError;
use super::metrics::ColumnSpec;

use super::value::{shortest, text};
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt32Array, new_null_array};
use arrow::compute::{cast, is_null, nullif, take_record_batch};
use arrow::datatypes::{DataType, Decimal128Type, Float64Type, Int64Type};
use arrow::row::{RowConverter, SortField};
use lakeport_iceberg_format::{
    IdentityField, PartitionField, PartitionKey, PartitionSpec, SimpleType, SingleValue,
};
use lakeport_table_read::delta_schema::{self, Kind};
use lakeport_table_read::low_level::{EPOCH_YEAR, Transform};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::BTreeMap;
use std::sync::Arc;
use url::form_urlencoded::byte_serialize;

/// What is escaped in the folder names of Delta tables.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The partition of a data file. All of it is empty in an unpartitioned table.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    /// Such as `region=eu/day=2026-01-01/`.
    pub folder: String,
    /// In a Delta table, the `partitionValues` of the file's `add` action.
    pub values: BTreeMap<String, Option<String>>,
    /// In an Iceberg table, the partition tuple as manifests have it.
    pub tuple: Vec<u8>,
    /// The same in its canonical form.
    pub key: PartitionKey,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Partitioning {
    /// The name and result type of each field.
    pub(crate) fields: Vec<IdentityField>,
    /// The path of each field's source column, and its transform.
    sources: Vec<(Vec<String>, Transform)>,
    is_delta: bool,
}

/// The transform of a partition field, its source column unless that was dropped, and the type of its values.
fn resolve<'a>(
    field: &PartitionField,
    columns: &'a [ColumnSpec],
) -> Option<(Transform, Option<&'a ColumnSpec>, SimpleType)> {
    let is_source = |c: &&ColumnSpec| c.field.is_some_and(|(id, _)| field.source_ids == [id]);
    let source = columns.iter().find(is_source);
    let transform = Transform::parse(&field.transform)?;
    let kind = match (transform, source) {
        (Transform::Identity | Transform::Truncate(_), _) | (Transform::Void, Some(_)) => {
            source?.field?.1
        }
        (Transform::Day, _) => SimpleType::Date,
        _ => SimpleType::Int,
    };
    Some((transform, source, kind))
}

impl Partitioning {
    /// Fails for a field that can't be computed, or written into manifests.
    pub(crate) fn of_iceberg(spec: &PartitionSpec, columns: &[ColumnSpec]) -> Result<Self, String> {
        let mut this = Self::default();
        for field in spec.fields() {
            let id = field.id;
            let name = field.name.to_string();
            let unsupported = |what: &str| format!("its partition field '{}' {what}", field.name);
            let resolved = resolve(field, columns);
            let resolved = resolved.filter(|(t, from, _)| from.is_some() || *t == Transform::Void);
            let (transform, source, kind) = resolved.ok_or_else(|| {
                unsupported(&format!("can't be computed: it is {}", field.transform))
            })?;
            this.fields.push(IdentityField { id, name, kind });
            if IdentityField::partition_type(&this.fields).is_none() {
                let what = "has values of type float, time, uuid, fixed or binary, or nanoseconds";
                return Err(unsupported(what));
            }
            let path = source.map(|column| column.path.clone());
            this.sources.push((path.unwrap_or_default(), transform));
        }
        Ok(this)
    }

    /// Fails for a column whose values have no text that all readers agree on.
    pub(super) fn of_delta(all: &[delta_schema::Field], names: &[String]) -> Result<Self, String> {
        let mut fields = Vec::new();
        let mut sources = Vec::new();
        for name in names {
            let unsupported = || format!("its partition column '{name}' is binary, or missing");
            let field = &all[delta_schema::find(all, name).ok_or_else(unsupported)?];
            let kind = match &field.kind {
                Kind::Primitive(type_name) => match type_name.as_str() {
                    "byte" | "short" | "integer" => SimpleType::Int,
                    "timestamp" => SimpleType::TimestampTz,
                    "timestamp_ntz" => SimpleType::Timestamp,
                    "binary" => return Err(unsupported()),
                    other => SimpleType::parse(other),
                },
                _ => return Err(unsupported()),
            };
            let name = field.physical.clone();
            sources.push((vec![name.clone()], Transform::Identity));
            fields.push(IdentityField { id: 0, name, kind });
        }
        if !fields.is_empty() && fields.len() == all.len() {
            return Err("all of its columns are partition columns".to_owned());
        }
        Ok(Self { fields, sources, is_delta: true })
    }

    /// Whether data files hold this top-level column. Delta keeps partition columns in the log alone.
    pub(super) fn is_stored(&self, name: &str) -> bool {
        !self.is_delta || self.fields.iter().all(|field| field.name != name)
    }

    /// The rows of each partition, in their order. There must be a partition field.
    pub(crate) fn split(
        &self,
        rows: &RecordBatch,
    ) -> Result<Vec<(Partition, RecordBatch)>, WriteError> {
        let keys = self.sources.iter();
        let keys = keys.map(|(path, transform)| key(rows, path, *transform));
        let keys: Vec<ArrayRef> = keys.collect::<Result<_, _>>()?;
        let fields = keys.iter().map(|k| SortField::new(k.data_type().clone()));
        let encoded = RowConverter::new(fields.collect())?.convert_columns(&keys)?;
        let mut groups: BTreeMap<_, Vec<u32>> = BTreeMap::new();
        for (row, key) in (0..).zip(&encoded) {
            groups.entry(key).or_default().push(row);
        }
        let groups = groups.into_values().map(|group| {
            let values = keys.iter().map(|key| value_at(key, group[0] as usize));
            let partition = self.describe(&values.collect::<Vec<_>>())?;
            let rows = take_record_batch(rows, &UInt32Array::from(group))?;
            Ok((partition, rows))
        });
        groups.collect()
    }

    fn describe(&self, values: &[Option<SingleValue<'_>>]) -> Result<Partition, WriteError> {
        let mut partition = Partition::default();
        let fields = self.fields.iter().zip(values.iter().copied());
        if !self.is_delta {
            let folders = fields.zip(&self.sources);
            let folders = folders.map(|((f, value), (_, t))| folder(&f.name, *t, f.kind, value));
            partition.folder = folders.collect::<Option<_>>().unwrap_or_default();
            partition.tuple = IdentityField::partition(&self.fields, values).ok_or_else(|| {
                let what = "a partition value is outside the range of its type";
                WriteError::Unsupported(what.to_owned())
            })?;
            let mut by_id = Vec::from_iter(self.fields.iter().zip(values));
            by_id.sort_by_key(|(field, _)| field.id);
            let canonical = by_id.into_iter().map(|(_, value)| value.map(canonical));
            partition.key = PartitionKey::from_values(canonical);
            return Ok(partition);
        }
        for (IdentityField { name, kind, .. }, value) in fields {
            let unfit = || {
                WriteError::Unsupported(format!(
                    "partition column '{name}' has empty text or a year outside 0 to 9999, which a Delta log can't hold"
                ))
            };
            // Readers take empty text for null.
            let value = value.map(|v| text(*kind, v).filter(|t| !t.is_empty()).ok_or_else(unfit));
            let value = value.transpose()?.map(|text| match kind {
                SimpleType::Timestamp => text.replace('T', " "),
                _ => text,
            });
            let shown = value.as_deref().unwrap_or("__HIVE_DEFAULT_PARTITION__");
            let [key, shown] =
                [name.as_str(), shown].map(|text| utf8_percent_encode(text, ESCAPED));
            partition.folder += &format!("{key}={shown}/");
            partition.values.insert(name.clone(), value);
        }
        Ok(partition)
    }
}

/// The values of a partition field, with numbers and times in 64 bits.
fn key(rows: &RecordBatch, path: &[String], transform: Transform) -> Result<ArrayRef, WriteError> {
    let Some((first, rest)) = path.split_first() else {
        return Ok(new_null_array(&DataType::Int64, rows.num_rows()));
    };
    let missing = || WriteError::Unsupported(format!("partition column '{first}' is missing"));
    let mut column = Arc::clone(rows.column_by_name(first).ok_or_else(missing)?);
    for name in rest {
        let inner = column.as_struct_opt().and_then(|s| s.column_by_name(name));
        // A field of a struct is null where the struct is.
        column = nullif(inner.ok_or_else(missing)?, &is_null(&column)?)?;
    }
    let key = transform.apply(&column)?;
    Ok(match key.data_type() {
        DataType::Boolean | DataType::Utf8 | DataType::Decimal128(..) => key,
        kind if kind.is_floating() => cast(&key, &DataType::Float64)?,
        _ => cast(&key, &DataType::Int64)?,
    })
}

/// A value in the form of [`PartitionKey::values`].
fn canonical(value: SingleValue<'_>) -> Vec<u8> {
    match value {
        SingleValue::Boolean(value) => vec![value.into()],
        SingleValue::Number(number) => number.to_le_bytes().to_vec(),
        SingleValue::Double(number) if number.is_nan() => f64::NAN.to_le_bytes().to_vec(),
        SingleValue::Double(number) => number.to_le_bytes().to_vec(),
        SingleValue::Decimal(digits) => shortest(&digits.to_be_bytes()).to_vec(),
        SingleValue::Text(text) => text.as_bytes().to_vec(),
        SingleValue::Bytes(bytes) => bytes.to_vec(),
    }
}

fn value_at(key: &ArrayRef, row: usize) -> Option<SingleValue<'_>> {
    key.is_valid(row).then(|| match key.data_type() {
        DataType::Boolean => SingleValue::Boolean(key.as_boolean().value(row)),
        DataType::Utf8 => SingleValue::Text(key.as_string::<i32>().value(row)),
        DataType::Float64 => SingleValue::Double(key.as_primitive::<Float64Type>().value(row)),
        DataType::Int64 => SingleValue::Number(key.as_primitive::<Int64Type>().value(row)),
        _ => SingleValue::Decimal(key.as_primitive::<Decimal128Type>().value(row)),
    })
}

/// The folder of an existing partition of an Iceberg table; `None` if a value has no text, as after its column was dropped.
pub(crate) fn partition_folder(
    spec: &PartitionSpec,
    columns: &[ColumnSpec],
    key: &PartitionKey,
) -> Option<String> {
    let fields = spec.fields();
    let values = key.values()?;
    let of_field = |field: &PartitionField| {
        let (transform, _, kind) = resolve(field, columns)?;
        // Values are in the order of field ids, and numbers have 64 bits.
        let at = fields.iter().filter(|other| other.id < field.id).count();
        let value = match (*values.get(at)?, kind) {
            (None, _) => None,
            (Some(bytes), SimpleType::Int | SimpleType::Date) => {
                Some(SimpleType::Long.read(bytes)?)
            }
            (Some(bytes), SimpleType::Float) => Some(SimpleType::Double.read(bytes)?),
            (Some(bytes), _) => Some(kind.read(bytes)?),
        };
        folder(&field.name, transform, kind, value)
    };
    fields.iter().map(of_field).collect()
}

/// One level of a partition's path, as Iceberg's location providers make it.
fn folder(
    name: &str,
    transform: Transform,
    kind: SimpleType,
    value: Option<SingleValue<'_>>,
) -> Option<String> {
    let shown = match (transform, value) {
        (_, None) => "null".to_owned(),
        (Transform::Year, Some(SingleValue::Number(n))) => n.checked_add(EPOCH_YEAR)?.to_string(),
        (Transform::Month, Some(SingleValue::Number(n))) => {
            let year = EPOCH_YEAR + n.div_euclid(12);
            let month = n.rem_euclid(12) + 1;
            format!("{year:04}-{month:02}")
        }
        (Transform::Hour, Some(SingleValue::Number(n))) => {
            let day = text(SimpleType::Date, SingleValue::Number(n.div_euclid(24)))?;
            format!("{day}-{:02}", n.rem_euclid(24))
        }
        (_, Some(value)) => text(kind, value)?,
    };
    let [name, shown] = [name, &shown].map(|t| byte_serialize(t.as_bytes()).collect::<String>());
    Some(format!("{name}={shown}/"))
}

//! The partition spec and partition tuples of a Delta table, whose partition values are only in its log.

use lakeport_iceberg_format::{IdentityField, SimpleType, SingleValue};
use lakeport_table_read::delta_schema::Field;
use lakeport_table_read::low_level::{ParsedValue, ValueKind};
use lakeport_table_read::{Error, FileRow, TableSnapshot};
use lakeport_table_write::iceberg_schema::iceberg_type;
use serde_json::{Value, json};

/// The first partition field id, as in the specification.
const FIRST_ID: i32 = 1_000;

/// A partition spec of identity transforms.
#[derive(Clone, Debug)]
pub(super) struct Partitions {
    fields: Vec<IdentityField>,
    /// The source id and physical name of each field.
    columns: Vec<(i32, String)>,
}

impl Partitions {
    /// Fails with [`Error::Unsupported`] for columns whose values can't be in a partition.
    pub(super) fn of(snapshot: &TableSnapshot, columns: &[Field]) -> Result<Self, Error> {
        let mut this = Self { fields: Vec::new(), columns: Vec::new() };
        for (id, name) in (FIRST_ID..).zip(&snapshot.metadata.partition_columns) {
            let column = columns.iter().find(|column| column.name == *name);
            let Some((column, source_id, kind)) =
                column.and_then(|c| Some((c, c.id?, iceberg_type(c)?)))
            else {
                let what = format!("partition column '{name}' does not exist");
                return Err(Error::InvalidLog { what });
            };
            this.fields.push(IdentityField { id, name: name.clone(), kind });
            this.columns.push((source_id, column.physical.clone()));
        }
        match IdentityField::partition_type(&this.fields) {
            Some(_) => Ok(this),
            None => Err(Error::Unsupported {
                what: "it is partitioned by a column of type float or binary".to_owned(),
            }),
        }
    }

    pub(super) fn spec_fields(&self) -> Value {
        let fields = self.fields.iter().zip(&self.columns);
        let fields = fields.map(|(field, (column, _))| {
            json!({
                "field-id": field.id, "source-id": column, "transform": "identity",
                "name": field.name,
            })
        });
        fields.collect()
    }

    pub(super) fn avro_type(&self) -> String {
        IdentityField::partition_type(&self.fields).unwrap_or_default()
    }

    pub(super) fn last_id(&self) -> i32 {
        self.fields.last().map_or(FIRST_ID - 1, |field| field.id)
    }

    /// The partition of a file, as manifests have it.
    pub(super) fn of_file(&self, row: &FileRow<'_>) -> Result<Vec<u8>, Error> {
        if self.fields.is_empty() {
            return Ok(Vec::new());
        }
        let logged: Vec<(&str, Option<&str>)> = row.partition_values().collect();
        let values = self.fields.iter().zip(&self.columns);
        let values = values.map(|(field, (_, physical))| {
            let text = logged.iter().find(|(name, _)| name == physical);
            // The Delta protocol reads an empty string as null.
            let text = text.and_then(|(_, text)| *text).filter(|t| !t.is_empty());
            text.map(|text| value(field.kind, text).ok_or(text))
                .transpose()
                .map_err(|text| unreadable(&field.name, text))
        });
        let values = values.collect::<Result<Vec<_>, Error>>()?;
        let partition = IdentityField::partition(&self.fields, &values);
        partition.ok_or_else(|| unreadable("of a partition", ""))
    }
}

fn unreadable(column: &str, text: &str) -> Error {
    Error::Unsupported {
        what: format!("'{text}' is not a valid value of the partition column '{column}'"),
    }
}

/// A value as the log has it. A time without a zone is taken for one in UTC, as by Delta's own kernel.
fn value(kind: SimpleType, text: &str) -> Option<SingleValue<'_>> {
    let parser = match kind {
        SimpleType::String => return Some(SingleValue::Text(text)),
        SimpleType::Boolean => ValueKind::Bool,
        SimpleType::Int | SimpleType::Long => ValueKind::Int,
        SimpleType::Double => ValueKind::Float,
        SimpleType::Date => ValueKind::Date,
        SimpleType::Timestamp => ValueKind::TimestampNtz,
        SimpleType::TimestampTz => ValueKind::Timestamp,
        SimpleType::Decimal { .. } => ValueKind::Decimal,
        _ => return None,
    };
    let parsed = parser.parse(text);
    let parsed = parsed.or_else(|| match parser {
        ValueKind::Timestamp => ValueKind::TimestampNtz.parse(text),
        _ => None,
    });
    Some(match parsed? {
        ParsedValue::Bool(value) => SingleValue::Boolean(value),
        ParsedValue::Int(number) | ParsedValue::Timestamp(number) => SingleValue::Number(number),
        ParsedValue::Date(days) => SingleValue::Number(days.into()),
        ParsedValue::Float(number) => SingleValue::Double(number),
        ParsedValue::Decimal(digits, logged_scale) => {
            let SimpleType::Decimal { scale, .. } = kind else {
                return None;
            };
            let missing = u32::from(scale).checked_sub(logged_scale)?;
            SingleValue::Decimal(digits.checked_mul(10_i128.checked_pow(missing)?)?)
        }
        ParsedValue::Single(_) | ParsedValue::String(_) => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_as_logs_have_them() {
        let check = |kind: &str, text: &str, expected: Option<SingleValue<'_>>| {
            assert_eq!(value(SimpleType::parse(kind), text), expected, "{kind} {text}");
        };
        check("string", "a b", Some(SingleValue::Text("a b")));
        check("long", "-5", Some(SingleValue::Number(-5)));
        check("boolean", "false", Some(SingleValue::Boolean(false)));
        check("date", "1970-01-02", Some(SingleValue::Number(1)));
        check("double", "1.5", Some(SingleValue::Double(1.5)));
        check("decimal(10, 2)", "-7.0", Some(SingleValue::Decimal(-700)));
        check("decimal(10, 0)", "0.5", None);
        check("int", "x", None);
        let second = Some(SingleValue::Number(1_500_000));
        for same in [
            "1970-01-01 00:00:01.500000",
            "1970-01-01T00:00:01.500000Z",
            "1970-01-01 01:00:01.5+01:00",
        ] {
            check("timestamptz", same, second);
        }
        check("timestamp", "1970-01-01 00:00:01.500000", second);
        check("timestamp", "1970-01-01 01:00:01.5+01:00", None);
    }
}

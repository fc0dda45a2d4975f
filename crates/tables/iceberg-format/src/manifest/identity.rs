//! Identity partition fields, for tables that were partitioned in another format.

use crate::avro::{write_bytes, write_long};
use crate::schema::{SimpleType, SingleValue};
use std::collections::HashSet;
use std::fmt::Write as _;

/// A partition field with the `identity` transform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityField {
    /// Its partition field id.
    pub id: i32,
    pub name: String,
    /// The type of its source column.
    pub kind: SimpleType,
}

impl IdentityField {
    /// The Avro type of the partition tuple: see [`crate::ManifestHead::partition_type`]. `None` if a source column has
    /// a type that is not supported as a partition value.
    pub fn partition_type(fields: &[Self]) -> Option<String> {
        let mut names = HashSet::new();
        let written = fields.iter().map(|field| {
            let id = field.id;
            let kind = field.avro_type()?;
            let mut name = avro_name(&field.name);
            if !names.insert(name.clone()) {
                // Two names are the same once they are sanitized for Avro.
                name = format!("{name}_{id}");
            }
            Some(format!(
                r#"{{"name":"{name}","type":["null",{kind}],"default":null,"field-id":{id}}}"#
            ))
        });
        let written = written.collect::<Option<Vec<_>>>()?.join(",");
        Some(format!(r#"{{"type":"record","name":"r102","fields":[{written}]}}"#))
    }

    /// Encodes a partition tuple, with one value for each field, as [`crate::ManifestWriter::add`] takes it. `None` if
    /// a value does not have its field's type.
    pub fn partition(fields: &[Self], values: &[Option<SingleValue<'_>>]) -> Option<Vec<u8>> {
        if fields.len() != values.len() {
            return None;
        }
        let mut out = Vec::new();
        for (field, value) in fields.iter().zip(values) {
            match value {
                None => out.push(0),
                Some(value) => {
                    // The second branch of the union.
                    out.push(2);
                    field.write(&mut out, *value)?;
                }
            }
        }
        Some(out)
    }

    fn avro_type(&self) -> Option<String> {
        let simple = match self.kind {
            SimpleType::Boolean => r#""boolean""#,
            SimpleType::Int => r#""int""#,
            SimpleType::Long => r#""long""#,
            SimpleType::Double => r#""double""#,
            SimpleType::String => r#""string""#,
            SimpleType::Date => r#"{"type":"int","logicalType":"date"}"#,
            SimpleType::Timestamp => {
                r#"{"type":"long","logicalType":"timestamp-micros","adjust-to-utc":false}"#
            }
            SimpleType::TimestampTz => {
                r#"{"type":"long","logicalType":"timestamp-micros","adjust-to-utc":true}"#
            }
            SimpleType::Decimal { precision, scale } => {
                let id = self.id;
                let size = decimal_bytes(precision);
                // Named Avro types must have unique names.
                return Some(format!(
                    r#"{{"type":"fixed","name":"decimal_{id}","size":{size},"logicalType":"decimal","precision":{precision},"scale":{scale}}}"#
                ));
            }
            _ => return None,
        };
        Some(simple.to_owned())
    }

    fn write(&self, out: &mut Vec<u8>, value: SingleValue<'_>) -> Option<()> {
        match (self.kind, value) {
            (SimpleType::Boolean, SingleValue::Boolean(value)) => out.push(value.into()),
            (SimpleType::Int | SimpleType::Date, SingleValue::Number(number)) => {
                write_long(out, i32::try_from(number).ok()?.into());
            }
            (
                SimpleType::Long | SimpleType::Timestamp | SimpleType::TimestampTz,
                SingleValue::Number(number),
            ) => write_long(out, number),
            (SimpleType::Double, SingleValue::Double(number)) => {
                out.extend_from_slice(&number.to_le_bytes());
            }
            (SimpleType::String, SingleValue::Text(text)) => write_bytes(out, text.as_bytes()),
            (SimpleType::Decimal { precision, .. }, SingleValue::Decimal(number)) => {
                let limit = 10_u128.checked_pow(precision.into())?;
                let bytes = number.to_be_bytes();
                let digits = bytes.get(bytes.len().checked_sub(decimal_bytes(precision))?..)?;
                (number.unsigned_abs() < limit).then(|| out.extend_from_slice(digits))?;
            }
            _ => return None,
        }
        Some(())
    }
}

/// The fewest bytes that hold every unscaled value of this precision.
fn decimal_bytes(precision: u8) -> usize {
    let largest = 10_i128.checked_pow(precision.into()).unwrap_or(i128::MAX) - 1;
    let fits = |n_bytes: &usize| largest <= i128::MAX >> (8 * (16 - n_bytes));
    (1..=16).find(fits).unwrap_or(16)
}

/// Sanitizes a name for Avro, as the reference implementation does.
fn avro_name(name: &str) -> String {
    let mut out = String::new();
    for c in name.chars() {
        match c {
            '_' => out.push(c),
            c if c.is_ascii_alphabetic() => out.push(c),
            c if c.is_ascii_digit() => {
                if out.is_empty() {
                    out.push('_');
                }
                out.push(c);
            }
            // Writing to a string does not fail.
            other => _ = write!(out, "_x{:X}", u32::from(other)),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ManifestFile, ManifestHead, ManifestReader, ManifestWriter, NewDataFile};

    fn field(id: i32, name: &str, kind: &str) -> IdentityField {
        IdentityField { id, name: name.to_owned(), kind: SimpleType::parse(kind) }
    }

    #[test]
    fn names_that_avro_allows() {
        for (name, expected) in [
            ("day", "day"),
            ("_x1", "_x1"),
            ("1st", "_1st"),
            ("a b.c", "a_x20b_x2Ec"),
            ("größe", "gr_xF6_xDFe"),
        ] {
            assert_eq!(avro_name(name), expected, "{name}");
        }
    }

    #[test]
    fn bytes_of_decimals() {
        for (precision, expected) in [(1, 1), (2, 1), (3, 2), (9, 4), (10, 5), (18, 8), (38, 16)] {
            assert_eq!(decimal_bytes(precision), expected, "{precision}");
        }
    }

    #[test]
    fn partitions_come_back_as_they_were() {
        let fields = [
            field(1000, "a b", "string"),
            field(1001, "a_x20b", "long"),
            field(1002, "n", "int"),
            field(1003, "on", "boolean"),
            field(1004, "day", "date"),
            field(1005, "at", "timestamptz"),
            field(1006, "x", "double"),
            field(1007, "price", "decimal(10, 2)"),
            field(1008, "cost", "decimal(10, 2)"),
        ];
        let values = [
            Some(SingleValue::Text("é")),
            Some(SingleValue::Number(1 << 40)),
            None,
            Some(SingleValue::Boolean(true)),
            Some(SingleValue::Number(-1)),
            Some(SingleValue::Number(1_000_000)),
            Some(SingleValue::Double(0.5)),
            Some(SingleValue::Decimal(-700)),
            Some(SingleValue::Decimal(123)),
        ];
        let partition = IdentityField::partition(&fields, &values).unwrap();
        let head = ManifestHead {
            format_version: 2,
            has_deletes: false,
            schema: "{}",
            schema_id: 0,
            spec_fields: "[]",
            spec_id: 0,
            partition_type: &IdentityField::partition_type(&fields).unwrap(),
            snapshot_id: 7,
        };
        let mut writer = ManifestWriter::new(&head, [1; 16]).unwrap();
        let file =
            NewDataFile { path: "s3://lake/t/1.parquet".to_owned(), ..NewDataFile::default() };
        writer.add(&file, &partition, None);
        let (bytes, listed) = writer.finish("m".to_owned(), 1);
        let manifest: &ManifestFile = &listed.manifest;
        let mut reader = ManifestReader::open(&bytes[..], manifest).unwrap();
        let key = reader.next_entry().unwrap().unwrap().file.partition().unwrap();
        let read = key.values().unwrap();
        assert_eq!(read[0], Some("é".as_bytes()));
        assert_eq!(read[1], Some(&(1_i64 << 40).to_le_bytes()[..]));
        assert_eq!(read[2], None);
        assert_eq!(read[4], Some(&(-1_i64).to_le_bytes()[..]));
        assert_eq!(read[6], Some(&0.5_f64.to_le_bytes()[..]));
    }

    #[test]
    fn what_is_no_partition() {
        assert_eq!(IdentityField::partition_type(&[field(1000, "b", "binary")]), None);
        for (kind, value) in [
            ("int", SingleValue::Number(1 << 40)),
            ("int", SingleValue::Text("1")),
            ("decimal(3, 0)", SingleValue::Decimal(1_000)),
        ] {
            let field = field(1000, "n", kind);
            assert_eq!(IdentityField::partition(&[field], &[Some(value)]), None, "{kind}");
        }
        assert_eq!(IdentityField::partition(&[field(1000, "n", "int")], &[]), None);
    }
}

//! Computes the partition summaries of a manifest, by which engines skip it.

use lakeport_iceberg_format::{FieldSummary, PartitionKey, SimpleType};
use serde_json::Value;
use std::cmp::Ordering;

/// The bounds of each partition field, in the order of the spec.
pub(super) struct PartitionBounds(Vec<FieldBounds>);

struct FieldBounds {
    /// The position of its value in a [`PartitionKey`].
    at: usize,
    kind: SimpleType,
    summary: FieldSummary,
}

/// Returns a type with the same order and serialization as this Avro type. There is none for
/// floats and UUIDs, whose order differs between engines.
fn ordered_as(avro: &Value) -> Option<SimpleType> {
    match (avro, avro["logicalType"].as_str()) {
        (_, Some("uuid")) => None,
        (_, Some("decimal")) => Some(SimpleType::Decimal { precision: 38, scale: 0 }),
        (Value::Array(union), _) => ordered_as(union.iter().find(|one| **one != "null")?),
        (Value::Object(_), _) => ordered_as(&avro["type"]),
        _ => match avro.as_str()? {
            "int" => Some(SimpleType::Int),
            "long" => Some(SimpleType::Long),
            "boolean" | "string" | "bytes" => Some(SimpleType::Binary),
            _ => None,
        },
    }
}

impl PartitionBounds {
    /// For tuples of this Avro type, in a spec with these field ids. Returns `None` if one of the
    /// fields can't have bounds.
    pub(super) fn new(ids: &[i32], avro_type: &str) -> Option<Self> {
        let record: Value = serde_json::from_str(avro_type).ok()?;
        let fields = record["fields"].as_array().filter(|fields| fields.len() == ids.len())?;
        let bounds = ids.iter().map(|id| {
            let field = fields.iter().find(|field| field["field-id"] == *id)?;
            Some(FieldBounds {
                at: ids.iter().filter(|other| *other < id).count(),
                kind: ordered_as(&field["type"])?,
                summary: FieldSummary { has_nans: Some(false), ..FieldSummary::default() },
            })
        });
        bounds.collect::<Option<_>>().map(Self)
    }

    /// Widens the bounds. Returns `None` if a value does not fit its type.
    pub(super) fn with(mut self, partition: &PartitionKey) -> Option<Self> {
        let values = partition.values()?;
        for FieldBounds { at, kind, summary } in &mut self.0 {
            let Some(value) = *values.get(*at)? else {
                summary.has_nulls = true;
                continue;
            };
            // A key has all integers in eight bytes, little-endian.
            let value = if *kind == SimpleType::Int { value.get(..4)? } else { value };
            for (bound, beyond) in [
                (&mut summary.lower_bound, Ordering::Less),
                (&mut summary.upper_bound, Ordering::Greater),
            ] {
                let known = bound.get_or_insert_with(|| value.into());
                if kind.read(value)?.compare(&kind.read(known)?)? == beyond {
                    *known = value.into();
                }
            }
        }
        Some(self)
    }

    pub(super) fn finish(self) -> Vec<FieldSummary> {
        self.0.into_iter().map(|field| field.summary).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn key(day: i64, amount: Option<&[u8]>) -> PartitionKey {
        let value = |bytes: &[u8]| [&[1][..], &(bytes.len() as u64).to_le_bytes(), bytes].concat();
        let values = [value(&day.to_le_bytes()), amount.map_or(vec![0], value)];
        PartitionKey::from_bytes(values.concat())
    }

    #[test]
    fn bounds_are_signed_and_in_the_order_of_the_spec() {
        let avro = json!({"fields": [
            {"field-id": 1000, "type": ["null", {"type": "int", "logicalType": "date"}]},
            {"field-id": 1001, "type": ["null", {"type": "fixed", "logicalType": "decimal"}]},
        ]});
        let empty = PartitionBounds::new(&[1001, 1000], &avro.to_string()).unwrap();
        let keys = [key(1, Some(&[1, 0])), key(-2, None), key(256, Some(&[0xff]))];
        let found = keys.iter().try_fold(empty, PartitionBounds::with).unwrap().finish();
        let summary = |has_nulls, low: &[u8], high: &[u8]| FieldSummary {
            has_nulls,
            has_nans: Some(false),
            lower_bound: Some(low.into()),
            upper_bound: Some(high.into()),
        };
        let days = summary(false, &(-2_i32).to_le_bytes(), &256_i32.to_le_bytes());
        assert_eq!(found, [summary(true, &[0xff], &[1, 0]), days]);
    }

    #[test]
    fn types_without_an_agreed_order_have_no_bounds() {
        for kind in [json!("double"), json!({"type": "string", "logicalType": "uuid"})] {
            let avro = json!({"fields": [{"field-id": 1000, "type": kind}]});
            assert!(PartitionBounds::new(&[1000], &avro.to_string()).is_none());
        }
    }
}

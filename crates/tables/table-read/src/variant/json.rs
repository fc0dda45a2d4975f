//! Renders variants as JSON text. Numbers keep all their digits, and what JSON lacks becomes a string.
//!
//! `parquet-variant` decodes the scalars other than decimals. Its own JSON is used where it is the documented one.

use super::{
    ARRAY, Dictionary, Invalid, OBJECT, PRIMITIVE, TOO_LARGE, TRUNCATED, UNNAMED, read_numbers,
    read_object,
};
use arrow::array::{Array, ArrayRef, AsArray, StringArray, StructArray};
use arrow::buffer::{Buffer, OffsetBuffer};
use chrono::{DateTime, SecondsFormat, Utc};
use parquet_variant::{EMPTY_VARIANT_METADATA, Variant};
use parquet_variant_json::VariantToJson;
use serde::Serialize;
use std::sync::Arc;

/// Bounds the recursion. Spark parses no deeper JSON either.
const DEPTH_MAX: usize = 1_000;
/// The text of one batch. Names repeat and values may overlap, so a small variant can stand for any amount of it.
const TEXT_BYTES_MAX: usize = 256 << 20;

/// The specification's ids of the decimal types.
const DECIMAL4: u8 = 8;
const DECIMAL8: u8 = 9;
const DECIMAL16: u8 = 10;

const NOT_UTF8: Invalid = "a string is not UTF-8";
/// Replaces the errors of `parquet-variant`, which quote values.
const BAD_SCALAR: Invalid = "a value is truncated, out of range, not UTF-8 or of an unknown type";

/// `rows` are unshredded. A null stays null, and the variant null becomes `null`.
pub(super) fn to_text(rows: &StructArray) -> Result<ArrayRef, Invalid> {
    let metadata = rows.column(0).as_binary::<i32>();
    let values = rows.column(1).as_binary::<i32>();
    let mut writer = Writer::default();
    let mut offsets = vec![0];
    for row in 0..rows.len() {
        let metadata = metadata.value(row);
        let value = values.value(row);
        // A required variant in a null struct is empty.
        if rows.is_valid(row) && !(metadata.is_empty() && value.is_empty()) {
            writer.names.set(metadata);
            writer.names.parse()?;
            writer.value(value, 0)?;
        }
        offsets.push(i32::try_from(writer.out.len()).map_err(|_| TOO_LARGE)?);
    }
    let offsets = OffsetBuffer::new(offsets.into());
    let text = Buffer::from_vec(writer.out);
    Ok(Arc::new(StringArray::try_new(offsets, text, rows.nulls().cloned()).map_err(|_| NOT_UTF8)?))
}

#[derive(Default)]
struct Writer<'a> {
    names: Dictionary<'a>,
    out: Vec<u8>,
}

fn fixed<const N: usize>(bytes: &[u8]) -> Result<[u8; N], Invalid> {
    bytes.first_chunk().copied().ok_or(TRUNCATED)
}

/// ISO 8601, with as many groups of three decimals as the time needs.
fn timestamp(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

impl Writer<'_> {
    fn value(&mut self, value: &[u8], depth: usize) -> Result<(), Invalid> {
        if depth > DEPTH_MAX {
            return Err("it is nested too deeply");
        }
        if self.out.len() > TEXT_BYTES_MAX {
            return Err(TOO_LARGE);
        }
        let (&header, mut rest) = value.split_first().ok_or(TRUNCATED)?;
        match header & 3 {
            OBJECT => {
                let (fields, data) = read_object(value)?;
                self.out.push(b'{');
                for (at, (id, offset)) in fields.into_iter().enumerate() {
                    self.out.extend((at > 0).then_some(b','));
                    let name = *self.names.names.get(id).ok_or(UNNAMED)?;
                    self.string(name)?;
                    self.out.push(b':');
                    self.value(&data[offset..], depth + 1)?;
                }
                self.out.push(b'}');
            }
            ARRAY => {
                let count = read_numbers(&mut rest, 1, if header & 0x10 == 0 { 1 } else { 4 })?[0];
                let offsets =
                    read_numbers(&mut rest, count + 1, usize::from((header >> 2) & 3) + 1)?;
                self.out.push(b'[');
                for (at, offset) in offsets[..count].iter().enumerate() {
                    self.out.extend((at > 0).then_some(b','));
                    self.value(rest.get(*offset..offsets[count]).ok_or(TRUNCATED)?, depth + 1)?;
                }
                self.out.push(b']');
            }
            PRIMITIVE if (DECIMAL4..=DECIMAL16).contains(&(header >> 2)) => {
                self.decimal(header >> 2, rest)?
            }
            _ => self.scalar(value)?,
        }
        Ok(())
    }

    fn scalar(&mut self, value: &[u8]) -> Result<(), Invalid> {
        let scalar = Variant::try_new_with_metadata(EMPTY_VARIANT_METADATA, value);
        match scalar.map_err(|_| BAD_SCALAR)? {
            Variant::Float(number) => self.float(number),
            Variant::Double(number) => self.float(number),
            Variant::Time(time) => self.json(time.to_string()),
            Variant::TimestampMicros(time) | Variant::TimestampNanos(time) => {
                self.json(timestamp(time))
            }
            Variant::TimestampNtzMicros(time) | Variant::TimestampNtzNanos(time) => {
                self.json(timestamp(time.and_utc()).trim_end_matches('Z'))
            }
            other => other.to_json(&mut self.out).map_err(|_| TOO_LARGE),
        }
    }

    fn decimal(&mut self, id: u8, bytes: &[u8]) -> Result<(), Invalid> {
        let (&scale, bytes) = bytes.split_first().ok_or(TRUNCATED)?;
        let unscaled = match id {
            DECIMAL4 => i128::from(i32::from_le_bytes(fixed(bytes)?)),
            DECIMAL8 => i128::from(i64::from_le_bytes(fixed(bytes)?)),
            _ => i128::from_le_bytes(fixed(bytes)?),
        };
        let scale = usize::from(scale);
        let mut digits = format!("{:0width$}", unscaled.unsigned_abs(), width = scale + 1);
        if scale > 0 {
            digits.insert(digits.len() - scale, '.');
        }
        self.out.extend((unscaled < 0).then_some(b'-'));
        self.out.extend_from_slice(digits.as_bytes());
        Ok(())
    }

    fn float(&mut self, number: impl Serialize + Into<f64> + Copy) -> Result<(), Invalid> {
        let wide: f64 = number.into();
        match wide {
            _ if wide.is_finite() => self.json(number),
            _ if wide.is_nan() => self.json("NaN"),
            _ => self.json(if wide > 0.0 { "Infinity" } else { "-Infinity" }),
        }
    }

    fn string(&mut self, bytes: &[u8]) -> Result<(), Invalid> {
        self.json(std::str::from_utf8(bytes).map_err(|_| NOT_UTF8)?)
    }

    fn json(&mut self, value: impl Serialize) -> Result<(), Invalid> {
        serde_json::to_writer(&mut self.out, &value).map_err(|_| TOO_LARGE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variant::{NULL, fields, write_container};
    use arrow::array::BinaryArray;

    /// A primitive value, by the specification's id of its type.
    fn of(id: u8, bytes: &[u8]) -> Vec<u8> {
        [&[id << 2][..], bytes].concat()
    }

    fn text(value: &[u8]) -> Result<String, Invalid> {
        let mut writer = Writer::default();
        writer.names.set(b"\x01\x02\x00\x01\x02\"b");
        writer.names.parse()?;
        writer.value(value, 0)?;
        Ok(String::from_utf8(writer.out).unwrap())
    }

    #[test]
    fn values_are_exact_and_truncated_ones_are_refused() {
        for (value, expected) in [
            (of(0, &[]), "null"),
            (of(2, &[]), "false"),
            (of(6, &i64::MIN.to_le_bytes()), "-9223372036854775808"),
            (of(7, &f64::NEG_INFINITY.to_le_bytes()), r#""-Infinity""#),
            (of(8, &[3, 0xfb, 0xff, 0xff, 0xff]), "-0.005"),
            (of(11, &(-719_162_i32).to_le_bytes()), r#""0001-01-01""#),
            (of(12, &(-1_i64).to_le_bytes()), r#""1969-12-31T23:59:59.999999Z""#),
            (of(14, &0.1_f32.to_le_bytes()), "0.1"),
            (of(15, &[1, 0, 0, 0, 0xff]), r#""/w==""#),
            (of(16, &[2, 0, 0, 0, 0xc3, 0xa9]), r#""é""#),
            (of(20, &[0xab; 16]), r#""abababab-abab-abab-abab-abababababab""#),
            (of(11, &2_932_897_i32.to_le_bytes()), r#""+10000-01-01""#),
            (of(17, &1_500_000_i64.to_le_bytes()), r#""00:00:01.500""#),
            (of(19, &1_i64.to_le_bytes()), r#""1970-01-01T00:00:00.000000001""#),
            (vec![ARRAY, 2, 0, 1, 3, 0x04, 0x05, b'\n'], r#"[true,"\n"]"#),
            (vec![OBJECT, 2, 0, 1, 1, 0, 3, NULL, 0x0c, 7], r#"{"\"":7,"b":null}"#),
        ] {
            assert_eq!(text(&value).unwrap(), expected);
            for end in 0..value.len() {
                assert!(text(&value[..end]).unwrap_err().contains("truncated"), "{expected}");
            }
        }
    }

    /// If this fails, more of `parquet-variant-json` can replace the code above.
    #[test]
    fn the_library_prints_some_scalars_differently() {
        for (value, ours, theirs) in [
            (of(7, &f64::NAN.to_le_bytes()), r#""NaN""#, "NaN"),
            (of(8, &[2, 150, 0, 0, 0]), "1.50", "1.5"),
            (of(12, &[0; 8]), r#""1970-01-01T00:00:00Z""#, r#""1970-01-01T00:00:00+00:00""#),
            (of(13, &[0; 8]), r#""1970-01-01T00:00:00""#, r#""1970-01-01T00:00:00.000000""#),
            (of(17, &[0; 8]), r#""00:00:00""#, r#""00:00:00.0""#),
        ] {
            assert_eq!(text(&value).unwrap(), ours);
            let variant = Variant::try_new_with_metadata(EMPTY_VARIANT_METADATA, &value).unwrap();
            assert_eq!(variant.to_json_string().unwrap(), theirs);
        }
    }

    /// `unshred_variant` and `variant_to_json` of `parquet-variant-compute` run this validation on every row.
    #[test]
    fn variants_that_the_library_refuses_are_read() {
        // From DuckDB 1.5.5, which marks its dictionary as sorted, and sorts neither it nor an object's fields.
        let duckdb_metadata = b"\x11\x05\x00\x01\x02\x03\x04\x05zamyb";
        let duckdb_value = b"\x02\x03\x00\x01\x02\x00\x05\n\x1b\x14\x01\0\0\0\x14\x02\0\0\0\
            \x02\x02\x03\x04\x00\x05\n\x14\x01\0\0\0\x14\x02\0\0\0";
        let mut deep = vec![NULL];
        for _ in 0..200 {
            write_container(None, &[0], &std::mem::take(&mut deep), &mut deep).unwrap();
        }
        let deep_text = format!("{}null{}", "[".repeat(200), "]".repeat(200));
        let empty = parquet_variant::EMPTY_VARIANT_METADATA_BYTES;
        for (metadata, value, expected) in [
            (&duckdb_metadata[..], &duckdb_value[..], r#"{"z":1,"a":2,"m":{"y":1,"b":2}}"#),
            (empty, &deep[..], deep_text.as_str()),
            (empty, &of(8, &[10, 1, 0, 0, 0])[..], "0.0000000001"),
        ] {
            assert!(Variant::try_new(metadata, value).is_err(), "{expected}");
            let column = |bytes| Arc::new(BinaryArray::from(vec![bytes])) as ArrayRef;
            let rows = StructArray::new(fields(), vec![column(metadata), column(value)], None);
            assert_eq!(to_text(&rows).unwrap().as_string::<i32>().value(0), expected);
        }
    }

    #[test]
    fn the_depth_is_bounded() {
        let mut value = vec![NULL];
        for depth in 1..=DEPTH_MAX + 1 {
            write_container(None, &[0], &std::mem::take(&mut value), &mut value).unwrap();
            assert_eq!(text(&value).is_ok(), depth <= DEPTH_MAX);
        }
    }
}

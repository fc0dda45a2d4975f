//! Renders variants as JSON text. Numbers keep all their digits, and what JSON lacks becomes a string.

use super::{
    ARRAY, Dictionary, Invalid, OBJECT, SHORT_STRING, TOO_LARGE, TRUNCATED, UNNAMED, read_numbers,
    read_object,
};
use arrow::array::{Array, ArrayRef, AsArray, StringArray, StructArray};
use arrow::buffer::{Buffer, OffsetBuffer};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, SecondsFormat};
use serde::Serialize;
use std::sync::Arc;
use uuid::Uuid;

/// Bounds the recursion. Spark parses no deeper JSON either.
const DEPTH_MAX: usize = 1_000;
/// The text of one batch. Names repeat and values may overlap, so a small variant can stand for any amount of it.
const TEXT_BYTES_MAX: usize = 256 << 20;
const DAY_SECS: i64 = 86_400;

const NOT_UTF8: Invalid = "a string is not UTF-8";
const OUT_OF_RANGE: Invalid = "a date or time is out of range";

/// `rows` are unshredded. A null stays null, and the variant null becomes `null`.
pub(super) fn to_text(rows: &StructArray) -> Result<ArrayRef, Invalid> {
    let (metadata, values) = (rows.column(0).as_binary::<i32>(), rows.column(1).as_binary::<i32>());
    let (mut writer, mut offsets) = (Writer::default(), vec![0]);
    for row in 0..rows.len() {
        let (metadata, value) = (metadata.value(row), values.value(row));
        // A required variant in a null struct is empty.
        if rows.is_valid(row) && !(metadata.is_empty() && value.is_empty()) {
            writer.names.set(metadata);
            writer.names.parse()?;
            writer.value(value, 0)?;
        }
        offsets.push(i32::try_from(writer.out.len()).map_err(|_| TOO_LARGE)?);
    }
    let (offsets, text) = (OffsetBuffer::new(offsets.into()), Buffer::from_vec(writer.out));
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

/// The bytes that follow their length.
fn sized(mut bytes: &[u8]) -> Result<&[u8], Invalid> {
    let len = read_numbers(&mut bytes, 1, 4)?[0];
    bytes.get(..len).ok_or(TRUNCATED)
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
            SHORT_STRING => self.string(rest.get(..usize::from(header >> 2)).ok_or(TRUNCATED)?)?,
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
            _ => self.primitive(header >> 2, rest)?,
        }
        Ok(())
    }

    /// The numbers are the specification's ids of primitive types.
    fn primitive(&mut self, id: u8, bytes: &[u8]) -> Result<(), Invalid> {
        let (int, long) =
            (fixed(bytes).map(i32::from_le_bytes), fixed(bytes).map(i64::from_le_bytes));
        match id {
            0 => self.json(()),
            1 | 2 => self.json(id == 1),
            3 => self.json(i8::from_le_bytes(fixed(bytes)?)),
            4 => self.json(i16::from_le_bytes(fixed(bytes)?)),
            5 => self.json(int?),
            6 => self.json(long?),
            7 => self.float(f64::from_le_bytes(fixed(bytes)?)),
            8..=10 => self.decimal(id, bytes),
            11 => {
                let midnight = DateTime::from_timestamp(i64::from(int?) * DAY_SECS, 0);
                self.json(midnight.ok_or(OUT_OF_RANGE)?.date_naive().to_string())
            }
            12 | 13 | 18 | 19 => {
                let time = match id {
                    12 | 13 => DateTime::from_timestamp_micros(long?).ok_or(OUT_OF_RANGE)?,
                    _ => DateTime::from_timestamp_nanos(long?),
                };
                let text = time.to_rfc3339_opts(SecondsFormat::AutoSi, true);
                self.json(if matches!(id, 12 | 18) {
                    text.as_str()
                } else {
                    text.trim_end_matches('Z')
                })
            }
            14 => self.float(f32::from_le_bytes(fixed(bytes)?)),
            15 => self.json(STANDARD.encode(sized(bytes)?)),
            16 => self.string(sized(bytes)?),
            17 => {
                let time = DateTime::from_timestamp_micros(long?);
                let time = time.filter(|time| (0..DAY_SECS).contains(&time.timestamp()));
                self.json(time.ok_or(OUT_OF_RANGE)?.time().to_string())
            }
            20 => self.json(Uuid::from_bytes(fixed(bytes)?).to_string()),
            _ => Err("a value has an unknown type"),
        }
    }

    fn decimal(&mut self, id: u8, bytes: &[u8]) -> Result<(), Invalid> {
        let (&scale, bytes) = bytes.split_first().ok_or(TRUNCATED)?;
        let unscaled = match id {
            8 => i128::from(i32::from_le_bytes(fixed(bytes)?)),
            9 => i128::from(i64::from_le_bytes(fixed(bytes)?)),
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
    use crate::variant::{NULL, write_container};

    fn text(value: &[u8]) -> Result<String, Invalid> {
        let mut writer = Writer::default();
        writer.names.set(b"\x01\x02\x00\x01\x02\"b");
        writer.names.parse()?;
        writer.value(value, 0)?;
        Ok(String::from_utf8(writer.out).unwrap())
    }

    #[test]
    fn values_are_exact_and_truncated_ones_are_refused() {
        let of = |id: u8, bytes: &[u8]| [&[id << 2][..], bytes].concat();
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
            (of(17, &1_500_000_i64.to_le_bytes()), r#""00:00:01.500""#),
            (of(19, &1_i64.to_le_bytes()), r#""1970-01-01T00:00:00.000000001""#),
            (vec![ARRAY, 2, 0, 1, 3, 0x04, 0x05, b'\n'], r#"[true,"\n"]"#),
            (vec![OBJECT, 2, 0, 1, 1, 0, 3, NULL, 0x0c, 7], r#"{"\"":7,"b":null}"#),
        ] {
            assert_eq!(text(&value).unwrap(), expected);
            for end in 0..value.len() {
                assert_eq!(text(&value[..end]), Err(TRUNCATED), "{expected}");
            }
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

//! Types that recipients get as strings, and that a filter must not compare as such.

use crate::convert;
use arrow::array::{ArrayRef, AsArray, Time64MicrosecondArray};
use arrow::compute::kernels::cast_utils::string_to_timestamp_nanos;
use arrow::datatypes::DataType;
use lakeport_iceberg_format::{ColumnType, Schema};
use lakeport_table_read::delta_schema::Field;
use std::collections::HashMap;
use std::sync::Arc;
use uuid::Uuid;

/// The key of a field's metadata that [`mark`] sets. Recipients don't get it.
const ICEBERG_TYPE: &str = "lakeport.icebergType";
/// The metadata key under which Spark records `CHAR(n)` and `VARCHAR(n)`.
const SPARK_TYPE: &str = "__CHAR_VARCHAR_TYPE_STRING";

/// The type that a string column has in its source table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SourceType {
    Uuid,
    Time,
    Nanos {
        is_utc: bool,
    },
    /// `CHAR(n)`, whose trailing spaces do not count.
    Char,
}

/// Records the types of the columns of an Iceberg table, which must have their field ids.
pub(crate) fn mark(fields: &mut [Field], schema: &Schema) {
    fn mark_all(fields: &mut [Field], types: &HashMap<i32, &str>) {
        for field in fields {
            if let Some(name) = field.id.and_then(|id| types.get(&id)) {
                let name = name.to_ascii_lowercase();
                field.metadata.insert(ICEBERG_TYPE.to_owned(), name.into());
            }
            mark_all(field.children_mut(), types);
        }
    }
    let columns = schema.columns();
    let types = columns.iter().filter_map(|column| match column.kind {
        ColumnType::Simple(name) => Some((column.id, name)),
        _ => None,
    });
    mark_all(fields, &types.collect());
}

impl SourceType {
    pub(super) fn of(field: &Field) -> Option<Self> {
        let text = |key: &str| field.metadata.get(key)?.as_str();
        match (text(ICEBERG_TYPE), text(SPARK_TYPE)) {
            _ if !field.is("string") => None,
            (Some("uuid"), _) => Some(Self::Uuid),
            (Some("time"), _) => Some(Self::Time),
            (Some("timestamp_ns"), _) => Some(Self::Nanos { is_utc: false }),
            (Some("timestamptz_ns"), _) => Some(Self::Nanos { is_utc: true }),
            (_, Some(name)) if name.starts_with("char(") => Some(Self::Char),
            _ => None,
        }
    }

    /// A literal as values of this type are written. That form is unique, and sorts as the values do.
    pub(super) fn canonical(self, text: &str) -> Option<String> {
        match self {
            Self::Uuid => Some(Uuid::try_parse(text).ok()?.to_string()),
            Self::Time => {
                let time = Time64MicrosecondArray::from(vec![micros_of_day(text)?]);
                let text = convert::primitive(&(Arc::new(time) as ArrayRef), &DataType::Utf8)?;
                Some(text.as_string::<i32>().value(0).to_owned())
            }
            Self::Nanos { is_utc } => {
                let time = text.get(11..).unwrap_or_default();
                let has_zone = time.contains(|c: char| !c.is_ascii_digit() && c != ':' && c != '.');
                let fraction = time.split_once('.').map_or("", |(_, fraction)| fraction);
                let n_decimals = fraction.bytes().take_while(u8::is_ascii_digit).count();
                let nanos = string_to_timestamp_nanos(text).ok()?;
                (n_decimals <= 9 && (is_utc || !has_zone))
                    .then(|| convert::text_of_nanos(nanos, is_utc))
            }
            Self::Char => Some(text.trim_end_matches(' ').to_owned()),
        }
    }

    pub(super) fn expected(self) -> &'static str {
        match self {
            Self::Uuid => "a UUID such as '123e4567-e89b-12d3-a456-426614174000'",
            Self::Time => "a time of day such as '12:00:00', in microseconds at most",
            Self::Nanos { .. } => {
                "a string such as '2026-01-31 12:00:00.123456789', in the years 1678 to 2261"
            }
            Self::Char => "a string in single quotes",
        }
    }
}

/// `HH:MM`, `HH:MM:SS` or `HH:MM:SS.ffffff`.
fn micros_of_day(text: &str) -> Option<i64> {
    let number = |digits: &str, len: usize, end: i64| {
        let is_valid = digits.len() == len && digits.bytes().all(|byte| byte.is_ascii_digit());
        digits.parse().ok().filter(|n: &i64| is_valid && *n < end)
    };
    let (hours, rest) = text.split_once(':')?;
    let (minutes, rest) = rest.split_once(':').unwrap_or((rest, "00"));
    let (seconds, fraction) = rest.split_once('.').unwrap_or((rest, "0"));
    let minutes = number(hours, 2, 24)? * 60 + number(minutes, 2, 60)?;
    let seconds = minutes * 60 + number(seconds, 2, 60)?;
    Some(seconds * 1_000_000 + number(&format!("{fraction:0<6}"), 6, 1_000_000)?)
}

//! Statistics of a file as Delta writes them: JSON, by the names that columns have in files.

use lakeport_iceberg_format::{Column, ColumnType, DataFile, SimpleType, SingleValue};
use std::collections::HashSet;
use std::io::Write as _;
use time::{Date, OffsetDateTime};

/// Columns with statistics: as many as Delta's own writers take, or a table of a hundred columns and
/// as many thousand files takes gigabytes to list.
const COLUMNS_MAX: usize = 32;

/// A column that statistics are given for.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StatsColumn {
    /// Its name as JSON, with the colon.
    name: Box<[u8]>,
    kind: Kind,
}

#[derive(Clone, Debug, PartialEq)]
enum Kind {
    Simple(i32, SimpleType),
    Struct(Vec<StatsColumn>),
}

#[derive(Clone, Copy)]
enum Part {
    Min,
    Max,
    Nulls,
}

/// Writes the statistics of one file after the other.
#[derive(Debug)]
pub(crate) struct StatsWriter(Vec<StatsColumn>);

impl StatsColumn {
    /// `inner` are the columns of a struct. `None` for what has no statistics.
    pub(crate) fn new(physical: &str, column: &Column<'_>, inner: Vec<Self>) -> Option<Self> {
        let kind = match column.kind {
            ColumnType::Simple(name) => Kind::Simple(column.id, SimpleType::parse(name)),
            ColumnType::Struct if !inner.is_empty() => Kind::Struct(inner),
            _ => return None,
        };
        let mut name = serde_json::to_vec(physical).unwrap_or_default();
        name.push(b':');
        let name = name.into();
        Some(Self { name, kind })
    }

    /// Takes out what is too much; `left` counts down.
    fn trim(&mut self, left: &mut usize, always: &HashSet<i32>) -> bool {
        match &mut self.kind {
            Kind::Simple(id, _) => {
                let is_kept = *left > 0 || always.contains(id);
                *left = left.saturating_sub(1);
                is_kept
            }
            Kind::Struct(inner) => {
                inner.retain_mut(|column| column.trim(left, always));
                !inner.is_empty()
            }
        }
    }

    /// Writes its entry; nothing, if there is nothing to say.
    fn write(&self, out: &mut Vec<u8>, file: &DataFile<'_>, part: Part) {
        let start = out.len();
        if !matches!(out.last(), Some(b'{')) {
            out.push(b',');
        }
        out.extend_from_slice(&self.name);
        let is_written = match &self.kind {
            Kind::Simple(id, kind) => part.write(out, file, *id, *kind).is_some(),
            Kind::Struct(inner) => write_object(out, inner, file, part),
        };
        if !is_written {
            out.truncate(start);
        }
    }
}

/// Whether there is anything in it.
fn write_object(
    out: &mut Vec<u8>,
    columns: &[StatsColumn],
    file: &DataFile<'_>,
    part: Part,
) -> bool {
    out.push(b'{');
    let start = out.len();
    for column in columns {
        column.write(out, file, part);
    }
    let is_written = out.len() > start;
    out.push(b'}');
    is_written
}

impl StatsWriter {
    /// For the first columns, and for those in `always`, by which files differ most.
    pub(crate) fn new(mut columns: Vec<StatsColumn>, always: &HashSet<i32>) -> Self {
        let mut left = COLUMNS_MAX;
        columns.retain_mut(|column| column.trim(&mut left, always));
        Self(columns)
    }

    /// The statistics of a file. Its bounds are put into order.
    pub(crate) fn write(&self, out: &mut Vec<u8>, file: &mut DataFile<'_>) {
        file.lower_bounds.sort_unstable_by_key(|(id, _)| *id);
        file.upper_bounds.sort_unstable_by_key(|(id, _)| *id);
        file.null_counts.sort_unstable_by_key(|(id, _)| *id);
        file.nan_counts.sort_unstable_by_key(|(id, _)| *id);
        let _ = write!(out, "{{\"numRecords\":{}", file.n_records);
        for (name, part) in [
            (",\"minValues\":", Part::Min),
            (",\"maxValues\":", Part::Max),
            (",\"nullCount\":", Part::Nulls),
        ] {
            out.extend_from_slice(name.as_bytes());
            write_object(out, &self.0, file, part);
        }
        // Bounds of texts are cut off and may be no values at all, and rows may be deleted: nobody may
        // take them for the least and greatest value.
        out.extend_from_slice(b",\"tightBounds\":false}");
    }
}

fn find<T: Copy>(list: &[(i32, T)], id: i32) -> Option<T> {
    let at = list.binary_search_by_key(&id, |(id, _)| *id).ok()?;
    Some(list[at].1)
}

impl Part {
    fn write(
        self,
        out: &mut Vec<u8>,
        file: &DataFile<'_>,
        id: i32,
        kind: SimpleType,
    ) -> Option<()> {
        let bound = match self {
            Self::Min => find(&file.lower_bounds, id)?,
            Self::Max => find(&file.upper_bounds, id)?,
            Self::Nulls => {
                let nulls = find(&file.null_counts, id).filter(|n| *n >= 0)?;
                return write!(out, "{nulls}").ok();
            }
        };
        let is_float = matches!(kind, SimpleType::Float | SimpleType::Double);
        // Bounds leave out what is no number, which is more than any number where recipients sort.
        if is_float && matches!(self, Self::Max) && find(&file.nan_counts, id) != Some(0) {
            return None;
        }
        write_value(out, kind, kind.read(bound)?)
    }
}

fn write_value(out: &mut Vec<u8>, kind: SimpleType, value: SingleValue<'_>) -> Option<()> {
    match (kind, value) {
        (SimpleType::Date, SingleValue::Number(days)) => {
            // The Julian day of the first one of 1970.
            let day = i32::try_from(days.checked_add(2_440_588)?).ok()?;
            write_date(out, Date::from_julian_day(day).ok()?, "\"")
        }
        (SimpleType::Timestamp | SimpleType::TimestampTz, SingleValue::Number(micros)) => {
            let nanos = i128::from(micros) * 1_000;
            let time = OffsetDateTime::from_unix_timestamp_nanos(nanos).ok()?;
            write_date(out, time.date(), "T")?;
            let (hour, minute, second, micros) = time.time().as_hms_micro();
            write!(out, "{hour:02}:{minute:02}:{second:02}.{micros:06}").ok()?;
            out.extend_from_slice(match kind {
                SimpleType::TimestampTz => b"Z\"",
                _ => b"\"",
            });
            Some(())
        }
        (SimpleType::Decimal { scale, .. }, SingleValue::Decimal(digits)) => {
            write_decimal(out, digits, scale.into())
        }
        (_, SingleValue::Number(number)) => write!(out, "{number}").ok(),
        (_, SingleValue::Double(number)) if number.is_finite() => {
            serde_json::to_writer(out, &number).ok()
        }
        (_, SingleValue::Text(text)) => serde_json::to_writer(out, text).ok(),
        (_, SingleValue::Boolean(value)) => write!(out, "{value}").ok(),
        _ => None,
    }
}

/// Years that need more than four digits are read differently by everybody.
fn write_date(out: &mut Vec<u8>, date: Date, end: &str) -> Option<()> {
    let year = u16::try_from(date.year()).ok().filter(|y| *y <= 9_999)?;
    let month = u8::from(date.month());
    let day = date.day();
    write!(out, "\"{year:04}-{month:02}-{day:02}{end}").ok()
}

/// With its point, and no digit changed.
fn write_decimal(out: &mut Vec<u8>, digits: i128, scale: usize) -> Option<()> {
    let sign = if digits < 0 { "-" } else { "" };
    let digits = format!("{:0width$}", digits.unsigned_abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let point = if fraction.is_empty() { "" } else { "." };
    write!(out, "{sign}{whole}{point}{fraction}").ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_as_recipients_read_them() {
        let check = |name: &str, bytes: &[u8], expected: Option<&str>| {
            let mut out = Vec::new();
            let kind = SimpleType::parse(name);
            let written = kind.read(bytes).and_then(|v| write_value(&mut out, kind, v));
            let text = String::from_utf8(out).unwrap();
            assert_eq!(written.map(|()| text.as_str()), expected, "{name} {bytes:?}");
        };
        let long = |n: i64| n.to_le_bytes();
        check("date", &(-1_i32).to_le_bytes(), Some("\"1969-12-31\""));
        check("date", &i32::MAX.to_le_bytes(), None);
        let early = Some("\"1969-12-31T23:59:59.999999Z\"");
        check("timestamptz", &long(-1), early);
        check("timestamp", &long(1), Some("\"1970-01-01T00:00:00.000001\""));
        check("timestamp", &long(i64::MAX), None);
        check("decimal(9, 2)", &[0xff], Some("-0.01"));
        check("decimal(9, 2)", &[4, 210], Some("12.34"));
        check("decimal(9, 0)", &[4, 210], Some("1234"));
        check("double", &f64::INFINITY.to_le_bytes(), None);
        check("double", &1e300_f64.to_le_bytes(), Some("1e+300"));
        check("string", b"a\"b", Some("\"a\\\"b\""));
        check("boolean", &[1], Some("true"));
        check("binary", b"x", None);
    }
}

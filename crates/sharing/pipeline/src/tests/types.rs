//! The column types of random tables. Each has a few values in ascending order, so the oracle compares ranks and needs
//! none of the product's parsing or arithmetic.

use arrow::datatypes::{DataType, TimeUnit};

/// The values of one rank as they are stored, and the literals that mean them, with `|` between them; `-` for none.
type Rank = (&'static str, &'static str);

#[derive(Debug, PartialEq)]
pub(super) struct Type {
    /// As in a Delta schema.
    pub(super) name: &'static str,
    pub(super) ranks: &'static [Rank],
}

const INTEGERS: &[Rank] = &[
    ("-", "-99999999999999999999"),
    ("-128", "-128"),
    ("-", "-2.5"),
    ("-2", "-2|-2.00"),
    ("0", "0|-0|.0"),
    ("-", "0.5|.5"),
    ("1", "1|+1|1."),
    ("127", "127"),
    ("-", "128"),
];
const LONGS: &[Rank] = &[
    ("-9223372036854775808", "-9223372036854775808"),
    ("0", "0"),
    ("9007199254740992", "9007199254740992"),
    ("-", "9007199254740992.5"),
    ("9007199254740993", "9007199254740993"),
    ("9223372036854775807", "9223372036854775807"),
    ("-", "9223372036854775808"),
];
const DECIMALS: &[Rank] = &[
    ("-1.01", "-1.01"),
    ("-", "-1.005"),
    ("-1.00", "-1|-1.000"),
    ("0.00", "0"),
    ("-", "0.001"),
    ("0.01", ".01"),
    ("9999999999999999.98", "9999999999999999.98"),
    ("9999999999999999.99", "9999999999999999.99"),
];
const FLOATS: &[Rank] = &[
    ("-inf", "-"),
    ("-1.5", "-1.5|-15e-1"),
    ("-0.0|0.0", "0|-0.0"),
    ("0.1", "-"),
    ("0.25", "0.25"),
    ("16777216.0", "16777216"),
    ("inf", "-"),
    ("NaN", "-"),
];
const DOUBLES: &[Rank] = &[
    ("-inf", "-"),
    ("-0.0|0.0", "0|-0e0"),
    ("0.1", "0.1|1E-1"),
    ("0.10000000000000002", "0.10000000000000002"),
    ("-", "7"),
    ("1e300", "1e+300"),
    ("inf", "-"),
    ("NaN", "-"),
];
const STRINGS: &[Rank] = &[
    ("", "''"),
    ("A", "'A'"),
    ("a", "'a'"),
    ("a%", "'a%'"),
    ("-", "'aa'"),
    ("abab", "'abab'"),
    ("b'c", "'b''c'"),
    ("x AND y", "'x AND y'"),
    ("é", "'é'"),
    ("～", "'～'"),
    ("😀", "'😀'"),
];
const DATES: &[Rank] = &[
    ("1969-12-31", "'1969-12-31'"),
    ("1970-01-01", "DATE '1970-01-01'"),
    ("-", "'2024-02-28'"),
    ("2024-02-29", "'2024-02-29'|date'2024-02-29'"),
];
const TIMESTAMPS: &[Rank] = &[
    ("1969-12-31T23:59:59.999999Z", "'1969-12-31 23:59:59.999999'"),
    (
        "2026-01-31T00:00:00.000000Z",
        "'2026-01-31'|DATE '2026-01-31'|TIMESTAMP '2026-01-31T01:00:00+01:00'",
    ),
    ("2026-01-31T00:00:00.000001Z", "'2026-01-31T00:00:00.000001Z'"),
    ("-", "'2026-01-30T23:00:00-02:00'"),
    ("2026-02-09T12:00:00.000000Z", "TIMESTAMP '2026-02-09 12:00:00'"),
];
const LOCAL_TIMES: &[Rank] = &[
    ("1969-12-31 23:59:59.999999", "'1969-12-31 23:59:59.999999'"),
    (
        "2026-01-31 00:00:00.000000",
        "'2026-01-31'|DATE '2026-01-31'|TIMESTAMP_NTZ '2026-01-31 00:00:00'",
    ),
    ("2026-01-31 00:00:00.000001", "'2026-01-31T00:00:00.000001'"),
    ("2026-02-09 12:00:00.000000", "TIMESTAMP '2026-02-09 12:00:00'"),
];

pub(super) static TYPES: [Type; 13] = [
    Type::new("boolean", &[("false", "FALSE"), ("true", "true")]),
    Type::new("byte", INTEGERS),
    Type::new("short", INTEGERS),
    Type::new("integer", INTEGERS),
    Type::new("long", INTEGERS),
    Type::new("long", LONGS),
    Type::new("decimal(18,2)", DECIMALS),
    Type::new("float", FLOATS),
    Type::new("double", DOUBLES),
    Type::new("string", STRINGS),
    Type::new("date", DATES),
    Type::new("timestamp", TIMESTAMPS),
    Type::new("timestamp_ntz", LOCAL_TIMES),
];

impl Type {
    const fn new(name: &'static str, ranks: &'static [Rank]) -> Self {
        Self { name, ranks }
    }

    pub(super) fn values(&self) -> Vec<(usize, &'static str)> {
        ranked(self.ranks.iter().map(|rank| rank.0))
    }

    pub(super) fn literals(&self) -> Vec<(usize, &'static str)> {
        ranked(self.ranks.iter().map(|rank| rank.1))
    }

    /// Recipients get local times as if they were in UTC.
    pub(super) fn to_arrow(&self, is_received: bool) -> DataType {
        match self.name {
            "boolean" => DataType::Boolean,
            "byte" => DataType::Int8,
            "short" => DataType::Int16,
            "integer" => DataType::Int32,
            "long" => DataType::Int64,
            "decimal(18,2)" => DataType::Decimal128(18, 2),
            "float" => DataType::Float32,
            "double" => DataType::Float64,
            "string" => DataType::Utf8,
            "date" => DataType::Date32,
            "timestamp_ntz" if !is_received => DataType::Timestamp(TimeUnit::Microsecond, None),
            _ => DataType::Timestamp(TimeUnit::Microsecond, Some("+00:00".into())),
        }
    }

    /// A value as writers record it in statistics: times in milliseconds, decimals as doubles, and no infinity.
    pub(super) fn to_stat(&self, text: &str) -> Option<serde_json::Value> {
        Some(match self.name {
            "string" | "date" => text.into(),
            "timestamp" => format!("{}Z", &text[..23]).into(),
            "timestamp_ntz" => text[..23].replace(' ', "T").into(),
            _ => return serde_json::from_str(text).ok(),
        })
    }
}

fn ranked(ranks: impl Iterator<Item = &'static str>) -> Vec<(usize, &'static str)> {
    let ranks = ranks.enumerate().filter(|(_, texts)| *texts != "-");
    let texts = ranks.flat_map(|(rank, texts)| texts.split('|').map(move |text| (rank, text)));
    texts.collect()
}

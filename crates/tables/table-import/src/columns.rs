//! Column types, and how the types of several files combine.
//!
//! Both table formats hold most types of [`Kind`]. Times of day, UUIDs and fixed-length binary are for Iceberg only. Some other
//! Parquet types can be converted to one of these ([`super::forms`]); the rest are refused by name.

use super::problem::Problem;
use arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema, TimeUnit};
use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

/// The zone of timestamps. The name `UTC` would need a time zone database.
pub(crate) const UTC: &str = "+00:00";
pub(crate) const UUID_BYTES: i32 = 16;
/// Most digits of a decimal, in both table formats.
pub(crate) const DIGITS_MAX: u8 = 38;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) kind: Kind,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Kind {
    /// Only nulls were seen. It takes the type that another file has, or else text.
    Unknown,
    Boolean,
    Byte,
    Short,
    Int,
    Long,
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    Date,
    /// An instant.
    Timestamp,
    /// A date and time without a zone.
    LocalTimestamp,
    Time,
    Text,
    Uuid,
    Binary,
    Fixed(i32),
    List(Box<Kind>),
    Map(Box<Kind>, Box<Kind>),
    Struct(Vec<Column>),
}

/// The fields of an existing table that must not be null, by path. Lists have an `element`, maps a `value`.
pub(crate) type Required = HashSet<Vec<String>>;

/// The key by which names are compared. Many engines ignore case, so two columns cannot differ by case alone.
pub(crate) fn fold_case(name: &str) -> String {
    name.to_lowercase()
}

pub(super) fn find<'a>(columns: &'a [Column], name: &str) -> Option<&'a Column> {
    let exact = columns.iter().find(|column| column.name == name);
    let key = fold_case(name);
    exact.or_else(|| columns.iter().find(|column| fold_case(&column.name) == key))
}

impl Kind {
    pub(crate) fn is_number(&self) -> bool {
        self.integer_digits().is_some()
            || matches!(self, Self::Float | Self::Double | Self::Decimal { .. })
    }

    fn integer_digits(&self) -> Option<u8> {
        match self {
            Self::Byte => Some(3),
            Self::Short => Some(5),
            Self::Int => Some(10),
            Self::Long => Some(19),
            _ => None,
        }
    }

    /// The digits before and after the point of an exact number.
    fn digits(&self) -> Option<(u8, u8)> {
        match self {
            Self::Decimal { precision, scale } => Some((precision.saturating_sub(*scale), *scale)),
            other => Some((other.integer_digits()?, 0)),
        }
    }

    /// The narrowest type for the values of both, if there is one. Integers beside doubles become doubles; the conversion
    /// checks each value.
    pub(super) fn widen(&self, other: &Self) -> Option<Self> {
        Some(match (self, other) {
            (a, b) if a == b => a.clone(),
            (Self::Unknown, one) | (one, Self::Unknown) => one.clone(),
            (Self::List(a), Self::List(b)) => Self::List(Box::new(a.widen(b)?)),
            (Self::Map(a, x), Self::Map(b, y)) => {
                Self::Map(Box::new(a.widen(b)?), Box::new(x.widen(y)?))
            }
            (Self::Struct(a), Self::Struct(b)) => {
                let mut fields = a.clone();
                for field in &mut fields {
                    if let Some(other) = find(b, &field.name) {
                        field.kind = field.kind.widen(&other.kind)?;
                    }
                }
                fields.extend(b.iter().filter(|f| find(a, &f.name).is_none()).cloned());
                Self::Struct(fields)
            }
            (Self::Date, Self::LocalTimestamp) | (Self::LocalTimestamp, Self::Date) => {
                Self::LocalTimestamp
            }
            (a @ Self::Decimal { .. }, b) | (b, a @ Self::Decimal { .. }) => {
                let a = a.digits()?;
                let b = b.digits()?;
                let scale = a.1.max(b.1);
                let precision = Some(a.0.max(b.0) + scale).filter(|p| *p <= DIGITS_MAX)?;
                Self::Decimal { precision, scale }
            }
            (a, b) => match (a.integer_digits(), b.integer_digits()) {
                (Some(x), Some(y)) => (if x > y { a } else { b }).clone(),
                _ => (a.is_number() && b.is_number()).then_some(Self::Double)?,
            },
        })
    }

    /// Whether the values can go into a column of another type, provided that each of them fits. No zone is assumed.
    pub(super) fn converts_to(&self, to: &Self) -> bool {
        match (self, to) {
            (Self::List(a), Self::List(b)) => a.converts_to(b),
            (Self::Map(a, x), Self::Map(b, y)) => a.converts_to(b) && x.converts_to(y),
            (Self::Struct(from), Self::Struct(to)) => from.iter().all(|field| {
                find(to, &field.name).is_some_and(|to| field.kind.converts_to(&to.kind))
            }),
            (Self::Unknown, _)
            | (Self::Fixed(_), Self::Binary)
            | (Self::Fixed(UUID_BYTES), Self::Uuid)
            | (Self::Date, Self::LocalTimestamp) => true,
            (from, to) => from == to || (from.is_number() && to.is_number()),
        }
    }

    /// Gives the type text to what has none.
    pub(super) fn settle(&mut self) {
        match self {
            Self::Unknown => *self = Self::Text,
            Self::List(element) => element.settle(),
            Self::Map(key, value) => {
                key.settle();
                value.settle();
            }
            Self::Struct(fields) => fields.iter_mut().for_each(|field| field.kind.settle()),
            _ => {}
        }
    }

    /// The Arrow type, with nulls allowed everywhere.
    pub(crate) fn data_type(&self) -> DataType {
        self.data_type_at(&[], &Required::new())
    }

    fn data_type_at(&self, path: &[String], required: &Required) -> DataType {
        match self {
            Self::Boolean => DataType::Boolean,
            Self::Byte => DataType::Int8,
            Self::Short => DataType::Int16,
            Self::Int => DataType::Int32,
            Self::Long => DataType::Int64,
            Self::Float => DataType::Float32,
            Self::Double => DataType::Float64,
            Self::Decimal { precision, scale } => {
                DataType::Decimal128(*precision, scale.cast_signed())
            }
            Self::Date => DataType::Date32,
            Self::Timestamp => timestamp_type(TimeUnit::Microsecond, false),
            Self::LocalTimestamp => timestamp_type(TimeUnit::Microsecond, true),
            Self::Time => DataType::Time64(TimeUnit::Microsecond),
            Self::Text | Self::Unknown => DataType::Utf8,
            Self::Uuid => DataType::FixedSizeBinary(UUID_BYTES),
            Self::Binary => DataType::Binary,
            Self::Fixed(length) => DataType::FixedSizeBinary(*length),
            Self::List(element) => {
                DataType::List(Arc::new(element.field("element", path, required)))
            }
            Self::Map(key, value) => {
                let key = key.field("key", path, required).with_nullable(false);
                let pair = Fields::from(vec![key, value.field("value", path, required)]);
                DataType::Map(Arc::new(Field::new_struct("key_value", pair, false)), false)
            }
            Self::Struct(columns) => DataType::Struct(
                columns.iter().map(|c| c.kind.field(&c.name, path, required)).collect(),
            ),
        }
    }

    /// An Arrow field of this type inside the field at `outer`.
    pub(super) fn field(&self, name: &str, outer: &[String], required: &Required) -> Field {
        let path = [outer, &[name.to_owned()]].concat();
        Field::new(name, self.data_type_at(&path, required), !required.contains(&path))
    }
}

impl fmt::Display for Kind {
    /// The names of Iceberg, which `--type` also takes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unknown => "null",
            Self::Boolean => "boolean",
            Self::Byte => "byte",
            Self::Short => "short",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Date => "date",
            Self::Timestamp => "timestamptz",
            Self::LocalTimestamp => "timestamp",
            Self::Time => "time",
            Self::Text => "string",
            Self::Uuid => "uuid",
            Self::Binary => "binary",
            Self::Fixed(length) => return write!(f, "fixed[{length}]"),
            Self::Decimal { precision, scale } => return write!(f, "decimal({precision},{scale})"),
            Self::List(element) => return write!(f, "list<{element}>"),
            Self::Map(key, value) => return write!(f, "map<{key}, {value}>"),
            Self::Struct(columns) => {
                let fields: Vec<String> =
                    columns.iter().map(|c| format!("{}: {}", c.name, c.kind)).collect();
                return write!(f, "struct<{}>", fields.join(", "));
            }
        })
    }
}

pub(super) fn timestamp_type(unit: TimeUnit, is_local: bool) -> DataType {
    DataType::Timestamp(unit, (!is_local).then(|| UTC.into()))
}

/// An Arrow type by the name that users know.
pub(crate) fn type_name(data_type: &DataType) -> String {
    match kind(data_type, "", &mut Vec::new()) {
        Some(Kind::Fixed(UUID_BYTES)) => Kind::Uuid.to_string(),
        Some(kind) => kind.to_string(),
        None => data_type.to_string(),
    }
}

/// The columns of a Parquet file. UUIDs are [`Kind::Fixed`] here, since Arrow's types do not tell them from other bytes.
pub(super) fn columns(schema: &Schema) -> Result<Vec<Column>, Problem> {
    let mut unsupported = Vec::new();
    let columns = fields(schema.fields(), "", &mut unsupported);
    if !unsupported.is_empty() {
        let message = format!("unsupported type in {}", unsupported.join(", "));
        return Err(Problem::new(
            message,
            "export the file again with another type, such as string",
        ));
    }
    check_names(&columns)?;
    Ok(columns)
}

fn fields(fields: &[FieldRef], outer: &str, unsupported: &mut Vec<String>) -> Vec<Column> {
    let mut columns = Vec::with_capacity(fields.len());
    for field in fields {
        let path = format!("{outer}{}", field.name());
        if let Some(kind) = kind(field.data_type(), &path, unsupported) {
            let name = field.name().clone();
            columns.push(Column { name, kind });
        }
    }
    columns
}

/// `None` after adding the column to `unsupported`.
fn kind(data_type: &DataType, path: &str, unsupported: &mut Vec<String>) -> Option<Kind> {
    let mut inner = |field: &Field| kind(field.data_type(), path, unsupported).map(Box::new);
    let why = match data_type {
        DataType::Null => return Some(Kind::Unknown),
        DataType::Boolean => return Some(Kind::Boolean),
        DataType::Int8 => return Some(Kind::Byte),
        DataType::Int16 => return Some(Kind::Short),
        DataType::Int32 => return Some(Kind::Int),
        DataType::Int64 => return Some(Kind::Long),
        DataType::Float32 => return Some(Kind::Float),
        DataType::Float64 => return Some(Kind::Double),
        DataType::Date32 => return Some(Kind::Date),
        DataType::Timestamp(_, Some(_)) => return Some(Kind::Timestamp),
        DataType::Timestamp(_, None) => return Some(Kind::LocalTimestamp),
        DataType::Time64(TimeUnit::Microsecond) => return Some(Kind::Time),
        DataType::Utf8 => return Some(Kind::Text),
        DataType::Binary => return Some(Kind::Binary),
        DataType::FixedSizeBinary(length) => return Some(Kind::Fixed(*length)),
        DataType::Decimal128(precision, scale) if *scale >= 0 => {
            let precision = *precision;
            let scale = scale.unsigned_abs();
            return Some(Kind::Decimal { precision, scale });
        }
        DataType::List(element) => return Some(Kind::List(inner(element)?)),
        DataType::Map(entries, _) => {
            if let DataType::Struct(both) = entries.data_type()
                && let [key, value] = &both[..]
            {
                return Some(Kind::Map(inner(key)?, inner(value)?));
            }
            "a map without keys and values".to_owned()
        }
        DataType::Struct(parts) if !parts.is_empty() => {
            let parts = fields(parts, &format!("{path}."), unsupported);
            return Some(Kind::Struct(parts));
        }
        DataType::Decimal256(_, _) => "a decimal of more than 38 digits".to_owned(),
        other => other.to_string(),
    };
    unsupported.push(format!("column '{path}' ({why})"));
    None
}

/// Refuses a name that is empty or occurs twice.
pub(super) fn check_names(columns: &[Column]) -> Result<(), Problem> {
    let mut seen = HashSet::new();
    for Column { name, kind } in columns {
        if name.is_empty() {
            return Err(Problem::new(
                "a column has no name",
                "name the column and export the file again",
            ));
        }
        if !seen.insert(fold_case(name)) {
            let message = format!("duplicate column '{name}' (names are case-insensitive)");
            return Err(Problem::new(message, "rename one of the two and export the file again"));
        }
        let mut kind = kind;
        while let Kind::List(inner) | Kind::Map(_, inner) = kind {
            kind = inner;
        }
        if let Kind::Struct(inner) = kind {
            check_names(inner)?;
        }
    }
    Ok(())
}

/// Whether two lists have the same names and types. Their order may differ, since readers find columns by name or id.
pub(super) fn are_same(a: &[Column], b: &[Column]) -> bool {
    let is_in_b = |a: &Column| b.iter().any(|b| a.name == b.name && is_same(&a.kind, &b.kind));
    a == b || (a.len() == b.len() && a.iter().all(is_in_b))
}

fn is_same(a: &Kind, b: &Kind) -> bool {
    match (a, b) {
        (Kind::Struct(a), Kind::Struct(b)) => are_same(a, b),
        (Kind::List(a), Kind::List(b)) => is_same(a, b),
        (Kind::Map(a, x), Kind::Map(b, y)) => is_same(a, b) && is_same(x, y),
        _ => a == b,
    }
}

#[cfg(test)]
mod tests {
    use super::super::types::parse_kind;
    use super::*;

    fn schema(fields: &[(&str, DataType)]) -> Schema {
        let fields =
            fields.iter().map(|(name, data_type)| Field::new(*name, data_type.clone(), true));
        Schema::new(fields.collect::<Vec<_>>())
    }

    fn list(element: DataType) -> DataType {
        DataType::List(Arc::new(Field::new("element", element, true)))
    }

    #[test]
    fn what_tables_can_hold() {
        let moment = DataType::Timestamp(TimeUnit::Millisecond, Some("UTC".into()));
        let read = columns(&schema(&[
            ("id", DataType::Int64),
            ("at", moment),
            ("tags", list(DataType::Utf8)),
            ("price", DataType::Decimal128(9, 2)),
            ("daily", DataType::Time64(TimeUnit::Microsecond)),
            ("hash", DataType::FixedSizeBinary(32)),
        ]));
        let kinds: Vec<String> = read.unwrap().iter().map(|c| c.kind.to_string()).collect();
        assert_eq!(
            kinds,
            ["long", "timestamptz", "list<string>", "decimal(9,2)", "time", "fixed[32]"]
        );
    }

    #[test]
    fn what_is_refused_is_named() {
        let long = DataType::Decimal256(50, 2);
        let both = schema(&[("t", long.clone()), ("u", list(long)), ("id", DataType::Int32)]);
        let why = columns(&both).unwrap_err().message;
        assert!(why.contains("'t'") && why.contains("'u'"), "{why}");
        assert!(!why.contains("'id'"), "{why}");
        let twins = schema(&[("id", DataType::Int32), ("ID", DataType::Int32)]);
        assert!(columns(&twins).unwrap_err().message.contains("'ID'"));
    }

    #[test]
    fn common_types() {
        for (a, b, expected) in [
            ("int", "long", Some("long")),
            ("long", "float", Some("double")),
            ("int", "decimal(5,2)", Some("decimal(12,2)")),
            ("decimal(38,0)", "decimal(5,2)", None),
            ("double", "decimal(5,2)", None),
            ("date", "timestamp", Some("timestamp")),
            ("date", "timestamptz", None),
            ("timestamp", "timestamptz", None),
            ("long", "string", None),
        ] {
            let [a, b] = [a, b].map(|name| parse_kind(name).unwrap());
            let expected = expected.and_then(parse_kind);
            assert_eq!((a.widen(&b), b.widen(&a)), (expected.clone(), expected), "{a} {b}");
        }
    }
}

//! Types that the user gives to columns: `--type COLUMN=TYPE`.
//!
//! The names are Iceberg's. Unlike an inferred type, a given one may change how a value is written, such as `007` to 7.

use super::columns::{DIGITS_MAX, Kind, fold_case};
use crate::{Format, ImportError};
use lakeport_iceberg_format::SimpleType;
use std::collections::BTreeMap;

/// By the column's name without case: the name as typed, and the type.
#[derive(Debug, Default)]
pub(super) struct Types(BTreeMap<String, (String, Kind)>);

impl Types {
    pub(super) fn parse(words: &[String]) -> Result<Self, ImportError> {
        let mut types = BTreeMap::new();
        for word in words {
            // A column's name may contain the sign.
            let parts = word.rsplit_once('=').filter(|(column, _)| !column.is_empty());
            let given = parts.and_then(|(column, name)| Some((column, parse_given(name)?)));
            let (column, kind) = given.ok_or_else(|| {
                let remedy = "use --type COLUMN=TYPE with one of boolean, byte, short, int, long, float, double, decimal(P,S), date, time, \
                              timestamp, timestamptz, string, uuid, binary";
                ImportError::usage(format!("invalid --type '{word}'"), remedy)
            })?;
            if types.insert(key(column), (column.to_owned(), kind)).is_some() {
                let what = format!("--type is given twice for column '{column}'");
                return Err(ImportError::usage(what, "remove one of them"));
            }
        }
        Ok(Self(types))
    }

    /// Iceberg has no integers of less than 32 bits.
    pub(super) fn fit(&mut self, format: Format) {
        for (_, kind) in self.0.values_mut() {
            if format == Format::Iceberg && matches!(kind, Kind::Byte | Kind::Short) {
                *kind = Kind::Int;
            }
        }
    }

    pub(super) fn get(&self, column: &str) -> Option<&Kind> {
        self.0.get(&key(column)).map(|(_, kind)| kind)
    }

    /// A column that was given a type and is not among `names`.
    pub(super) fn unused<'a>(&self, names: impl Iterator<Item = &'a str>) -> Option<&str> {
        let keys: Vec<String> = names.map(key).collect();
        let unused = self.0.iter().find(|(key, _)| !keys.contains(key));
        unused.map(|(_, (name, _))| name.as_str())
    }
}

fn key(column: &str) -> String {
    fold_case(column.trim())
}

/// Also takes the names that only Delta has.
fn parse_given(name: &str) -> Option<Kind> {
    match name.trim().to_ascii_lowercase().as_str() {
        "byte" => Some(Kind::Byte),
        "short" => Some(Kind::Short),
        "integer" => Some(Kind::Int),
        "timestamp_ntz" => Some(Kind::LocalTimestamp),
        _ => parse_kind(name),
    }
}

/// A simple type by its name in Iceberg.
pub(crate) fn parse_kind(name: &str) -> Option<Kind> {
    Some(match SimpleType::parse(name.trim()) {
        SimpleType::Boolean => Kind::Boolean,
        SimpleType::Int => Kind::Int,
        SimpleType::Long => Kind::Long,
        SimpleType::Float => Kind::Float,
        SimpleType::Double => Kind::Double,
        SimpleType::Decimal { precision, scale }
            if (1..=DIGITS_MAX).contains(&precision) && scale <= precision =>
        {
            Kind::Decimal { precision, scale }
        }
        SimpleType::Date => Kind::Date,
        SimpleType::Time => Kind::Time,
        SimpleType::Timestamp => Kind::LocalTimestamp,
        SimpleType::TimestampTz => Kind::Timestamp,
        SimpleType::String => Kind::Text,
        SimpleType::Uuid => Kind::Uuid,
        SimpleType::Binary => Kind::Binary,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(words: &[&str]) -> Result<Types, ImportError> {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        Types::parse(&words)
    }

    #[test]
    fn columns_and_types() {
        let types = parse(&["id=long", "a=b=Decimal(20, 2)", "key=uuid"]).unwrap();
        assert_eq!(types.get("ID"), Some(&Kind::Long));
        assert_eq!(types.get("a=b").unwrap().to_string(), "decimal(20,2)");
        assert_eq!(types.get("a"), None);
        assert_eq!(types.unused(["id", "a=b"].into_iter()), Some("key"));
        for bad in [
            "id",
            "=long",
            "id=",
            "id=number",
            "id=decimal(39,2)",
            "id=decimal(2,3)",
            "id=list<int>",
            "id=fixed[3]",
        ] {
            assert!(matches!(parse(&[bad]), Err(ImportError::Usage { .. })), "{bad}");
        }
        assert!(parse(&["id=long", "id=int"]).is_err());
    }
}

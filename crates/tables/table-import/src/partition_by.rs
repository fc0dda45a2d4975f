//! The partitioning that the user asks for: `--partition-by COLUMN` or `--partition-by 'TRANSFORM(COLUMN)'`.

use super::ImportError;
use super::columns::{Column, find, fold_case};
use super::schema::listed;
use lakeport_table_read::low_level::Transform;
use std::fmt;

/// A column and the transform of its values.
#[derive(Clone, Debug)]
pub(crate) struct Term {
    pub(super) column: String,
    pub(super) transform: Transform,
}

/// The partition fields in their order. Empty without the option.
#[derive(Clone, Debug, Default)]
pub(crate) struct PartitionBy(pub(super) Vec<Term>);

pub(super) fn invalid(cause: impl fmt::Display, remedy: impl Into<String>) -> ImportError {
    ImportError::usage(format!("--partition-by: {cause}"), remedy)
}

impl PartitionBy {
    /// Parses the values of the option, each a comma-separated list.
    pub(super) fn parse(words: &[String]) -> Result<Self, ImportError> {
        let mut terms: Vec<Term> = Vec::new();
        for word in words {
            let mut depth = 0_i32;
            let is_separator = |c: char| {
                depth += i32::from(c == '(') - i32::from(c == ')');
                c == ',' && depth == 0
            };
            for text in word.split(is_separator) {
                let term = Term::parse(text.trim()).ok_or_else(|| {
                    let remedy = "use COLUMN, year(COLUMN), month(COLUMN), day(COLUMN), hour(COLUMN), bucket(N,COLUMN) or \
                                  truncate(N,COLUMN)";
                    invalid(format!("'{text}' is not a partition field"), remedy)
                })?;
                if let Some(earlier) = terms.iter().find(|earlier| earlier.overlaps(&term)) {
                    let cause = format!("'{earlier}' and '{term}' are redundant");
                    return Err(invalid(cause, "remove one of them"));
                }
                terms.push(term);
            }
        }
        Ok(Self(terms))
    }

    /// Checks that an existing table is partitioned as the option says, if it was given.
    pub(super) fn check_same(&self, table: &Self) -> Result<(), ImportError> {
        let given = self.to_string();
        let found = table.to_string();
        if self.0.is_empty() || fold_case(&given) == fold_case(&found) {
            return Ok(());
        }
        let cause = if table.0.is_empty() {
            "the table is not partitioned".to_owned()
        } else {
            format!("the table is partitioned by '{found}', not by '{given}'")
        };
        let remedy =
            "remove the option to keep the table's partitioning, or import into a new table";
        Err(invalid(cause, remedy))
    }
}

impl Term {
    /// A name that is no transform's is part of a column's name, as in `price (EUR)`.
    fn parse(text: &str) -> Option<Self> {
        let call = text.strip_suffix(')').and_then(|rest| rest.split_once('('));
        let (name, argument) = call.unwrap_or_default();
        let name = name.to_ascii_lowercase();
        // Spark spells the transforms of time in the plural.
        let (transform, column) = match name.strip_suffix('s').unwrap_or(&name) {
            name @ ("identity" | "year" | "month" | "day" | "hour") => {
                (Transform::parse(name)?, argument)
            }
            name @ ("bucket" | "truncate") => {
                let (width, column) = argument.split_once(',')?;
                let width: i32 = width.trim().parse().ok()?;
                (Transform::parse(&format!("{name}[{width}]"))?, column)
            }
            _ => (Transform::Identity, text),
        };
        let column = column.trim().to_owned();
        (!column.is_empty()).then_some(Self { column, transform })
    }

    fn overlaps(&self, other: &Self) -> bool {
        use Transform::{Day, Hour, Month, Year};
        let is_time = |term: &Self| matches!(term.transform, Year | Month | Day | Hour);
        fold_case(&self.column) == fold_case(&other.column)
            && (self.transform == other.transform || (is_time(self) && is_time(other)))
    }

    /// Its column among those of the table.
    pub(super) fn source<'a>(&self, columns: &'a [Column]) -> Result<&'a Column, ImportError> {
        find(columns, &self.column).ok_or_else(|| {
            let known = listed(columns.iter().map(|column| column.name.as_str()));
            let cause = format!("no file has a column '{}'", self.column);
            invalid(cause, format!("use one of {known}"))
        })
    }

    /// The name of its transform, and the number that this takes.
    pub(super) fn function(&self) -> (&'static str, Option<u32>) {
        match self.transform {
            Transform::Identity => ("identity", None),
            Transform::Year => ("year", None),
            Transform::Month => ("month", None),
            Transform::Day => ("day", None),
            Transform::Hour => ("hour", None),
            Transform::Bucket(n) => ("bucket", Some(n)),
            Transform::Truncate(width) => ("truncate", Some(width)),
            Transform::Void => ("void", None),
        }
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.function() {
            ("identity", _) => f.write_str(&self.column),
            (name, None) => write!(f, "{name}({})", self.column),
            (name, Some(n)) => write!(f, "{name}({n},{})", self.column),
        }
    }
}

impl fmt::Display for PartitionBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let terms: Vec<String> = self.0.iter().map(Term::to_string).collect();
        f.write_str(&terms.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(word: &str) -> Result<PartitionBy, ImportError> {
        PartitionBy::parse(&[word.to_owned()])
    }

    #[test]
    fn columns_and_transforms() {
        let all = parse("region, Days(at),bucket(16, id),price (EUR),truncate(2,a b)").unwrap();
        assert_eq!(all.to_string(), "region,day(at),bucket(16,id),price (EUR),truncate(2,a b)");
        for bad in ["", "a,", "a,A", "day()", "bucket(id)", "bucket(0,id)", "year(t),month(t)"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_existing_table_keeps_its_partitioning() {
        let table = parse("a,day(t)").unwrap();
        assert!(PartitionBy::default().check_same(&table).is_ok());
        assert!(parse("A,days(t)").unwrap().check_same(&table).is_ok());
        for other in ["a", "day(t),a", "a,month(t)"] {
            assert!(parse(other).unwrap().check_same(&table).is_err(), "{other}");
        }
    }
}

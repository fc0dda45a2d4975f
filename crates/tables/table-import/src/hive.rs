//! Partition columns in folder names, as Hive, Spark and DuckDB write them: `sales/year=2024/region=eu/part-0.parquet`.

use super::columns::{Kind, fold_case};
use super::text::temporal;
use percent_encoding::percent_decode_str;
use std::path::Path;

/// The value of one column for all rows of a file.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Partition {
    pub(crate) name: String,
    pub(crate) value: Option<String>,
    /// The narrowest type that keeps the value as written.
    pub(crate) kind: Kind,
}

/// The partitions in the folders of a path, outermost first. Of two with one name, the inner one counts.
pub(super) fn partitions(file: &Path) -> Vec<Partition> {
    let mut found: Vec<Partition> = Vec::new();
    for folder in file.parent().into_iter().flatten() {
        let parts = folder.to_str().and_then(|folder| folder.split_once('='));
        let Some((name, value)) = parts.filter(|(name, _)| !name.is_empty()) else {
            continue;
        };
        let is_null = value == "__HIVE_DEFAULT_PARTITION__" || value.eq_ignore_ascii_case("null");
        let name = unescaped(name);
        found.retain(|outer| fold_case(&outer.name) != fold_case(&name));
        found.push(Partition {
            name,
            value: (!is_null).then(|| unescaped(value)),
            kind: if is_null { Kind::Unknown } else { kind(value) },
        });
    }
    found
}

fn unescaped(text: &str) -> String {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map_or_else(|_| text.to_owned(), Into::into)
}

/// DuckDB's rule: integers, ISO dates and unescaped timestamps have a type, and everything else is text.
fn kind(value: &str) -> Kind {
    if value.parse::<i64>().is_ok_and(|n| n.to_string() == value) {
        return Kind::Long;
    }
    let moment = temporal::parse(value, None, &[]);
    match moment.filter(|moment| value.as_bytes().get(4) == Some(&b'-') && !moment.is_truncated) {
        Some(moment) if moment.has_zone => Kind::Timestamp,
        Some(moment) if moment.has_time => Kind::LocalTimestamp,
        Some(_) => Kind::Date,
        None => Kind::Text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_values_and_types() {
        let path = "/d/y=1999/=x/at=2024-03-05 23:30/m=01/my%20day=2024-03-05/r=a%2Fb+c=%/n=__HIVE_DEFAULT_PARTITION__/y=-3/k=v.csv";
        let found = partitions(Path::new(path));
        let found = found.iter().map(|p| (p.name.as_str(), p.value.as_deref(), &p.kind));
        let expected = [
            ("at", Some("2024-03-05 23:30"), &Kind::LocalTimestamp),
            ("m", Some("01"), &Kind::Text),
            ("my day", Some("2024-03-05"), &Kind::Date),
            ("r", Some("a/b+c=%"), &Kind::Text),
            ("n", None, &Kind::Unknown),
            ("y", Some("-3"), &Kind::Long),
        ];
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }
}

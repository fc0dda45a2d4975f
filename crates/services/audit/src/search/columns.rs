//! What a record says about one column.

use lakeport_admin_api::{AuditRecord, ColumnExposure};

/// Whether a dotted name is that of a column, or of a field in it. Both are in lower case.
fn is_within(name: &str, column: &str) -> bool {
    name.strip_prefix(column).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// The most that the lists say of the names for which `is_meant` holds.
fn listed(record: &AuditRecord, is_meant: impl Fn(&str) -> bool) -> Option<ColumnExposure> {
    let lists = [
        (ColumnExposure::Visible, &record.columns),
        (ColumnExposure::Masked, &record.masked_columns),
        (ColumnExposure::Withheld, &record.withheld_columns),
    ];
    let has = |names: &[String]| names.iter().any(|name| is_meant(&name.to_lowercase()));
    lists.into_iter().find(|(_, names)| has(names)).map(|(exposure, _)| exposure)
}

/// Whether the record lists the column, a field of it, or the struct around it.
pub(super) fn is_listed(record: &AuditRecord, column: &str) -> bool {
    let column = column.to_lowercase();
    listed(record, |name| is_within(&column, name) || is_within(name, &column)).is_some()
}

/// A struct counts as its most exposed field. A column that the table lacked is unknown: it may have had another name.
pub(super) fn exposure(record: &AuditRecord, column: &str) -> ColumnExposure {
    use ColumnExposure::{Masked, Unknown, Visible, Withheld};
    let column = column.to_lowercase();
    if let Some(exposure) = listed(record, |name| is_within(&column, name)) {
        return exposure;
    }
    match (listed(record, |name| is_within(name, &column)), &record.other_columns) {
        (Some(Visible), _) | (_, Some(Visible)) => Visible,
        (Some(Masked), _) | (_, Some(Masked)) => Masked,
        (Some(_), None) | (_, Some(Withheld)) => Withheld,
        _ => Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_has_the_exposure_of_its_list() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let mut record = AuditRecord {
            columns: names(&["Id", "home.city", "tags"]),
            masked_columns: names(&["ssn", "home.zip", "card.number"]),
            withheld_columns: names(&["salary", "home.street", "card.pin"]),
            ..AuditRecord::default()
        };
        for (column, expected) in [
            ("ID", "visible"),
            ("tags.element", "visible"),
            ("home", "visible"),
            ("home.zip", "masked"),
            ("card", "masked"),
            ("home.street", "withheld"),
            ("salary", "withheld"),
            ("sal", "unknown"),
        ] {
            assert_eq!(exposure(&record, column).as_str(), expected, "{column}");
        }
        record.columns.clear();
        record.other_columns = Some(ColumnExposure::Visible);
        for (column, expected) in [("id", "visible"), ("home", "visible"), ("salary", "withheld")] {
            assert_eq!(exposure(&record, column).as_str(), expected, "{column}");
        }
        assert_eq!(exposure(&AuditRecord::default(), "id"), ColumnExposure::Unknown);
    }
}

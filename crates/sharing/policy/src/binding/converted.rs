//! Lets a binding follow a column whose type was changed by `table update` or `table import`.
//!
//! The table itself records that. Whoever may write the record could as well write any value into
//! the column, so it needs no more trust than the rows do.

use crate::filter::Condition;
use crate::policy::Policy;
use lakeport_table_read::delta_schema::{Field, Kind};
use lakeport_table_read::low_level::{Literal, Predicate};
use lakeport_table_write::{ColumnForm, Conversions};

/// Different numbers of up to so many digits are different doubles.
const DOUBLE_DIGITS: usize = 15;

pub(super) fn conversions(policy: &Policy) -> Conversions {
    let of_iceberg = policy.iceberg_table.as_ref().map(|table| table.properties());
    Conversions::of(of_iceberg.unwrap_or(&policy.source_metadata.configuration))
}

/// Returns each form that a column has had, and whether the filters select the same rows in it.
pub(super) fn forms(policy: &Policy, all: &Conversions, path: &[usize]) -> Vec<(Field, bool)> {
    let [at] = path else {
        return Vec::new();
    };
    let field = &policy.fields[*at];
    let own = ColumnForm {
        name: field.name.clone(),
        id: field.id.filter(|_| policy.iceberg_table.is_some()),
        type_name: field.type_name().to_owned(),
    };
    let forms = all.forms(&own);
    let now = forms.iter().rposition(|form| form.is(&own)).unwrap_or_default();
    let found = forms.iter().enumerate().map(|(then, form)| {
        let steps = forms[then.min(now)..=then.max(now)].iter();
        let types: Vec<&str> = steps.map(|form| form.type_name.as_str()).collect();
        let mut filters = policy.conditions.iter().filter(|c| c.columns.iter().any(|p| p == path));
        let kind = Kind::Primitive(form.type_name.clone());
        // A file with the old field id, as after an engine's rollback, has nulls in the new one.
        let is_safe =
            |c: &Condition| is_kept(c, &types) && (form.id == own.id || !tests_null(&c.predicate));
        (Field { id: form.id, kind, ..field.clone() }, filters.all(is_safe))
    });
    found.collect()
}

/// Whether a condition means the same for exactly converted values of all these types. Text sorts
/// unlike numbers, and a double would round a long literal or a recipient's property.
fn is_kept(condition: &Condition, types: &[&str]) -> bool {
    let is_exact = |name: &&str| {
        ["byte", "short", "integer", "long"].contains(name) || name.starts_with("decimal(")
    };
    let is_numeric = types.iter().all(|name| is_exact(name) || *name == "double")
        || types.iter().all(|name| ["float", "double"].contains(name));
    types.iter().all(is_exact)
        || (is_numeric && condition.arguments.is_empty() && has_short_numbers(&condition.predicate))
}

fn tests_null(predicate: &Predicate) -> bool {
    match predicate {
        Predicate::And(all) | Predicate::Or(all) => all.iter().any(tests_null),
        Predicate::Not(inner) => tests_null(inner),
        other => matches!(other, Predicate::IsNull(_) | Predicate::Unknown),
    }
}

fn has_short_numbers(predicate: &Predicate) -> bool {
    let is_short = |literal: &Literal| {
        let text = &literal.text;
        text.parse::<f64>().is_err() || (text.len() <= DOUBLE_DIGITS && !text.contains(['e', 'E']))
    };
    match predicate {
        Predicate::And(all) | Predicate::Or(all) => all.iter().all(has_short_numbers),
        Predicate::Not(inner) => has_short_numbers(inner),
        Predicate::Compare { literal, .. } => is_short(literal),
        Predicate::In(_, literals) => literals.iter().all(is_short),
        Predicate::IsNull(_) | Predicate::Constant(_) | Predicate::Like(..) => true,
        Predicate::CompareColumns(..) | Predicate::Unknown => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::filter::{Arguments, parse};

    #[test]
    fn a_filter_follows_only_conversions_that_keep_its_meaning() {
        let arguments = Arguments { lacks_recipient: true, ..Arguments::default() };
        for (filter, types, expected) in [
            ("n > 5.5", &["long", "double"][..], true),
            ("n = current_recipient('n')", &["integer", "long", "decimal(20,2)"], true),
            ("n = current_recipient('n')", &["long", "double"], false),
            ("n < current_recipient('n')", &["long", "string"], false),
            ("NOT n IN (1, 9007199254740993)", &["long", "double"], false),
            ("n > 0.5", &["float", "double"], true),
            ("n > 0.1", &["decimal(9,2)", "float", "double"], false),
            ("n > '2024-01-31'", &["date", "timestamp"], false),
        ] {
            let fields = [Field::primitive("n", types[types.len() - 1])];
            let conditions = parse(filter, &fields, &arguments).unwrap();
            assert_eq!(is_kept(&conditions[0], types), expected, "{filter} {types:?}");
        }
    }
}

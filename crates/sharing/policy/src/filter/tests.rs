//! Filters against hand-checked rows. The comparison with DuckDB is in `tests`.

use super::{Arguments, Condition};
use arrow::array::{ArrayRef, Float64Array, Int64Array, StringArray};
use lakeport_gateway::Attributes;
use lakeport_metadata::control::TableOptions;
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::Field;
use proptest::prelude::*;
use std::sync::Arc;

fn fields() -> Vec<Field> {
    let columns = [
        ("n", "long"),
        ("s", "string"),
        ("x", "double"),
        ("f", "float"),
        ("at", "timestamp_ntz"),
        ("b", "binary"),
    ];
    columns.map(|(name, kind)| Field::primitive(name, kind)).into()
}

/// For a recipient, on 1970-04-11.
fn parse(filter: &str, fields: &[Field]) -> Result<Vec<Condition>, Error> {
    let json = serde_json::json!([
        {"one": ["2"], "two": ["3", "-3"], "quote": ["o'é"], "sql": ["' OR s <> '"]},
        {"org": {"ids": [2, 3]}, "none": [], "empty": "", "float": 2.0, "null": null},
    ]);
    let (properties, claims) = serde_json::from_value(json).unwrap();
    let recipient = Attributes { properties, claims, epoch: 0 };
    let options = TableOptions { row_filter: filter.to_owned(), ..TableOptions::default() };
    super::parse(filter, fields, &Arguments::new(&options, Some(&recipient), 100)?)
}

fn passing(filter: &str) -> Vec<usize> {
    let columns: [ArrayRef; 3] = [
        Arc::new(Int64Array::from(vec![Some(-3), Some(2), Some(3), None])),
        Arc::new(StringArray::from(vec![Some("o'é"), None, Some("abab"), Some("")])),
        Arc::new(Float64Array::from(vec![f64::NAN, -0.0, 0.1, 7.0])),
    ];
    let columns = columns.map(Some);
    let mut passes = [true; 4];
    for condition in parse(filter, &fields()).unwrap() {
        condition.apply(&columns, &mut passes).unwrap();
    }
    (0..4).filter(|row| passes[*row]).collect()
}

#[test]
fn null_is_neither_true_nor_false() {
    assert_eq!(passing("NOT n = 2"), [0, 2]);
    assert_eq!(passing("n NOT IN (2, NULL)"), [0; 0]);
    assert_eq!(passing("n IN (3, NULL, -3)"), [0, 2]);
    assert_eq!(passing("NOT (n = 9 AND s = 'z')"), [0, 1, 2, 3]);
    assert_eq!(passing("NOT (n = 9 OR s = 'z')"), [0, 2]);
    assert_eq!(passing("n = 2 OR n = 3 AND s IS NULL"), [1]);
    assert_eq!(passing("NOT n <> NULL"), [0; 0]);
}

#[test]
fn numbers_are_compared_exactly() {
    assert_eq!(passing("n > 2.5"), [2]);
    assert_eq!(passing("-2.5 >= n"), [0]);
    assert_eq!(passing("n = 2.5 OR n IN (3.1)"), [0; 0]);
    assert_eq!(passing("n BETWEEN 2.0 AND 99999999999999999999"), [1, 2]);
    assert_eq!(passing("x > 1e0"), [0, 3]);
    assert_eq!(passing("x IN (0, 0.1)"), [1, 2]);
}

#[test]
fn parameters_are_values_of_their_column() {
    assert_eq!(passing("current_recipient('one') <= n"), [1, 2]);
    assert_eq!(passing("n NOT IN (current_recipient('two'), 7)"), [1]);
    assert_eq!(passing("n IN (current_recipient_claim('org.ids'))"), [1, 2]);
    assert_eq!(passing("s = current_recipient('quote')"), [0]);
    assert_eq!(passing("s = current_recipient('sql')"), [0; 0]);
    let window = parse(
        "d BETWEEN current_date - 90 AND current_date + INTERVAL 1 DAY",
        &[Field::primitive("d", "date")],
    );
    let days: Vec<String> = window.unwrap().iter().flat_map(|c| c.arguments.concat()).collect();
    assert_eq!(days, ["1970-01-11", "1970-04-12"]);
}

#[test]
fn a_parameter_without_a_valid_value_refuses_the_recipient() {
    for filter in [
        "n > 0 OR n = current_recipient('other')",
        "n <> current_recipient('two')",
        "n <> current_recipient('sql')",
        "n IN (current_recipient('org.ids'))",
        "n = current_recipient_claim('one')",
        "n NOT IN (current_recipient_claim('none'))",
        "s >= current_recipient_claim('empty')",
        "n = current_recipient_claim('float')",
        "s <> current_recipient_claim('null')",
        "s <> current_recipient_claim('org')",
    ] {
        assert!(matches!(parse(filter, &fields()), Err(Error::Parameter { .. })), "{filter}");
    }
}

#[test]
fn strings() {
    assert_eq!(passing("S = 'o''é'"), [0]);
    assert_eq!(passing("`s` LIKE '%ab'"), [2]);
    assert_eq!(passing("\"s\" LIKE 'o__'"), [0]);
    assert_eq!(passing("s NOT LIKE '%_'"), [3]);
}

/// The rows that pass of two columns `c` and `d` with these values, which have a source type. `None` if it is refused.
fn passing_as(key: &str, kind: &str, values: &[&str], filter: &str) -> Option<Vec<usize>> {
    let mut typed = Field::primitive("c", "string");
    typed.metadata.insert(key.to_owned(), kind.into());
    let column: ArrayRef = Arc::new(StringArray::from(values.to_vec()));
    let columns = [Some(column.clone()), Some(column)];
    let mut passes = vec![true; values.len()];
    for condition in parse(filter, &[typed, Field::primitive("d", "string")]).ok()? {
        assert!(condition.has_source_type);
        condition.apply(&columns, &mut passes).unwrap();
    }
    Some((0..values.len()).filter(|row| passes[*row]).collect())
}

#[test]
fn uuids_are_compared_as_uuids() {
    let values = ["0000000a-0000-4000-8000-00000000000a", "f0000000-0000-4000-8000-00000000000b"];
    for (filter, expected) in [
        ("c <> '0000000A-0000-4000-8000-00000000000A'", Some(vec![1])),
        ("c IN ('F000000000004000800000000000000B')", Some(vec![1])),
        ("c < 'A0000000-0000-4000-8000-000000000000'", Some(vec![0])),
        ("c <> 'nonsense'", None),
        ("c NOT LIKE 'F%'", None),
        ("c <> d", None),
    ] {
        let passing = passing_as("lakeport.icebergType", "uuid", &values, filter);
        assert_eq!(passing, expected, "{filter}");
    }
}

#[test]
fn times_of_day_are_compared_as_times() {
    let values = ["09:30:00", "09:30:00.500", "09:30:00.500001"];
    for (filter, expected) in [
        ("c <> '09:30'", Some(vec![1, 2])),
        ("c > '09:30:00.000000'", Some(vec![1, 2])),
        ("c <= '09:30:00.5'", Some(vec![0, 1])),
        ("c < '9:30'", None),
        ("c < '24:00:00'", None),
        ("c < '09:30:00.5000001'", None),
    ] {
        let passing = passing_as("lakeport.icebergType", "time", &values, filter);
        assert_eq!(passing, expected, "{filter}");
    }
}

#[test]
fn the_padding_of_a_char_does_not_count() {
    let key = "__CHAR_VARCHAR_TYPE_STRING";
    let kind = "char(4)";
    let passing = |filter| passing_as(key, kind, &["us  ", "us", "usa "], filter);
    assert_eq!(passing("c <> 'us'"), Some(vec![2]));
    assert_eq!(passing("c IN ('eu', 'us ')"), Some(vec![0, 1]));
    assert_eq!(passing("c = d"), None);
}

/// Cache keys and stored schema bindings depend on these columns and their order.
#[test]
fn the_columns_that_conditions_read() {
    for (filter, expected) in [
        ("n = NULL AND TRUE", vec![vec![], vec![]]),
        ("n IN (NULL) OR 1 < x", vec![vec![0, 2]]),
        (
            "(s LIKE 'a' AND x BETWEEN NULL AND 1) AND NOT n > n",
            vec![vec![1], vec![], vec![2], vec![0, 0]],
        ),
    ] {
        let conditions = parse(filter, &fields()).unwrap();
        let read: Vec<Vec<usize>> = conditions.iter().map(|c| c.columns.concat()).collect();
        assert_eq!(read, expected, "{filter}");
    }
}

#[test]
fn what_is_not_exact_is_refused() {
    let deep = format!("{}n = 1{}", "(".repeat(60), ")".repeat(60));
    for filter in [
        " ",
        "n",
        "n = '1'",
        "n = 1e2",
        "n = 1L",
        "x = 1D",
        "n LIKE '1'",
        "n IS TRUE",
        "n = 1 -- or",
        "n + 1 = 2",
        "n <=> 1",
        "n = 1; x",
        "n = s",
        "1 = 1",
        "s = \"eu\"",
        "s = 'a\\'",
        "s = 'a' 'b'",
        "lower(s) = 'a'",
        "f > 0.1",
        "at > '2026-01-01T00:00:00+01:00'",
        "at > '2026-01-01 00:00:00.0000001'",
        "b = 'a'",
        "n.m = 1",
        "n IN ()",
        &deep,
    ] {
        assert!(parse(filter, &fields()).is_err(), "{filter}");
    }
}

proptest! {
    #[test]
    fn never_panics(text in "([nsx(),.'`\"=<>é1e+-]| |NOT |IN |AND |IS |NULL |LIKE ){0,24}") {
        if let Ok(conditions) = parse(&text, &fields()) {
            prop_assert_eq!(conditions.is_empty(), text.is_empty());
        }
    }
}

#[test]
fn bounds_rule_out_only_what_cannot_pass() {
    let bounds = [[Some(0), Some(5), Some(6), None], [Some(4), Some(5), Some(9), None]];
    let [lower, upper] =
        bounds.map(|values| [Some(Arc::new(Int64Array::from(values.to_vec())) as ArrayRef)]);
    for (filter, expected) in [
        ("n = 4", [true, false, false]),
        ("n <> 5", [true, false, true]),
        ("n < 5", [true, false, false]),
        ("n <= 5", [true, true, false]),
        ("n > 4.5 AND n < 6", [false, true, false]),
        ("n IN (2, 10) OR n >= 9", [true, false, true]),
        ("n = 20 OR n IS NULL", [true; 3]),
        ("NOT n = 2", [true; 3]),
    ] {
        let mut may_pass = [true; 4];
        for condition in parse(filter, &fields()).unwrap() {
            for (group, may_pass) in may_pass.iter_mut().enumerate() {
                *may_pass &= condition.may_be_within(true, [&lower, &upper], group);
            }
        }
        assert_eq!((&may_pass[..3], may_pass[3]), (&expected[..], true), "{filter}");
    }
}

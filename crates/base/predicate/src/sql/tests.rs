//! The trees that SQL text gives, in both dialects.

use super::super::{ColumnRef, Comparison, Literal, LiteralType, Predicate};
use super::{parse_filter, parse_hint as parse};
use Comparison::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual, NotEqual};
use LiteralType::{Bool, Date, Double, Number, Quoted};
use Predicate::{And, Or, Unknown};
use proptest::prelude::*;

fn named(column: &str) -> ColumnRef {
    ColumnRef::Sql(column.split('.').map(str::to_owned).collect())
}

fn compare(column: &str, comparison: Comparison, text: &str, kind: LiteralType) -> Predicate {
    Predicate::Compare { column: named(column), comparison, literal: Literal::new(text, kind) }
}

#[test]
fn conditions() {
    let day = "2026-01-01";
    let a = |comparison, text| compare("a", comparison, text, Number);
    for (text, expected) in [
        ("a = 1", a(Equal, "1")),
        ("(a = 1L)", a(Equal, "1L")),
        ("a=-1.5e3", compare("a", Equal, "-1.5e3", Double)),
        ("1 < a", a(Greater, "1")),
        ("a <> 'it''s'", compare("a", NotEqual, "it's", Quoted)),
        ("a.`b` <= true", compare("a.b", LessOrEqual, "true", Bool)),
        ("date < DATE '2026-01-01'", compare("date", Less, day, Date)),
        ("false = a", compare("a", Equal, "false", Bool)),
        ("a", compare("a", Equal, "true", Bool)),
        ("a IS NULL", Predicate::IsNull(named("a"))),
        ("a is not null", Predicate::IsNull(named("a")).negated()),
        (
            "a NOT IN (1, 2)",
            Predicate::In(named("a"), ["1", "2"].map(|n| Literal::new(n, Number)).into()).negated(),
        ),
        ("a BETWEEN 1 AND 2", And(vec![a(GreaterOrEqual, "1"), a(LessOrEqual, "2")])),
    ] {
        assert_eq!(parse(text), expected, "{text}");
    }
}

#[test]
fn unknown_operands_keep_their_place_and_precedence() {
    let one = || compare("a", Equal, "1", Number);
    for (text, expected) in [
        ("a = 1 AND f(b, 2) > 3", And(vec![one(), Unknown])),
        ("(b RLIKE 'x AND y') AND (a = 1)", And(vec![Unknown, one()])),
        ("b BETWEEN c AND a = 1", Unknown),
        ("b BETWEEN f(c) AND d AND a = 1", And(vec![Unknown, one()])),
        ("a = 1 AND b <=> 2 OR b = \"x\"", Or(vec![And(vec![one(), Unknown]), Unknown])),
        ("NOT a = 1 AND b = -c", And(vec![one().negated(), Unknown])),
        ("CASE WHEN b AND a = 1 AND c THEN d ELSE e END", Unknown),
        ("(b XOR c AND d) AND a = 1", And(vec![Unknown, one()])),
        ("b XOR c AND a = 1", Unknown),
        ("(a = 1) = (b = 2)", Unknown),
        ("(a = 1 AND b) IS NULL", Unknown),
    ] {
        assert_eq!(parse(text), expected, "{text}");
    }
}

#[test]
fn everything_else_is_unknown() {
    for text in [
        "",
        "a =",
        "= 1",
        "this is no SQL",
        "a = 1 + 1",
        "a = 1 -1",
        "a = -inf",
        "a IN ()",
        "a IN (1) = (b)",
        "a = 'x",
        "a = 'x' 'y'",
        "a = 1;",
        "((a = 1)",
        "a = 'x\\' AND b = 'y'",
        "a = 1 AND",
        "a = 1 AND b || c",
        "a = 1 -- AND b = 2",
        "a. = 1",
        "b = 1OR c AND a = 1",
        "`b\\` = 1 AND a = 1",
        &"(".repeat(100_000),
    ] {
        assert_eq!(parse(text), Unknown, "{text:.40}");
        assert!(text.contains('`') || parse_filter(text).is_err(), "{text:.40}");
    }
}

#[test]
fn the_dialects_differ_in_names() {
    let one = |column| compare(column, Equal, "1", Number);
    for (text, hint, filter) in [
        ("\"a\" = 1", Unknown, Some(one("a"))),
        ("a.\"b\" = 1", Unknown, Some(one("a.b"))),
        ("`a\\b` = 1", Unknown, Some(one("a\\b"))),
        ("exists = 1", one("exists"), None),
        ("a.1b = 1", one("a.1b"), None),
        ("a . select = 1", one("a.select"), Some(one("a.select"))),
        ("`select` = 1", one("select"), Some(one("select"))),
    ] {
        assert_eq!(parse(text), hint, "{text}");
        assert_eq!(parse_filter(text).ok(), filter, "{text}");
    }
}

#[test]
fn errors_of_filters_name_the_cause() {
    let many = vec!["a"; 1_001].join(" OR ");
    for (text, cause) in [
        ("a = 1 OR", "ends too early"),
        ("a = 1 AND b + 1 = 2", "unexpected +"),
        ("a = 1 AND lower(b) = 'x'", "functions such as lower()"),
        ("a = 1; b", "unexpected character ';'"),
        ("a = 1 -- b", "unexpected --"),
        ("a = 0x1F", "0x1F is not a number"),
        ("a = 'x", "a closing ' is missing"),
        ("a = 'x\\y'", "backslash"),
        ("a IN (b)", "list of literals"),
        ("1 = 1", "must be a column"),
        (&"NOT ".repeat(52), "nested more than 50"),
        (&many, "more than 1000 conditions"),
    ] {
        let error = parse_filter(text).unwrap_err();
        assert!(error.contains(cause), "{text:.40}: {error}");
    }
}

proptest! {
    #[test]
    fn never_panics(text in ".{0,80}") {
        let _ = (parse(&text), parse_filter(&text));
    }

    #[test]
    fn a_filter_is_the_same_tree_as_a_hint(
        text in "(a |b.c |`é` |1 |-.5 |'x' |= |< |\\(|\\)|, |NOT |IN |AND |OR |IS |NULL |TRUE |LIKE ){1,6}",
    ) {
        if let Ok(filter) = parse_filter(&text) {
            prop_assert_eq!(parse(&text), filter);
        }
    }
}

//! The column matcher against cases from the Delta and Iceberg specifications, and against a naive model.

use arrow::datatypes::{DataType, Field};
use lakeport_table_read::low_level::NameMapping;
use lakeport_table_read::matching::{
    Ambiguous, Basis, Key, Matcher, Matches, Rule, elements, has_field_ids, position,
};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::HashMap;

type Named = (&'static str, Option<i32>);

fn run(columns: &[Named], fields: &[Named], rule: Rule<'_>) -> Result<Matches, Ambiguous> {
    let key = |(name, id): &Named| Key::new(name, *id);
    Matcher::new(columns.iter().map(key)).match_fields(fields.iter().map(key), rule)
}

fn positions(columns: &[Named], fields: &[Named], rule: Rule<'_>) -> Vec<Option<usize>> {
    run(columns, fields, rule).unwrap().columns
}

fn mapping_of(entries: &[Named]) -> NameMapping {
    let entries = entries.iter();
    NameMapping::of_entries(entries.map(|(name, id)| (*name, *id, NameMapping::default())))
}

fn iceberg(mapping: Option<&NameMapping>) -> Rule<'_> {
    Rule::Iceberg { mapping, fallback: &|_| None }
}

const AB: [Named; 2] = [("a", Some(1)), ("b", Some(2))];

#[test]
fn the_rule_decides_between_names_and_ids() {
    let swapped = [("a", Some(2)), ("b", Some(1))];
    assert_eq!(positions(&AB, &swapped, Rule::Name), [Some(0), Some(1)]);
    assert_eq!(positions(&AB, &swapped, Rule::FieldId), [Some(1), Some(0)]);
    assert_eq!(positions(&AB, &swapped, iceberg(None)), [Some(1), Some(0)]);
}

#[test]
fn a_column_with_an_id_is_never_found_by_its_own_name() {
    let columns = [("a", Some(1)), ("_change_type", None)];
    let fields = [("_change_type", None), ("a", None)];
    assert_eq!(positions(&columns, &fields, Rule::FieldId), [None, Some(0)]);
    assert_eq!(positions(&columns, &fields, iceberg(None)), [None, None]);
}

#[test]
fn an_exact_name_wins_over_another_case() {
    let matches = run(&AB, &[("A", None), ("a", None), ("B", None)], Rule::Name).unwrap();
    assert_eq!(matches.columns, [Some(1), Some(2)]);
    assert_eq!(matches.fields[0].shadowed_by, Some(1));
    assert_eq!(matches.fields[2].basis, Basis::Case);

    // Iceberg allows columns that differ in case alone.
    let twins = [("ab", None), ("AB", None)];
    let fields = [("Ab", None), ("ab", None)];
    assert_eq!(positions(&twins, &fields, Rule::Name), [Some(1), None]);
    assert_eq!(position(["ab", "AB"].into_iter(), "AB"), Some(1));
    assert_eq!(position(["ab", "AB"].into_iter(), "Ab"), None);
    assert_eq!(position(["x", "Ä"].into_iter(), "ä"), Some(1));
}

#[test]
fn a_name_mapping_applies_only_to_ids_that_the_file_lacks() {
    let mapping = mapping_of(&[("old", Some(1)), ("b", Some(2)), ("gone", Some(3))]);
    let fields = [("old", None), ("x", Some(1)), ("B", None), ("gone", None)];
    let matches = run(&AB, &fields, iceberg(Some(&mapping))).unwrap();
    assert_eq!(matches.columns, [Some(1), Some(2)]);
    assert_eq!(matches.fields[0].shadowed_by, Some(1));
    let dropped = matches.fields[3];
    assert_eq!((dropped.column, dropped.id), (None, Some(3)));
}

#[test]
fn the_fallback_sees_only_names_that_the_mapping_lacks() {
    let mapping = mapping_of(&[("a", None)]);
    let rule = Rule::Iceberg {
        mapping: Some(&mapping),
        fallback: &|name| Some(if name == "a" { 1 } else { 2 }),
    };
    let matches = run(&AB, &[("a", None), ("z", None)], rule).unwrap();
    assert_eq!(matches.columns, [None, Some(1)]);
    assert_eq!(matches.fields[1].basis, Basis::Fallback);
}

#[test]
fn equal_claims_are_ambiguous() {
    let mapping = mapping_of(&[("x", Some(1)), ("y", Some(1))]);
    for (fields, rule, basis) in [
        ([("x", Some(1)), ("y", Some(1))], Rule::FieldId, Basis::FieldId),
        ([("ab", None), ("ab", None)], Rule::Name, Basis::Name),
        ([("Ab", None), ("aB", None)], Rule::Name, Basis::Case),
        ([("x", None), ("y", None)], iceberg(Some(&mapping)), Basis::Name),
    ] {
        let expected =
            Ambiguous { column: 0, fields: fields.map(|(name, _)| name.to_owned()), basis };
        assert_eq!(run(&[("ab", Some(1))], &fields, rule), Err(expected));
    }
    // Duplicates of a dropped column do no harm.
    let dropped = [("x", Some(9)), ("y", Some(9))];
    assert_eq!(positions(&AB, &dropped, iceberg(None)), [None, None]);
}

#[test]
fn elements_are_matched_by_position() {
    let id = HashMap::from([(PARQUET_FIELD_ID_META_KEY.to_owned(), "5".to_owned())]);
    let key = Field::new("k", DataType::Utf8, false);
    let value = Field::new("v", DataType::Int64, true).with_metadata(id);
    let map = Field::new_map("m", "entries", key, value, false, true);
    let found = elements(map.data_type(), None);
    let found: Vec<_> = found.map(|e| (e.role, e.foreign_id(4), e.foreign_id(5))).collect();
    assert_eq!(found, [("key", None, None), ("value", Some(5), None)]);
    assert!(has_field_ids(&[map.into()]));

    // Mappings that were made from a file's schema have the file's name for the element.
    let list = DataType::new_list(DataType::Int64, true);
    assert!(!has_field_ids(&[Field::new("l", list.clone(), true).into()]));
    for (name, expected) in [("element", Some(Some(1))), ("item", Some(Some(1))), ("x", None)] {
        let mapping = NameMapping::of_entries([(name, Some(7), mapping_of(&AB))].into_iter());
        let element = elements(&list, Some(&mapping)).next().unwrap();
        assert_eq!(element.mapping.and_then(|m| m.exact_id("a")), expected);
    }
}

const NAMES: [&str; 7] = ["a", "A", "ab", "Ab", "AB", "é", "É"];

fn any_fields() -> impl Strategy<Value = Vec<Named>> {
    let field = (prop::sample::select(&NAMES[..]), prop::option::of(0..7));
    prop::collection::vec(field, 0..6)
}

/// Names and ids are unique, as in a schema.
fn any_columns() -> impl Strategy<Value = Vec<Named>> {
    let has_id = prop::collection::vec(prop::bool::weighted(0.8), NAMES.len());
    let names = prop::sample::subsequence(&NAMES[..], 0..5).prop_shuffle();
    (names, has_id).prop_map(|(names, has_id)| {
        let ids = has_id.into_iter().zip(0..).map(|(has, id)| has.then_some(id));
        names.into_iter().zip(ids).collect()
    })
}

/// The entry that a name means, and on what basis.
fn lookup(entries: &[Named], name: &str) -> Option<(Named, Basis)> {
    let similar = entries.iter().copied();
    let similar = similar.filter(|(other, _)| other.to_lowercase() == name.to_lowercase());
    let similar: Vec<Named> = similar.collect();
    match (similar.iter().find(|(other, _)| *other == name), &similar[..]) {
        (Some(exact), _) => Some((*exact, Basis::Name)),
        (None, [only]) => Some((*only, Basis::Case)),
        _ => None,
    }
}

/// Goes from each column to its fields, where the matcher goes from each field to its column. `None` if ambiguous.
fn model(
    columns: &[Named],
    fields: &[Named],
    rule: Rule<'_>,
    mapping: &[Named],
) -> Option<Vec<Option<usize>>> {
    let claim = |column: Named, (name, id): Named| {
        let by_id = (id.is_some() && id == column.1).then_some(Basis::FieldId);
        let by_name = lookup(columns, name).filter(|(found, _)| *found == column);
        let mapped = lookup(mapping, name).filter(|((_, id), _)| id.is_some() && *id == column.1);
        let is_id_taken = id.is_some() && columns.iter().any(|other| other.1 == id);
        match rule {
            Rule::Name => Some(by_name?.1),
            Rule::FieldId if column.1.is_none() && !is_id_taken => Some(by_name?.1),
            Rule::Iceberg { .. } if id.is_none() => Some(mapped?.1),
            _ => by_id,
        }
    };
    let holder = |column: &Named| {
        let claims = fields.iter().enumerate();
        let claims = claims.filter_map(|(at, field)| Some((claim(*column, *field)?, at)));
        let mut claims: Vec<(Basis, usize)> = claims.collect();
        claims.sort();
        match claims[..] {
            [(best, _), (second, _), ..] if best == second => None,
            _ => Some(claims.first().map(|(_, at)| *at)),
        }
    };
    columns.iter().map(holder).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: RngSeed::Fixed(3), ..ProptestConfig::default() })]

    #[test]
    fn matches_agree_with_the_model_in_any_field_order(
        columns in any_columns(),
        entries in any_columns(),
        (fields, shuffled) in any_fields().prop_flat_map(|f| (Just(f.clone()), Just(f).prop_shuffle())),
    ) {
        let mapping = mapping_of(&entries);
        for rule in [Rule::Name, Rule::FieldId, iceberg(Some(&mapping))] {
            let matches = run(&columns, &fields, rule).ok();
            let found = matches.as_ref().map(|matches| matches.columns.clone());
            prop_assert_eq!(&found, &model(&columns, &fields, rule, &entries));

            let holders = |fields: &[Named]| {
                let found = run(&columns, fields, rule).ok()?.columns;
                Some(found.iter().map(|at| at.map(|at| fields[at])).collect::<Vec<_>>())
            };
            prop_assert_eq!(holders(&fields), holders(&shuffled));

            let Some(matches) = matches else { continue };
            for (at, field) in matches.fields.iter().enumerate() {
                prop_assert_eq!(field.column, matches.columns.iter().position(|f| *f == Some(at)));
                let holder = field.shadowed_by.map(|holder| matches.fields[holder]);
                prop_assert!(holder.is_none_or(|h| h.column.is_some() && h.basis < field.basis));
            }
        }
    }
}

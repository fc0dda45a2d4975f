use super::*;

const HOUR_MICROS: i64 = 3_600_000_000;

fn field(type_name: &str, transform: &str) -> CheckedField {
    CheckedField {
        name: "p".into(),
        column: 1,
        kind: SimpleType::parse(type_name),
        transform: Transform::parse(transform).unwrap(),
        truncated_length: TRUNCATED_LENGTH,
    }
}

fn bounded<'a>(lower: &'a [u8], upper: &'a [u8]) -> Metrics<'a> {
    Metrics { lower: Some(lower), upper: Some(upper), n_nulls: Some(0), n_nans: None, n_rows: 2 }
}

#[test]
fn numbers_agree_if_both_bounds_have_the_partition_value() {
    let day = 24 * HOUR_MICROS;
    for (type_name, transform, value, lower, upper, expected) in [
        ("timestamptz", "day", 1_i64, day, 2 * day - 1, true),
        ("timestamptz", "day", 1, day + 5 * HOUR_MICROS, 2 * day + 4 * HOUR_MICROS, false),
        ("timestamp", "hour", -1, -HOUR_MICROS, -1, true),
        ("timestamp", "month", 0, 30 * day, 31 * day, false),
        ("timestamp_ns", "day", 1, 1_000 * day, 1_000 * day + 1, true),
        ("long", "identity", 7, 7, 7, true),
        ("long", "identity", 7, 7, 8, false),
        ("long", "truncate[10]", -10, -10, -1, true),
        ("long", "truncate[10]", 0, -1, 9, false),
        // The hash of 34 is 2017239379 in the specification's appendix B.
        ("long", "bucket[10]", 9, 34, 34, true),
        ("long", "bucket[10]", 8, 34, 34, false),
    ] {
        let [value, lower, upper] = [value, lower, upper].map(i64::to_le_bytes);
        let found = field(type_name, transform).agrees(Some(&value), bounded(&lower, &upper));
        assert_eq!(found, Some(expected), "{type_name} {transform} {value:?}");
    }
}

#[test]
fn truncated_strings_contradict_only_by_their_prefix() {
    let long = "0123456789abcdefghij";
    for (transform, value, lower, upper, expected) in [
        ("identity", "tenant1", "tenant1", "tenant1", true),
        ("identity", "tenant1", "tenant1", "tenant2", false),
        ("identity", "eu-west", "eu", "ev", false),
        ("identity", long, "0123456789abcdef", "0123456789abcdeg", true),
        ("identity", long, "0123456789abcdef", "0123456789abcdef", true),
        ("identity", long, "0123456789abcdef", "0123456789abcdeh", false),
        ("identity", "0123456789abcdef", "0123456789abcdef", "0123456789abcdeg", false),
        ("truncate[1]", "é", "éa", "éz", true),
        ("truncate[1]", "a", "a", "b", false),
        ("truncate[16]", "0123456789abcdef", "0123456789abcdef", "0123456789abcdeg", true),
        ("truncate[20]", long, "0123456789abcdef", "0123456789abcdeg", true),
    ] {
        let metrics = bounded(lower.as_bytes(), upper.as_bytes());
        let found = field("string", transform).agrees(Some(value.as_bytes()), metrics);
        assert_eq!(found, Some(expected), "{transform} {value} {lower} {upper}");
    }
    // The hash of "iceberg" is 1210000089.
    let in_bucket = |bucket: i64, bound: &str| {
        let metrics = bounded(bound.as_bytes(), bound.as_bytes());
        field("string", "bucket[10]").agrees(Some(&bucket.to_le_bytes()), metrics)
    };
    assert_eq!([in_bucket(9, "iceberg"), in_bucket(8, "iceberg")], [Some(true), Some(false)]);
    assert!((0..10).all(|bucket| in_bucket(bucket, &long[..16]) == Some(true)));
}

#[test]
fn nulls_and_missing_bounds() {
    let field = field("long", "identity");
    let one = 1_i64.to_le_bytes();
    let with_nulls = |n| Metrics { n_nulls: Some(n), ..bounded(&one, &one) };
    assert_eq!(field.agrees(Some(&one), with_nulls(1)), Some(false));
    assert_eq!(field.agrees(None, with_nulls(1)), Some(false));
    assert_eq!(field.agrees(None, with_nulls(2)), Some(true));
    assert_eq!(field.agrees(None, Metrics::default()), None);
    assert_eq!(field.agrees(Some(&one), Metrics::default()), None);
    assert_eq!(field.agrees(Some(&one), Metrics { upper: None, ..with_nulls(0) }), None);
}

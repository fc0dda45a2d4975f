//! Compares lossless JSON with `serde_json::Value`.

use lakeport_iceberg_format::{JSON_DEPTH_MAX, Json};
use proptest::prelude::*;
use serde_json::Value;

fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        any::<String>().prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 40, 6, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..6).prop_map(Value::from),
            prop::collection::vec(("[a-d\"\\\\é]{0,3}", inner), 0..6)
                .prop_map(|fields| fields.into_iter().collect::<Value>()),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]
    #[test]
    fn what_serde_writes_comes_back_byte_for_byte(value in any_json()) {
        let text = value.to_string();
        prop_assert_eq!(Json::parse(text.as_bytes()).unwrap().to_string(), text);
        let pretty = serde_json::to_string_pretty(&value).unwrap();
        prop_assert_eq!(Json::parse(pretty.as_bytes()).unwrap().to_string(), value.to_string());
    }

    /// Texts that are nearly JSON: both readers take the same ones.
    #[test]
    fn both_readers_refuse_the_same(text in r#"[\[\]{}:,"\\ \-+.eE0-9a-fnrstul\x00\n]{0,12}"#) {
        let ours = Json::parse(text.as_bytes());
        let theirs = serde_json::from_str::<Value>(&text);
        // serde_json stops at a number that no float can hold, and says nothing about the rest of the text.
        prop_assume!(!theirs.as_ref().is_err_and(|e| e.to_string().contains("out of range")));
        let has_name_twice = ours.as_ref().is_err_and(|e| e.to_string().contains("duplicate key"));
        prop_assert_eq!(ours.is_ok() || has_name_twice, theirs.is_ok(), "{}", text);
    }
}

#[test]
fn numbers_keep_their_text() {
    for text in
        ["0.1", "1.50", "-0", "1E+2", "0.30000000000000004", "18446744073709551616", "1e999"]
    {
        assert_eq!(Json::parse(text.as_bytes()).unwrap().to_string(), text);
        let nested = format!(r#"{{"z]":[[],{{}},{text}],"a":{text},"\"{{":"[:"}}"#);
        assert_eq!(Json::parse(nested.as_bytes()).unwrap().to_string(), nested);
    }
}

#[test]
fn refusals() {
    let deep = |n: usize| "[".repeat(n) + &"]".repeat(n);
    assert!(Json::parse(deep(JSON_DEPTH_MAX).as_bytes()).is_ok());
    let many =
        format!("{{{}\"a7\":0}}", (0..40).map(|n| format!("\"a{n}\":0,")).collect::<String>());
    for (text, reason) in [
        (deep(JSON_DEPTH_MAX + 1), "nested too deeply"),
        ("[".repeat(1_000_000), "nested too deeply"),
        (r#"{"a":1,"b":2,"a":3}"#.to_owned(), "duplicate key"),
        (many, "duplicate key"),
        ("[1,]".to_owned(), "trailing comma"),
        ("[,[1]]".to_owned(), "expected value"),
        (r#"{"a":}"é""#.to_owned(), "expected value"),
        ("{1:2}".to_owned(), "key must be a string"),
        (r#"{"a":1,"\u0061":2}"#.to_owned(), "duplicate key"),
        ("01".to_owned(), "invalid number"),
        ("\"a".to_owned(), "EOF while parsing a string"),
        ("\"\\".to_owned(), "EOF while parsing a string"),
        (r#""\ud800""#.to_owned(), "escape"),
        ("1 2".to_owned(), "trailing characters"),
        (String::new(), "EOF while parsing a value"),
    ] {
        let error = Json::parse(text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    assert!(Json::parse(b"\"\xff\"").is_err());
}

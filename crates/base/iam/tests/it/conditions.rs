//! Operators, quantifiers, and keys that are not there.

use lakeport_iam::{Decision, EvalContext, Policy, evaluate};
use lakeport_types::TimestampMs;

fn context(values: &[(&'static str, &[&str])]) -> EvalContext {
    let mut context = EvalContext::new();
    for (key, values) in values {
        context.set_all(key, values.iter().map(|v| (*v).to_owned()));
    }
    context
}

fn allows(condition: &str, context: &EvalContext) -> bool {
    let document = format!(
        r#"{{"Version":"2012-10-17","Statement":[
            {{"Effect":"Allow","Action":"*","Resource":"*","Condition":{condition}}}]}}"#
    );
    let policy = Policy::parse(&document).unwrap();
    match evaluate([&policy], "s3:ListBucket", "arn:aws:s3:::b", context) {
        Decision::Allow { .. } => true,
        Decision::ImplicitDeny => false,
        Decision::ExplicitDeny { .. } => panic!("nothing denies"),
    }
}

/// The condition on `s3:prefix` with these values in the policy and in the request.
fn check(operator: &str, policy: &str, request: &[&str], expected: bool) {
    let condition = format!(r#"{{"{operator}":{{"s3:prefix":{policy}}}}}"#);
    let found = allows(&condition, &context(&[("s3:prefix", request)]));
    assert_eq!(found, expected, "{operator} {policy} of {request:?}");
}

#[test]
fn texts() {
    check("StringEquals", r#""a""#, &["a"], true);
    check("StringEquals", r#""a""#, &["A"], false);
    check("StringEquals", r#"["a","b"]"#, &["b"], true);
    check("StringEquals", r#""a*""#, &["ab"], false);
    check("StringEquals", r#""a*""#, &["a*"], true);
    check("StringNotEquals", r#"["a","b"]"#, &["b"], false);
    check("StringNotEquals", r#"["a","b"]"#, &["c"], true);
    check("StringEqualsIgnoreCase", r#""Größe""#, &["GRÖßE"], true);
    check("StringNotEqualsIgnoreCase", r#""Größe""#, &["GRÖßE"], false);
    check("StringLike", r#"["x","home/*"]"#, &["home/a/b"], true);
    check("StringLike", r#""h?me""#, &["hme"], false);
    check("StringNotLike", r#"["x","home/*"]"#, &["home/a"], false);
    check("StringNotLike", r#"["x","home/*"]"#, &["other"], true);
}

#[test]
fn numbers() {
    check("NumericEquals", "10", &["10.0"], true);
    check("NumericEquals", r#"["9","10"]"#, &["10"], true);
    check("NumericNotEquals", r#"["9","10"]"#, &["10"], false);
    check("NumericNotEquals", "9", &["10"], true);
    check("NumericLessThan", "10", &["9"], true);
    check("NumericLessThan", "10", &["10"], false);
    check("NumericLessThanEquals", "10", &["10"], true);
    check("NumericGreaterThan", "10", &["10"], false);
    check("NumericGreaterThanEquals", "10", &["10"], true);
    check("NumericLessThan", "10", &["nan"], false);
    check("NumericEquals", "10", &["ten"], false);
    check("NumericNotEquals", "10", &["ten"], true);
}

#[test]
fn dates() {
    let check = |operator: &str, policy: &str, expected| {
        let condition = format!(r#"{{"{operator}":{{"aws:CurrentTime":"{policy}"}}}}"#);
        // 2026-01-25T23:52:59Z.
        let mut context = EvalContext::new();
        context.set_time(TimestampMs(1_769_385_179_000));
        assert_eq!(allows(&condition, &context), expected, "{operator} {policy}");
    };
    check("DateEquals", "2026-01-25T23:52:59Z", true);
    check("DateEquals", "2026-01-26T00:52:59+01:00", true);
    check("DateEquals", "1769385179", true);
    check("DateNotEquals", "2026-01-25T23:52:59Z", false);
    check("DateLessThan", "2026-01-26", true);
    check("DateLessThan", "2026-01-25", false);
    check("DateGreaterThan", "2026-01-25", true);
    check("DateGreaterThanEquals", "2026-01-25T23:52:59Z", true);
    check("DateLessThanEquals", "2026-01-25T23:52:58Z", false);
    let epoch = r#"{"NumericGreaterThan":{"aws:EpochTime":"1769385178"}}"#;
    let mut context = EvalContext::new();
    context.set_time(TimestampMs(1_769_385_179_000));
    assert!(allows(epoch, &context));
}

#[test]
fn truth_and_addresses() {
    let secure = context(&[("aws:SecureTransport", &["true"])]);
    assert!(allows(r#"{"Bool":{"aws:SecureTransport":"true"}}"#, &secure));
    assert!(allows(r#"{"Bool":{"aws:securetransport":true}}"#, &secure));
    assert!(!allows(r#"{"Bool":{"aws:SecureTransport":"false"}}"#, &secure));
    let check = |operator: &str, networks: &str, address: &str, expected| {
        let condition = format!(r#"{{"{operator}":{{"aws:SourceIp":{networks}}}}}"#);
        let context = context(&[("aws:SourceIp", &[address])]);
        assert_eq!(allows(&condition, &context), expected, "{operator} {networks} {address}");
    };
    check("IpAddress", r#"["10.0.0.0/8","::1"]"#, "10.1.2.3", true);
    check("IpAddress", r#"["10.0.0.0/8","::1"]"#, "::1", true);
    check("IpAddress", r#"["10.0.0.0/8","::1"]"#, "::ffff:10.1.2.3", true);
    check("IpAddress", r#"["10.0.0.0/8","::1"]"#, "192.0.2.1", false);
    check("NotIpAddress", r#"["10.0.0.0/8","::1"]"#, "10.1.2.3", false);
    check("NotIpAddress", r#"["10.0.0.0/8","::1"]"#, "192.0.2.1", true);
}

#[test]
fn keys_that_are_not_there() {
    let missing = |operator: &str, expected: bool| {
        check(operator, r#""1""#, &[], expected);
        let condition = format!(r#"{{"{operator}":{{"s3:prefix":"1"}}}}"#);
        assert_eq!(allows(&condition, &EvalContext::new()), expected, "{operator}");
    };
    missing("StringEquals", false);
    missing("StringLike", false);
    missing("StringNotEquals", true);
    missing("StringNotLike", true);
    missing("NumericLessThan", false);
    missing("NumericNotEquals", true);
    missing("DateNotEquals", true);
    missing("StringEqualsIfExists", true);
    missing("NumericLessThanIfExists", true);
    missing("ForAllValues:StringEquals", true);
    missing("ForAllValues:StringNotEquals", true);
    missing("ForAnyValue:StringEquals", false);
    missing("ForAnyValue:StringNotEquals", false);
    missing("ForAnyValue:StringEqualsIfExists", true);
    check("StringEqualsIfExists", r#""a""#, &["b"], false);
    check("Null", r#""true""#, &[], true);
    check("Null", r#""true""#, &["x"], false);
    check("Null", "false", &[], false);
    check("Null", "false", &["x"], true);
}

// Two stores inverted these; see the advisories about ForAllValues and ForAnyValue.
#[test]
fn quantifiers_and_their_negations() {
    let ab = r#"["a","b"]"#;
    check("ForAllValues:StringEquals", ab, &["a", "b"], true);
    check("ForAllValues:StringEquals", ab, &["a", "c"], false);
    check("ForAnyValue:StringEquals", ab, &["a", "c"], true);
    check("ForAnyValue:StringEquals", ab, &["c", "d"], false);
    // Each value is none of the policy's.
    check("ForAllValues:StringNotEquals", ab, &["c", "d"], true);
    check("ForAllValues:StringNotEquals", ab, &["a", "c"], false);
    // Some value is none of the policy's.
    check("ForAnyValue:StringNotEquals", ab, &["a", "c"], true);
    check("ForAnyValue:StringNotEquals", ab, &["a", "b"], false);
    // Without a quantifier: some value, and no value.
    check("StringEquals", ab, &["a", "c"], true);
    check("StringNotEquals", ab, &["a", "c"], false);
    check("StringNotEquals", ab, &["c", "d"], true);
}

#[test]
fn all_conditions_must_hold() {
    let condition = r#"{"StringEquals":{"s3:prefix":"a","s3:delimiter":"/"},
        "NumericLessThanEquals":{"s3:max-keys":100}}"#;
    let request = |prefix, delimiter, max_keys| {
        context(&[
            ("s3:prefix", &[prefix]),
            ("s3:delimiter", &[delimiter]),
            ("s3:max-keys", &[max_keys]),
        ])
    };
    assert!(allows(condition, &request("a", "/", "100")));
    assert!(!allows(condition, &request("b", "/", "100")));
    assert!(!allows(condition, &request("a", "|", "100")));
    assert!(!allows(condition, &request("a", "/", "101")));
}

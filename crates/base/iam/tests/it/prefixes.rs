//! Decisions about whole folders, compared with decisions about each key in them.

use lakeport_iam::{Decision, EvalContext, Policy, evaluate, evaluate_prefix};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

const GET: &str = "s3:GetObject";
const LAKE: &str = "arn:aws:s3:::lake/";

fn policy(statements: &[Value]) -> Policy {
    Policy::parse(&json!({ "Statement": statements }).to_string()).unwrap()
}

fn context() -> EvalContext {
    let mut context = EvalContext::new();
    context.set("aws:username", "a");
    context.set("aws:SecureTransport", "true");
    context
}

fn statement(effect: &str, field: &str, key: &str) -> Value {
    json!({"Effect": effect, "Action": GET, field: format!("{LAKE}{key}")})
}

fn allows(statements: &[Value], folder: &str) -> bool {
    let prefix = format!("{LAKE}{folder}");
    evaluate_prefix([&policy(statements)], GET, &prefix, &context()).is_allowed()
}

#[test]
fn an_allow_must_cover_the_folder() {
    for (field, key, expected) in [
        ("Resource", "*", true),
        ("Resource", "a/*", true),
        ("Resource", "?/*", true),
        ("Resource", "${aws:username}/*", true),
        ("Resource", "${jwt:sub}/*", false),
        ("Resource", "a/${*}", false),
        ("Resource", "a/?", false),
        ("Resource", "a/*.parquet", false),
        ("Resource", "a/data/*", false),
        ("NotResource", "b/*", true),
        ("NotResource", "a/secret/*", false),
        ("NotResource", "${jwt:sub}/x", false),
    ] {
        let allow = statement("Allow", field, key);
        assert_eq!(allows(&[allow], "a/"), expected, "{field} {key}");
    }
}

#[test]
fn any_overlapping_deny_wins() {
    let all = statement("Allow", "Resource", "*");
    for (field, key, wins) in [
        ("Resource", "a/part-*", true),
        ("Resource", "a/one.parquet", true),
        ("Resource", "*/region=eu/*", true),
        ("Resource", "?/x", true),
        ("Resource", "${aws:username}/x", true),
        ("Resource", "${jwt:sub}/x", true),
        ("Resource", "a", false),
        ("Resource", "ab/*", false),
        ("Resource", "b/${jwt:sub}", false),
        ("NotResource", "a/*", false),
        ("NotResource", "a/data/*", true),
        ("NotResource", "${jwt:sub}/*", true),
    ] {
        let deny = statement("Deny", field, key);
        assert_eq!(allows(&[all.clone(), deny], "a/"), !wins, "{field} {key}");
    }
    let part = format!("{LAKE}a/part-*");
    let unless = |action: &str| json!({"Effect": "Deny", "NotAction": action, "Resource": part});
    let when = |condition: Value| json!({"Effect": "Deny", "Action": "s3:*", "Resource": part, "Condition": condition});
    for (deny, wins) in [
        (unless("s3:Put*"), true),
        (unless("s3:Get*"), false),
        (when(json!({"Bool": {"aws:SecureTransport": "false"}})), false),
        (when(json!({"Bool": {"aws:SecureTransport": "true"}})), true),
        (when(json!({"StringEquals": {"aws:username": "${jwt:sub}"}})), true),
    ] {
        assert_eq!(allows(&[all.clone(), deny.clone()], "a/"), !wins, "{deny}");
    }
}

/// Every suffix of up to four characters. No pattern has a `z`, and none has more than four tokens.
fn suffixes() -> Vec<String> {
    let mut all = vec![String::new()];
    let mut from = 0;
    for _ in 0..4 {
        let longer = all[from..].iter().flat_map(|s| ['a', '/', 'z'].map(|c| format!("{s}{c}")));
        let longer: Vec<String> = longer.collect();
        from = all.len();
        all.extend(longer);
    }
    all
}

fn any_statement(tokens: &'static [&'static str]) -> impl Strategy<Value = Value> {
    (
        prop::sample::select(&["Allow", "Deny"][..]),
        prop::sample::select(&["Resource", "Resource", "NotResource"][..]),
        prop::collection::vec(prop::sample::select(tokens), 0..=4),
    )
        .prop_map(|(effect, field, key)| statement(effect, field, &key.concat()))
}

/// The decision about the folder, and those about the keys in it.
fn decisions(statements: &[Value], folder: &str) -> (Decision, Vec<Decision>) {
    let policy = policy(statements);
    let context = context();
    let prefix = format!("{LAKE}{folder}");
    let of_key = |suffix| evaluate([&policy], GET, &format!("{prefix}{suffix}"), &context);
    let each = suffixes().into_iter().map(of_key).collect();
    (evaluate_prefix([&policy], GET, &prefix, &context), each)
}

fn is_denied(decision: &Decision) -> bool {
    matches!(decision, Decision::ExplicitDeny { .. })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, rng_seed: RngSeed::Fixed(8), ..ProptestConfig::default() })]

    #[test]
    fn one_pattern_is_decided_exactly(
        statement in any_statement(&["a", "/", "*", "?", "${aws:username}"]),
        folder in "[a/]{0,3}",
    ) {
        let (whole, each) = decisions(&[statement], &folder);
        prop_assert_eq!(whole.is_allowed(), each.iter().all(Decision::is_allowed));
        prop_assert_eq!(is_denied(&whole), each.iter().any(is_denied));
    }

    #[test]
    fn an_allowed_folder_has_no_refused_key(
        statements in prop::collection::vec(any_statement(&["a", "/", "*", "*", "?", "${jwt:sub}"]), 1..4),
        folder in "[a/]{0,3}",
    ) {
        let (whole, each) = decisions(&statements, &folder);
        prop_assert!(!whole.is_allowed() || each.iter().all(Decision::is_allowed));
        prop_assert!(is_denied(&whole) || !each.iter().any(is_denied));
    }
}

#[test]
fn only_an_unconditional_deny_of_everything_makes_an_allowed_action_impossible() {
    let is_possible = |statements: &[(&str, &str, &str)]| {
        let statements = statements.iter().map(|(effect, path, rest)| {
            format!(
                r#"{{"Effect":"{effect}","Action":"s3:*","Resource":"arn:aws:s3:::{path}"{rest}}}"#
            )
        });
        let statements = statements.collect::<Vec<_>>().join(",");
        let policy = Policy::parse(&format!(r#"{{"Statement":[{statements}]}}"#)).unwrap();
        let folder = "arn:aws:s3:::lake/";
        let context = EvalContext::new();
        lakeport_iam::evaluate_possible([&policy], "s3:PutObject", folder, &context).is_allowed()
    };
    let sometimes = r#","Condition":{"StringNotEquals":{"s3:prefix":"a"}}"#;
    let allow = ("Allow", "lake/in/*.csv", sometimes);
    assert!(is_possible(&[allow]));
    assert!(is_possible(&[allow, ("Deny", "lake/out/*", "")]));
    assert!(is_possible(&[allow, ("Deny", "*", sometimes)]));
    assert!(!is_possible(&[allow, ("Deny", "lake/*", "")]));
    assert!(!is_possible(&[("Allow", "other/*", "")]));
}

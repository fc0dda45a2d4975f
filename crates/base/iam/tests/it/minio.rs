//! Translated policies against a model of MinIO's matching. The tests with clients ask a real MinIO.

use lakeport_iam::minio::{matches, translate};
use lakeport_iam::{EvalContext, Policy, evaluate};
use serde_json::{Value, json};

fn translated(statement: &Value) -> Policy {
    let translation = translate(&json!({ "Statement": statement }), None).unwrap();
    Policy::parse_new(&translation.document.to_string()).unwrap()
}

#[test]
fn resources_select_what_they_do_in_minio() {
    let patterns = [
        "*", "ab", "ab/", "ab/*", "a*", "*b", "a?", "ab?", "a?*", "*/*", "a*/", "*b/*", "ab/b",
        "*/b",
    ];
    for element in ["Resource", "NotResource"] {
        for pair in patterns.iter().flat_map(|a| patterns.map(|b| [*a, b])) {
            let arns = pair.map(|pattern| format!("arn:aws:s3:::{pattern}"));
            let policy = translated(&json!({ "Effect": "Allow", "Action": "s3:*", element: arns }));
            for path in ["a", "ab", "abc", "cb", "ab/b", "ab/b/", "ab/c", "c/b", "c/ab"] {
                let (action, seen) = if path.contains('/') {
                    ("s3:GetObject", path.to_owned())
                } else {
                    ("s3:ListBucket", format!("{path}/"))
                };
                let is_named =
                    pair.iter().any(|p| matches(p, &seen) || *p == seen.trim_end_matches('/'));
                let found = evaluate(
                    [&policy],
                    action,
                    &format!("arn:aws:s3:::{path}"),
                    &EvalContext::new(),
                );
                assert_eq!(
                    found.is_allowed(),
                    is_named == (element == "Resource"),
                    "{element} {pair:?} on {path}"
                );
            }
        }
    }
}

#[test]
fn a_set_operator_is_negated_as_a_whole() {
    let key = "s3:RequestObjectTagKeys";
    for (operator, expected) in [
        ("ForAllValues:StringNotEquals", [false, false, true, true]),
        ("ForAnyValue:StringNotEquals", [true, false, false, true]),
    ] {
        let condition = json!({ operator: { key: "a" } });
        let policy = translated(
            &json!({ "Effect": "Allow", "Action": "s3:PutObject", "Resource": "*", "Condition": condition }),
        );
        let found = ["", "a", "ab", "b"].map(|tags| {
            let mut context = EvalContext::new();
            context.set_all(key, tags.chars().map(String::from));
            evaluate([&policy], "s3:PutObject", "arn:aws:s3:::b/k", &context).is_allowed()
        });
        assert_eq!(found, expected, "{operator}");
    }
}

#[test]
fn what_has_no_equivalent_is_an_error() {
    for (element, value) in [
        ("Resource", json!("arn:aws:s3:::home/${jwt:email}/*")),
        ("Action", json!("s3tables:GetTable")),
        ("NotPrincipal", json!("*")),
        ("Condition", json!({ "StringEquals": { "jwt:groups": "a" } })),
        ("Condition", json!({ "StringEquals": { "s3:ExistingObjectTag/a": "1" } })),
    ] {
        let mut statement = json!({ "Effect": "Deny", "Action": "s3:*", "Resource": "*" });
        statement[element] = value;
        let error = translate(&json!({ "Statement": statement }), None).unwrap_err();
        assert!(error.to_string().starts_with("statement 1: "), "{error}");
    }
}

#[test]
fn an_excluded_action_is_excluded_for_versions_too() {
    let policy = translated(
        &json!({ "Effect": "Allow", "NotAction": "s3:GetObject", "Resource": "arn:aws:s3:::b/*" }),
    );
    let actions = ["s3:PutObject", "s3:GetObject", "s3:GetObjectVersion", "admin:CreateUser"];
    let allows =
        |action| evaluate([&policy], action, "arn:aws:s3:::b/k", &EvalContext::new()).is_allowed();
    assert_eq!(actions.map(allows), [true, false, false, false]);
}

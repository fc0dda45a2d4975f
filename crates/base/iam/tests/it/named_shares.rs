//! Policies that name shares.

use lakeport_iam::{EvalContext, Policy, evaluate, evaluate_some};

const ACTION: &str = "admin:DeltaSharingListShares";
const SHARES: &str = "arn:lakeport:sharing:::share/";

/// `expected`: whether the share `sales`, the share `hr`, and a list are allowed. `@` stands for [`SHARES`].
#[track_caller]
fn check(statements: &[(&str, &str, &str)], expected: [bool; 3]) {
    let statements = statements.iter().map(|(effect, key, arn)| {
        let arn = arn.replace('@', SHARES);
        format!(r#"{{"Effect":"{effect}","Action":"admin:*","{key}":"{arn}"}}"#)
    });
    let statements = statements.collect::<Vec<_>>().join(",");
    let policy = Policy::parse(&format!(r#"{{"Statement":[{statements}]}}"#)).unwrap();
    let context = EvalContext::new();
    let one = |name| evaluate([&policy], ACTION, &format!("{SHARES}{name}"), &context);
    let some = evaluate_some([&policy], ACTION, SHARES, &context);
    assert_eq!([one("sales"), one("hr"), some].map(|d| d.is_allowed()), expected);
}

#[test]
fn names_are_matched_without_case() {
    let all = ("Allow", "Resource", "*");
    check(&[("Allow", "Resource", "@SAL*")], [true, false, true]);
    check(&[("Allow", "NotResource", "@Hr")], [true, false, true]);
    check(&[all, ("Deny", "Resource", "@HR")], [true, false, true]);
    check(&[all, ("Deny", "NotResource", "@sales")], [true, false, true]);
    check(&[all, ("Deny", "Resource", "@*")], [false; 3]);
}

#[test]
fn the_arn_of_the_store_covers_every_share() {
    let all = ("Allow", "Resource", "*");
    let store = "arn:aws:s3:::*";
    check(&[("Allow", "Resource", store)], [true; 3]);
    check(&[("Allow", "NotResource", store)], [false; 3]);
    check(&[all, ("Deny", "Resource", store)], [false; 3]);
    check(&[all, ("Deny", "NotResource", store)], [true; 3]);
    check(&[("Allow", "Resource", "arn:aws:s3:::lake/*")], [false; 3]);
}

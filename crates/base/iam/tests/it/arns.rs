//! ARNs and statements that can match nothing are refused in a new policy.

use lakeport_iam::minio::translate;
use lakeport_iam::{BucketPolicy, EvalContext, Policy, evaluate};
use proptest::prelude::*;
use serde_json::json;

const UUID: &str = "6c1f6d7a-3a8c-4d9e-9a39-0b8f1f5f2c11";

fn document(action: &str, element: &str, arn: &str) -> String {
    json!({"Statement": [{"Effect": "Deny", "Action": action, element: arn}]}).to_string()
}

#[test]
fn an_arn_that_matches_nothing_is_refused_with_what_to_write() {
    for (arn, remedy) in [
        ("arn:aws:s3tables:::bucket/lake/table/salaries", r#""s3tables:tableName": "salaries""#),
        ("arn:aws:s3tables:::bucket/lake/table/sal*", r#""s3tables:tableName": "sal*""#),
        (
            "arn:aws:s3tables:::bucket/*/table/hr/pay",
            r#""s3tables:namespace": "hr", "s3tables:tableName": "pay""#,
        ),
        ("arn:aws:s3tables:::bucket/lake/hr/pay", "lakeport table grant"),
        ("arn:aws:s3tables:::bucket/lake/view/totals", r#""s3tables:viewName": "totals""#),
        ("arn:aws:s3tables:::bucket/lake/namespace/hr", r#""s3tables:namespace": "hr""#),
        ("arn:aws:s3tables:::bucket/lake/hr/*", r#""s3tables:namespace": "hr""#),
        ("arn:aws:s3tables:::bucket/lake/", "bucket/WAREHOUSE"),
        ("arn:aws:s3tables:::lake", "bucket/WAREHOUSE"),
        (
            "arn:aws:s3tables:us-east-1:123456789012:bucket/lake/*",
            r#""arn:aws:s3tables:::bucket/lake/*""#,
        ),
        ("arn:aws:s3tables:::bucket/lake/table/6C1F6D7A-3A8C-4D9E-9A39-0B8F1F5F2C11", "lower case"),
        ("arn:aws:s3:eu-west-1::lake/*", r#""arn:aws:s3:::lake/*""#),
        ("arn:aws:s3:::Lake/*", "lower case"),
        ("arn:aws:s3:::my_lake/*", "hyphens"),
        ("arn:aws:s3:::/lake/*", "BUCKET/PREFIX*"),
        ("arn:lakeport:sharing:::sales", "share/NAME"),
        ("arn:lakeport:sharing:::share/sales/orders", "share/NAME"),
    ] {
        for element in ["Resource", "NotResource"] {
            let document = document("*", element, arn);
            let error = Policy::parse_new(&document).unwrap_err().to_string();
            assert!(error.contains("can match nothing") && error.contains(remedy), "{error}");
            assert!(Policy::parse(&document).is_ok(), "a stored policy must load: {arn}");
        }
    }
}

#[test]
fn a_statement_needs_one_action_that_fits_one_resource() {
    for (action, arn, is_accepted) in [
        ("s3:GetObject", "arn:aws:s3:::lake", false),
        ("s3:*", "arn:aws:s3tables:::bucket/lake/table/*", false),
        ("s3tables:*", "arn:aws:s3:::lake/*", false),
        ("s3tables:GetTableData", "arn:aws:s3tables:::bucket/lake", false),
        ("s3tables:GetTableData", "arn:aws:s3tables:::bucket/lake/view/*", false),
        ("s3tables:ListTables", "arn:aws:s3tables:::bucket/lake/table/*", false),
        ("s3:Get*", "arn:aws:s3:::lake", true),
        ("s3:GetObject", "arn:aws:s3:::lake*", true),
        ("s3:GetObject", "arn:aws:s3:::${aws:username}/*", true),
        ("s3tables:*", "arn:aws:s3tables:*:*:bucket/*", true),
        ("s3tables:GetTableData", "arn:aws:s3tables:::bucket/*", true),
        ("admin:*", "arn:aws:s3:::*", true),
        ("admin:DeltaSharing", "arn:lakeport:sharing:::share/Sales", true),
        // AWS has this action, and this store does not.
        ("s3:GetObjectTorrent", "arn:aws:s3:::lake", true),
    ] {
        let parsed = Policy::parse_new(&document(action, "Resource", arn));
        assert_eq!(parsed.is_ok(), is_accepted, "{action} on {arn}: {parsed:?}");
    }
    let of_bucket = json!({"Statement": [
        {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::lake"},
    ]});
    assert!(BucketPolicy::parse_new(&of_bucket.to_string(), "lake").is_err());
}

#[test]
fn a_translation_leaves_out_what_matches_nothing_in_minio_either() {
    let source = json!({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::sales"},
        {"Effect": "Allow", "Action": "s3:GetObject", "Resource": ["arn:aws:s3:::Old_Name/*", "arn:aws:s3:::logs/*"]},
    ]});
    let translated = translate(&source, None).unwrap().document.to_string();
    let policy = Policy::parse_new(&translated).unwrap();
    let may = |arn| evaluate([&policy], "s3:GetObject", arn, &EvalContext::new()).is_allowed();
    assert!(may("arn:aws:s3:::logs/a") && !may("arn:aws:s3:::sales/a"));
}

proptest! {
    #[test]
    fn a_pattern_that_matches_a_real_arn_is_accepted(
        kind in 0..5_usize,
        cuts in prop::collection::vec((any::<prop::sample::Index>(), 0..20_usize, any::<bool>()), 0..4),
    ) {
        let (start, rest) = [
            ("arn:aws:s3:", "::my-lake.1".to_owned()),
            ("arn:aws:s3:", "::lake/Some Key/é".to_owned()),
            ("arn:aws:s3tables:", "::bucket/lake".to_owned()),
            ("arn:aws:s3tables:", format!("::bucket/lake/table/{UUID}")),
            ("arn:lakeport:sharing:", "::recipient/acme".to_owned()),
        ][kind].clone();
        let mut chars: Vec<char> = rest.chars().collect();
        for (at, length, is_star) in cuts {
            let at = at.index(chars.len());
            if is_star {
                chars.splice(at..chars.len().min(at + length), ['*']);
            } else if chars[at] != '*' {
                chars[at] = '?';
            }
        }
        let pattern = format!("{start}{}", String::from_iter(chars));
        prop_assert!(Policy::parse_new(&document("*", "Resource", &pattern)).is_ok(), "{}", pattern);
    }
}

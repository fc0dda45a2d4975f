//! Documents that are refused rather than half understood.

use lakeport_iam::{Error, POLICY_BYTES_MAX, Policy, STATEMENTS_MAX};
use proptest::prelude::*;

fn with(statement: &str) -> String {
    format!(r#"{{"Version":"2012-10-17","Statement":[{statement}]}}"#)
}

const GOOD: &str = r#"{"Effect":"Allow","Action":"s3:GetObject","Resource":"*"}"#;

#[test]
fn shapes() {
    assert!(Policy::parse(&with(GOOD)).is_ok());
    let no_version = format!(r#"{{"Statement":{GOOD}}}"#);
    assert!(Policy::parse(&no_version).is_ok());
    for bad in [
        "",
        "null",
        "[]",
        "{",
        r#""x""#,
        "{}",
        r#"{"Version":"2012-10-17"}"#,
        r#"{"Version":"2012-10-17","Statement":"x"}"#,
        r#"{"Version":"2012-10-17","Statement":[1]}"#,
        &format!(r#"{{"Version":"2012-10-17","Statement":[{GOOD}],"Extra":1}}"#),
        &format!(r#"{{"Version":"2012-10-17","Statement":[{GOOD}],"Statement":[]}}"#),
        &format!("{}x", with(GOOD)),
        &"[".repeat(10_000),
    ] {
        let refused = Policy::parse(bad);
        assert!(matches!(refused, Err(Error::Malformed { .. })), "{bad}: {refused:?}");
    }
    let old = with(GOOD).replace("2012-10-17", "2008-10-17");
    assert!(matches!(Policy::parse(&old), Err(Error::Version { .. })));
}

#[test]
fn sizes() {
    let long = with(&GOOD.replace("GetObject", &"a".repeat(POLICY_BYTES_MAX)));
    assert!(matches!(Policy::parse(&long), Err(Error::TooLarge { .. })));
    let many = |n| with(&vec![GOOD; n].join(","));
    assert!(Policy::parse(&many(STATEMENTS_MAX)).is_ok());
    for n in [0, STATEMENTS_MAX + 1] {
        assert!(matches!(Policy::parse(&many(n)), Err(Error::Statements { .. })), "{n}");
    }
}

#[test]
fn statements() {
    let condition = |condition: &str| {
        GOOD.replace(r#""Resource":"*""#, &format!(r#""Resource":"*","Condition":{condition}"#))
    };
    for bad in [
        r#"{"Action":"s3:GetObject","Resource":"*"}"#,
        r#"{"Effect":"allow","Action":"s3:GetObject","Resource":"*"}"#,
        r#"{"Effect":"Allow","Resource":"*"}"#,
        r#"{"Effect":"Allow","Action":[],"Resource":"*"}"#,
        r#"{"Effect":"Allow","Action":"s3:GetObject"}"#,
        r#"{"Effect":"Allow","Action":"s3:GetObject","Resource":[]}"#,
        r#"{"Effect":"Allow","Action":"s3:GetObject","NotAction":"s3:PutObject","Resource":"*"}"#,
        r#"{"Effect":"Allow","Action":"s3:GetObject","Resource":"*","NotResource":"*"}"#,
        r#"{"Effect":"Allow","NotAction":"admin:Heal"}"#,
        r#"{"Effect":"Allow","Action":["admin:Heal","s3:GetObject"]}"#,
        r#"{"Effect":"Allow","Action":"ec2:RunInstances","Resource":"*"}"#,
        r#"{"Effect":"Allow","Action":"GetObject","Resource":"*"}"#,
        r#"{"Effect":"Allow","Action":"s3:","Resource":"*"}"#,
        r#"{"Effect":"Allow","Action":"s3:Get Object","Resource":"*"}"#,
        r#"{"Effect":"Allow","Action":1,"Resource":"*"}"#,
        r#"{"Effect":"Allow","Action":"s3:GetObject","Resource":"lake/*"}"#,
        r#"{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::${aws:"}"#,
        r#"{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::${aws:x}"}"#,
        r#"{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"*"}"#,
        r#"{"Effect":"Allow","Effect":"Deny","Action":"s3:GetObject","Resource":"*"}"#,
        r#"{"Effect":"Allow","Action":"s3:GetObject","Resource":"*","Comment":"x"}"#,
        &condition("[]"),
        &condition(r#"{"StringIs":{"s3:prefix":"a"}}"#),
        &condition(r#"{"ForSomeValues:StringEquals":{"s3:prefix":"a"}}"#),
        &condition(r#"{"NullIfExists":{"s3:prefix":"true"}}"#),
        &condition(r#"{"StringEquals":{"aws:SourceVpc":"a"}}"#),
        &condition(r#"{"StringEquals":{"s3:prefix":[]}}"#),
        &condition(r#"{"StringEquals":{"s3:prefix":null}}"#),
        &condition(r#"{"StringEquals":{"s3:prefix":{"a":1}}}"#),
        &condition(r#"{"StringEquals":{"s3:prefix":"a","s3:prefix":"b"}}"#),
        &condition(r#"{"Bool":{"aws:SecureTransport":"yes"}}"#),
        &condition(r#"{"NumericLessThan":{"s3:max-keys":"inf"}}"#),
        &condition(r#"{"DateLessThan":{"aws:CurrentTime":"tomorrow"}}"#),
        &condition(r#"{"IpAddress":{"aws:SourceIp":"10.0.0.0/40"}}"#),
    ] {
        assert!(Policy::parse(&with(bad)).is_err(), "{bad}");
    }
}

#[test]
fn an_error_names_the_statement() {
    let bad = GOOD.replace("s3:GetObject", "nothing");
    let Err(Error::Statement { statement, reason }) =
        Policy::parse(&with(&format!("{GOOD},{bad}")))
    else {
        panic!("it was read");
    };
    assert_eq!(statement, 2);
    assert!(reason.contains("nothing"), "{reason}");
}

/// A deny of `s3tables:GetTabel` was taken, and denied nothing.
#[test]
fn a_new_policy_names_actions_that_there_are() {
    let naming = |action: &str| with(&GOOD.replace("s3:GetObject", action));
    for known in [
        "*",
        "s3:*",
        "s3:getobject",
        "s3:Get*Tagging",
        // AWS has them, and they are not offered here.
        "s3:GetObjectTorrent",
        "sts:GetCallerIdentity",
        "kms:Decrypt",
        "s3tables:GetTableBucket",
        "s3tables:*View",
        "admin:DeltaSharing",
    ] {
        let read = Policy::parse_new(&naming(known));
        assert!(read.is_ok(), "{known}: {read:?}");
    }
    for (unknown, hint) in [
        ("s3tables:GetTabel", "\"s3tables:GetTable\""),
        ("s3:GetObjects", "\"s3:GetObject\""),
        ("s3:DeletObject", "\"s3:DeleteObject\""),
        ("admin:CreateUsr", "\"admin:CreateUser\""),
        ("s3tables:GetTabel*", "no action matches"),
        ("admin:?", "no action matches"),
    ] {
        let document = naming(unknown);
        // Such policies were stored before, and are read as they always were.
        assert!(Policy::parse(&document).is_ok(), "{unknown}");
        for document in [&document, &document.replace("Action", "NotAction")] {
            let refused = Policy::parse_new(document).unwrap_err().to_string();
            assert!(refused.contains(unknown) && refused.contains(hint), "{refused}");
        }
    }
}

proptest! {
    #[test]
    fn any_text_is_read_or_refused(text in ".{0,200}") {
        let _ = Policy::parse(&text);
        let _ = Policy::parse(&with(&text));
    }
}

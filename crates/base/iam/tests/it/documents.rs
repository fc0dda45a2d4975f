//! What documents allow and deny.

use lakeport_iam::{Action, Decision, EvalContext, Policy, built_in_policy, evaluate};

/// `+` allowed, `-` denied by a statement, ` ` allowed by none.
fn check(documents: &[&str], cases: &[(char, Action, &str)]) {
    let policies: Vec<_> = documents.iter().map(|d| Policy::parse(d).unwrap()).collect();
    let mut context = EvalContext::new();
    context.set("aws:username", "anna");
    for &(expected, action, resource) in cases {
        let found = match evaluate(&policies, action.as_str(), resource, &context) {
            Decision::Allow { .. } => '+',
            Decision::ExplicitDeny { .. } => '-',
            Decision::ImplicitDeny => ' ',
        };
        assert_eq!(found, expected, "{action} on {resource} by {documents:?}");
    }
}

const BUCKET: &str = "arn:aws:s3:::lake";
const KEY: &str = "arn:aws:s3:::lake/t/part-0.parquet";
const SERVER: &str = "arn:aws:s3:::*";
const WAREHOUSES: &str = "arn:aws:s3tables:::bucket/*";
const WAREHOUSE: &str = "arn:aws:s3tables:::bucket/lake";
const TABLE: &str = "arn:aws:s3tables:::bucket/lake/table/6c1f6d7a-3a8c-4d9e-9a39-0b8f1f5f2c11";
const SHARE: &str = "arn:lakeport:sharing:::c74c939b-d17a-4b8d-9270-7600ad53a71c";

#[test]
fn nothing_is_allowed_by_nothing() {
    check(&[], &[(' ', Action::GetObject, KEY), (' ', Action::ServerInfo, SERVER)]);
}

#[test]
fn built_in_policies() {
    let of = |name| built_in_policy(name).unwrap().document;
    check(
        &[of("readwrite")],
        &[
            ('+', Action::GetObject, KEY),
            ('+', Action::DeleteBucket, BUCKET),
            ('+', Action::ListAllMyBuckets, SERVER),
            (' ', Action::ServerInfo, SERVER),
            (' ', Action::DeltaSharingCreateShare, SHARE),
        ],
    );
    check(
        &[of("readonly")],
        &[
            ('+', Action::GetObject, KEY),
            ('+', Action::GetBucketLocation, BUCKET),
            ('+', Action::GetObjectVersion, KEY),
            (' ', Action::ListBucket, BUCKET),
            (' ', Action::PutObject, KEY),
        ],
    );
    check(&[of("writeonly")], &[('+', Action::PutObject, KEY), (' ', Action::GetObject, KEY)]);
    check(
        &[of("diagnostics")],
        &[
            ('+', Action::ServerInfo, SERVER),
            ('+', Action::Prometheus, SERVER),
            (' ', Action::ConfigUpdate, SERVER),
            (' ', Action::GetObject, KEY),
        ],
    );
    let everywhere = |action: &Action| {
        if action.as_str().starts_with("s3tables:") {
            ('+', *action, WAREHOUSES)
        } else {
            ('+', *action, SERVER)
        }
    };
    check(&[of("consoleAdmin")], &Action::ALL.iter().map(everywhere).collect::<Vec<_>>());
}

#[test]
fn built_in_policies_of_tables() {
    let of = |name| built_in_policy(name).unwrap().document;
    check(
        &[of("tablesAdmin")],
        &[
            ('+', Action::CreateWarehouse, WAREHOUSE),
            ('+', Action::ListWarehouses, WAREHOUSES),
            ('+', Action::PutTablePolicy, TABLE),
            (' ', Action::GetObject, KEY),
            (' ', Action::ServerInfo, SERVER),
        ],
    );
    check(
        &[of("tablesReadWrite")],
        &[
            ('+', Action::GetConfig, WAREHOUSE),
            ('+', Action::CreateNamespace, WAREHOUSE),
            ('+', Action::UpdateTable, TABLE),
            ('+', Action::PutTableData, TABLE),
            ('+', Action::DeleteTable, TABLE),
            (' ', Action::CreateWarehouse, WAREHOUSE),
            (' ', Action::DeleteWarehouse, WAREHOUSE),
            (' ', Action::PutTablePolicy, TABLE),
        ],
    );
    check(
        &[of("tablesReadOnly")],
        &[
            ('+', Action::GetTable, TABLE),
            ('+', Action::GetTableData, TABLE),
            ('+', Action::ListWarehouses, WAREHOUSES),
            (' ', Action::PutTableData, TABLE),
            (' ', Action::UpdateTable, TABLE),
            (' ', Action::CreateNamespace, WAREHOUSE),
        ],
    );
}

/// A policy that was written for AWS says the same here, and so does one that avoids a name.
#[test]
fn warehouses_go_by_two_names() {
    let with = |effect: &str, action: &str| {
        format!(
            r#"{{"Version":"2012-10-17","Statement":[
                {{"Effect":"{effect}",{action},"Resource":"arn:aws:s3tables:::bucket/*"}}]}}"#
        )
    };
    let one = |expected, action| [(expected, action, WAREHOUSE)];
    for name in ["CreateTableBucket", "CreateWarehouse", "createtableb*"] {
        let allow = with("Allow", &format!(r#""Action":"s3tables:{name}""#));
        check(&[&allow], &one('+', Action::CreateWarehouse));
        check(&[&allow], &one(' ', Action::DeleteWarehouse));
        let deny = with("Deny", &format!(r#""Action":"s3tables:{name}""#));
        check(&[&allow, &deny], &one('-', Action::CreateWarehouse));
        let all_but = with("Allow", &format!(r#""NotAction":"s3tables:{name}""#));
        check(&[&all_but], &one(' ', Action::CreateWarehouse));
        check(&[&all_but], &one('+', Action::DeleteWarehouse));
    }
}

/// A table keeps its id when it is renamed, and so do the rights to it.
#[test]
fn tables_by_their_ids() {
    let document = r#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Allow","Action":"s3tables:GetTable","Resource":
         "arn:aws:s3tables:::bucket/lake/table/6c1f6d7a-3a8c-4d9e-9a39-0b8f1f5f2c11"},
        {"Effect":"Allow","Action":"s3tables:GetView",
         "Resource":"arn:aws:s3tables:::bucket/lake/view/*"}]}"#;
    check(
        &[document],
        &[
            ('+', Action::GetTable, TABLE),
            (' ', Action::GetTable, "arn:aws:s3tables:::bucket/lake/table/other"),
            (' ', Action::GetTable, WAREHOUSE),
            ('+', Action::GetView, "arn:aws:s3tables:::bucket/lake/view/any"),
            (' ', Action::GetView, TABLE),
        ],
    );
}

#[test]
fn a_deny_wins_from_wherever_it_stands() {
    let allow = r#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::lake*"}]}"#;
    let deny = r#"{"Version":"2012-10-17","Statement":{
        "Sid":"keep","Effect":"Deny","Action":["s3:Delete*"],"Resource":["*"]}}"#;
    let cases = [
        ('+', Action::GetObject, KEY),
        ('-', Action::DeleteObject, KEY),
        ('-', Action::DeleteBucket, BUCKET),
        ('-', Action::DeleteObject, "arn:aws:s3:::other/k"),
        (' ', Action::GetObject, "arn:aws:s3:::other/k"),
    ];
    check(&[allow, deny], &cases);
    check(&[deny, allow], &cases);
}

#[test]
fn the_deciding_statement_is_named() {
    let document = r#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Allow","Action":"s3:GetObject","Resource":"*"},
        {"Sid":"no-keys","Effect":"Deny","Action":"s3:GetObject","Resource":"*/keys/*"}]}"#;
    let document = document.replace("*/keys/*", "arn:aws:s3:::*/keys/*");
    let policy = Policy::parse(&document).unwrap();
    let decision =
        evaluate([&policy], "s3:GetObject", "arn:aws:s3:::a/keys/b", &EvalContext::new());
    let Decision::ExplicitDeny { by } = decision else {
        panic!("{decision:?}");
    };
    assert_eq!((by.policy, by.statement, by.sid.as_deref()), (0, 1, Some("no-keys")));
}

#[test]
fn actions_without_case_and_resources_with_it() {
    let document = r#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Allow","Action":["S3:getobject","s3:PUT?bject"],
         "Resource":["arn:aws:s3:::lake/T/*"]}]}"#;
    check(
        &[document],
        &[
            ('+', Action::GetObject, "arn:aws:s3:::lake/T/x"),
            ('+', Action::PutObject, "arn:aws:s3:::lake/T/x"),
            (' ', Action::GetObject, "arn:aws:s3:::lake/t/x"),
            (' ', Action::GetObject, "arn:aws:s3:::lake/T"),
        ],
    );
}

#[test]
fn not_action_and_not_resource() {
    let document = r#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Allow","NotAction":"s3:Delete*","Resource":"*"},
        {"Effect":"Deny","Action":"s3:*",
         "NotResource":["arn:aws:s3:::lake","arn:aws:s3:::lake/*"]}]}"#;
    check(
        &[document],
        &[
            ('+', Action::GetObject, KEY),
            ('+', Action::ListBucket, BUCKET),
            ('+', Action::ServerInfo, SERVER),
            (' ', Action::DeleteObject, KEY),
            ('-', Action::GetObject, "arn:aws:s3:::other/k"),
        ],
    );
}

#[test]
fn variables() {
    let document = r#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::home/${aws:username}/*"}]}"#;
    check(
        &[document],
        &[
            ('+', Action::PutObject, "arn:aws:s3:::home/anna/x"),
            (' ', Action::PutObject, "arn:aws:s3:::home/bob/x"),
            (' ', Action::PutObject, "arn:aws:s3:::home/${aws:username}/x"),
        ],
    );
}

// An allow that names everything but a place that can't be told allowed everything to requests
// without the variable.
#[test]
fn what_cannot_be_evaluated_is_not_allowed_and_is_denied() {
    let decide = |effect: &str, part: &str, resource: &str| {
        let document = format!(
            r#"{{"Version":"2012-10-17","Statement":[
                {{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::open/*"}},
                {{"Effect":"{effect}","Action":"s3:*",{part}}}]}}"#
        );
        let policy = Policy::parse(&document).unwrap();
        evaluate([&policy], "s3:GetObject", resource, &EvalContext::new())
    };
    let other_homes = r#""NotResource":"arn:aws:s3:::home/${aws:username}/*""#;
    let own_home = r#""Resource":"arn:aws:s3:::home/${aws:username}/*""#;
    let of_prefix = r#""Resource":"*","Condition":
        {"StringNotEquals":{"s3:delimiter":"${aws:username}"},"Null":{"s3:delimiter":"true"}}"#;
    let home = "arn:aws:s3:::home/anna/x";
    let open = "arn:aws:s3:::open/x";
    assert!(!decide("Allow", other_homes, home).is_allowed());
    assert!(!decide("Allow", own_home, home).is_allowed());
    assert!(matches!(decide("Deny", own_home, home), Decision::ExplicitDeny { .. }));
    assert!(matches!(decide("Deny", other_homes, home), Decision::ExplicitDeny { .. }));
    // Elsewhere the variable makes no difference.
    assert!(decide("Deny", own_home, open).is_allowed());
    assert!(decide("Allow", other_homes, open).is_allowed());
    assert!(matches!(decide("Deny", of_prefix, open), Decision::ExplicitDeny { .. }));
}

#[test]
fn administrative_actions_need_no_resource() {
    let document = r#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Allow","Action":["admin:DeltaSharing"]},
        {"Effect":"Deny","Action":["admin:DeltaSharingDelete*"]}]}"#;
    check(
        &[document],
        &[
            ('+', Action::DeltaSharingCreateShare, SHARE),
            ('+', Action::DeltaSharingListShares, SERVER),
            ('-', Action::DeltaSharingDeleteToken, SHARE),
            (' ', Action::ServerInfo, SERVER),
            (' ', Action::GetObject, KEY),
        ],
    );
    let one_share = format!(
        r#"{{"Version":"2012-10-17","Statement":[
            {{"Effect":"Allow","Action":["admin:DeltaSharing*"],"Resource":"{SHARE}"}}]}}"#
    );
    check(
        &[&one_share],
        &[
            ('+', Action::DeltaSharingCreateToken, SHARE),
            (' ', Action::DeltaSharingCreateToken, "arn:lakeport:sharing:::other"),
        ],
    );
}

//! Bucket policies: whom they are about, and where.

use lakeport_iam::{BucketPolicy, Decision, EXISTING_OBJECT_TAG, EvalContext, evaluate};

fn policy(principal: &str, effect: &str) -> String {
    format!(
        r#"{{"Version":"2012-10-17","Statement":[{{"Effect":"{effect}","Principal":{principal},
            "Action":"s3:GetObject","Resource":"arn:aws:s3:::lake/*"}}]}}"#
    )
}

fn decide(document: &str, requester: Option<&str>) -> Decision {
    let policy = BucketPolicy::parse(document, "lake").unwrap();
    let resource = "arn:aws:s3:::lake/k";
    evaluate(
        policy.about(requester).map(AsRef::as_ref),
        "s3:GetObject",
        resource,
        &EvalContext::new(),
    )
}

#[test]
fn principals() {
    let anna = Some("anna");
    let bob = Some("bob");
    for everybody in [r#""*""#, r#"{"AWS":"*"}"#, r#"{"AWS":["anna","*"]}"#] {
        let document = policy(everybody, "Allow");
        for requester in [anna, bob, None] {
            assert!(decide(&document, requester).is_allowed(), "{everybody}");
        }
        assert!(BucketPolicy::parse(&document, "lake").unwrap().is_public());
    }
    for one in [
        r#"{"AWS":"anna"}"#,
        r#"{"AWS":["arn:aws:iam:::user/anna"]}"#,
        r#"{"AWS":["arn:aws:iam::123456789012:user/anna","carol"]}"#,
    ] {
        let document = policy(one, "Allow");
        assert!(decide(&document, anna).is_allowed(), "{one}");
        assert_eq!(decide(&document, bob), Decision::ImplicitDeny);
        assert_eq!(decide(&document, None), Decision::ImplicitDeny);
        assert!(!BucketPolicy::parse(&document, "lake").unwrap().is_public());
    }
    let deny = policy(r#"{"AWS":"anna"}"#, "Deny");
    assert!(matches!(decide(&deny, anna), Decision::ExplicitDeny { .. }));
    assert_eq!(decide(&deny, bob), Decision::ImplicitDeny);
}

#[test]
fn refusals() {
    let refused = |document: &str| BucketPolicy::parse(document, "lake").is_err();
    for principal in [
        r#""anna""#,
        "[]",
        r#"{"AWS":[]}"#,
        r#"{"Federated":"x"}"#,
        r#"{"AWS":"arn:aws:iam::1:role/x"}"#,
        r#"{"AWS":"an*a"}"#,
        r#"{"AWS":"anna","AWS":"bob"}"#,
    ] {
        assert!(refused(&policy(principal, "Allow")), "{principal}");
    }
    let about = |resource: &str| policy(r#""*""#, "Allow").replace("arn:aws:s3:::lake/*", resource);
    assert!(!refused(&about("arn:aws:s3:::lake")));
    for resource in ["*", "arn:aws:s3:::*s/x", "arn:aws:s3:::lakes/x", "arn:aws:s3:::other/*"] {
        assert!(refused(&about(resource)), "{resource}");
    }
    let without = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow",
        "Action":"s3:GetObject","Resource":"arn:aws:s3:::lake/*"}]}"#;
    assert!(refused(without), "a principal is needed");
    let not_principal = policy(r#""*""#, "Deny").replace("Principal", "NotPrincipal");
    assert!(refused(&not_principal), "NotPrincipal is not spoken here");
}

fn with_condition(condition: &str) -> BucketPolicy {
    let document = policy(r#""*""#, "Allow")
        .replace(r#""Action""#, &format!(r#""Condition":{condition},"Action""#));
    BucketPolicy::parse(&document, "lake").unwrap()
}

#[test]
fn only_narrow_networks_make_a_policy_private() {
    let is_public = |operator: &str, network: &str| {
        with_condition(&format!(r#"{{"{operator}":{{"aws:SourceIp":"{network}"}}}}"#)).is_public()
    };
    assert!(!is_public("IpAddress", "10.0.0.0/8"));
    assert!(is_public("IpAddress", "0.0.0.0/1"));
    assert!(is_public("NotIpAddress", "10.0.0.0/8"));
    assert!(with_condition(r#"{"StringLike":{"aws:Referer":"https://a/*"}}"#).is_public());
}

#[test]
fn the_names_of_tags_keep_their_case() {
    let policy = with_condition(r#"{"StringEquals":{"S3:existingobjecttag/Level":"open"}}"#);
    let allows = |context: &EvalContext| {
        let policies = policy.about(None).map(AsRef::as_ref);
        evaluate(policies, "s3:GetObject", "arn:aws:s3:::lake/k", context).is_allowed()
    };
    assert!(allows(EvalContext::new().set_tag(EXISTING_OBJECT_TAG, "Level", "open")));
    assert!(!allows(EvalContext::new().set_tag(EXISTING_OBJECT_TAG, "level", "open")));
    assert!(!allows(
        EvalContext::new()
            .set_tag(EXISTING_OBJECT_TAG, "Level", "open")
            .set_unknown(EXISTING_OBJECT_TAG)
    ));
}

//! Temporary credentials from the form to the object.

use crate::signatures::Signer;
use crate::world::{ROOT, World};
use lakeport_gateway::sigv4::keys::derive;
use lakeport_gateway::sigv4::verify::amz_date;
use lakeport_gateway::sigv4::{Scope, sign_headers};
use url::form_urlencoded;

const ASSUME: [(&str, &str); 4] = [
    ("Action", "AssumeRole"),
    ("Version", "2011-06-15"),
    ("RoleArn", "arn:aws:iam::000000000000:role/any"),
    ("RoleSessionName", "a"),
];

fn form(fields: &[(&str, &str)]) -> String {
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.extend_pairs(ASSUME).extend_pairs(fields);
    form.finish()
}

/// Posts a form, signed by somebody whose secret is their access key.
async fn post(world: &World, who: &str, form: &str) -> (u16, String) {
    let now = world.gateway.clock().wall();
    let scope = Scope {
        date: amz_date(now)[..8].to_owned(),
        region: "us-east-1".to_owned(),
        service: "sts".to_owned(),
    };
    let host = world.address.to_string();
    let signed = sign_headers(
        &derive(who, &scope),
        who,
        &scope,
        now,
        "POST",
        &host,
        "/",
        &[],
        form.as_bytes(),
    );
    let head = format!(
        "POST / HTTP/1.1\r\ncontent-type: application/x-www-form-urlencoded; charset=utf-8\r\n\
         authorization: {}\r\nx-amz-date: {}\r\nx-amz-content-sha256: {}\r\ncontent-length: {}\r\n",
        signed.authorization,
        signed.amz_date,
        signed.content_sha256,
        form.len()
    );
    world.say(&head, form).await
}

fn element(answer: &str, name: &str) -> String {
    let (_, rest) = answer.split_once(&format!("<{name}>")).unwrap();
    rest.split_once("</").unwrap().0.to_owned()
}

#[tokio::test]
async fn from_the_form_to_the_object() {
    let world = World::new().await;
    assert_eq!(world.ask(ROOT, "PUT", "/lake", &[], "").await.0, 200);
    let rights = [("s3:*", "lake"), ("s3:*", "lake/*")];
    world.user("anna", &rights).await;
    let policy = r#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Allow","Action":["s3:PutObject","s3:GetObject"],"Resource":"arn:aws:s3:::lake/t/*"}]}"#;
    let requested = form(&[("DurationSeconds", "900"), ("Policy", policy)]);
    let (status, answer) = post(&world, "anna", &requested).await;
    assert_eq!(status, 200, "{answer}");
    assert!(answer.contains("cache-control: no-store"), "{answer}");
    assert!(element(&answer, "Expiration").ends_with('Z'));
    let signer = Signer {
        key: element(&answer, "AccessKeyId"),
        secret: element(&answer, "SecretAccessKey"),
        token: Some(element(&answer, "SessionToken")),
        copies: None,
    };
    let now = world.gateway.clock().wall();
    let ask = async |method, target: &str, body: &str| {
        let request = signer.by_header(&world, now, method, target, body);
        request.send(&world, body).await.0
    };
    assert_eq!(ask("PUT", "/lake/t/a", "x").await, 200);
    assert_eq!(ask("GET", "/lake/t/a", "").await, 200);
    assert_eq!(ask("DELETE", "/lake/t/a", "").await, 403);
    assert_eq!(ask("PUT", "/lake/u", "x").await, 403);

    let (_, refused) = {
        let mut other = signer.clone();
        other.token = Some("AQID".to_owned());
        let request = other.by_header(&world, now, "GET", "/lake/t/a", "");
        request.send(&world, "").await
    };
    assert!(refused.contains("<Code>InvalidToken</Code>"), "{refused}");
}

#[tokio::test]
async fn errors_use_the_sts_format() {
    let world = World::new().await;
    world.user("anna", &[("s3:GetObject", "lake/*")]).await;
    let check = async |who: &str, fields: &[(&str, &str)], status: u16, code: &str| {
        let (found, answer) = post(&world, who, &form(fields)).await;
        assert_eq!(found, status, "{answer}");
        assert_eq!(element(&answer, "Code"), code);
        assert!(answer.contains("<ErrorResponse xmlns="), "{answer}");
    };
    check("nobody", &[], 403, "InvalidClientTokenId").await;
    check("anna", &[("DurationSeconds", "899")], 400, "ValidationError").await;
    check("anna", &[("Policy", "{}")], 400, "MalformedPolicyDocument").await;
    let long = " ".repeat(2_049);
    check("anna", &[("Policy", &long)], 400, "PackedPolicyTooLarge").await;
    let managed = ("PolicyArns.member.1.arn", "arn:aws:iam::aws:policy/x");
    check("anna", &[managed], 400, "ValidationError").await;

    let long = form(&[("Policy", &" ".repeat(40_000))]);
    let (status, answer) = post(&world, "anna", &long).await;
    assert_eq!((status, element(&answer, "Code").as_str()), (400, "ValidationError"));
    assert!(element(&answer, "Message").contains("32768 bytes"), "{answer}");

    let (status, answer) = post(&world, "anna", "Action=ListRoles&Version=2010-05-08").await;
    assert_eq!((status, element(&answer, "Code").as_str()), (400, "InvalidAction"));
    let unsigned = "POST / HTTP/1.1\r\ncontent-type: application/x-www-form-urlencoded\r\n";
    let web = "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&WebIdentityToken=x";
    let head = format!("{unsigned}content-length: {}\r\n", web.len());
    let in_query = format!("POST /?{web} HTTP/1.1\r\ncontent-length: 0\r\n");
    for (head, body) in [(&head, web), (&in_query, "")] {
        let (status, answer) = world.say(head, body).await;
        assert_eq!((status, element(&answer, "Code").as_str()), (400, "InvalidIdentityToken"));
    }
    let head = format!("{unsigned}content-length: {}\r\n", form(&[]).len());
    let (status, answer) = world.say(&head, &form(&[])).await;
    assert_eq!((status, element(&answer, "Code").as_str()), (403, "MissingAuthenticationToken"));
}

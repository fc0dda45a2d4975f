//! Tokens for clients of the catalog, from the form to the answer.

use crate::world::{World, info};
use axum::response::IntoResponse;
use http::header::AUTHORIZATION;
use http::{HeaderMap, Response};
use http_body_util::BodyExt;
use lakeport_gateway::RequestInfo;
use serde_json::Value;
use std::time::Duration;

const ALL: &str = r#"{"Effect":"Allow","Action":"*","Resource":"*"}"#;
const ANNA: &str = "grant_type=client_credentials&client_id=anna&client_secret=anna&scope=catalog";

struct Answer {
    status: u16,
    headers: HeaderMap,
    body: Value,
}

impl Answer {
    fn token(&self) -> String {
        assert_eq!(self.status, 200, "{}", self.body);
        self.body["access_token"].as_str().unwrap().to_owned()
    }
}

async fn ask(world: &World, info: &RequestInfo, authorization: &str, form: &str) -> Answer {
    let mut headers = HeaderMap::new();
    if !authorization.is_empty() {
        headers.insert(AUTHORIZATION, authorization.parse().unwrap());
    }
    let answer = world.gateway.oauth_token(info, &headers, form.as_bytes());
    let response: Response<_> = answer.await.into_response();
    let (parts, body) = response.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    assert_eq!(parts.headers["cache-control"], "no-store");
    Answer {
        status: parts.status.as_u16(),
        headers: parts.headers,
        body: serde_json::from_slice(&body).unwrap(),
    }
}

async fn token(world: &World, authorization: &str, form: &str) -> Answer {
    ask(world, &info(false), authorization, form).await
}

fn exchange(token: &str) -> String {
    let kind = "urn:ietf:params:oauth";
    format!(
        "grant_type={kind}:grant-type:token-exchange&subject_token={token}\
         &subject_token_type={kind}:token-type:access_token&scope=catalog"
    )
}

/// Whether a token still proves who sends it, as far as an exchange tells.
async fn is_good(world: &World, token_text: &str) -> bool {
    let bearer = format!("Bearer {token_text}");
    token(world, &bearer, &exchange(token_text)).await.status == 200
}

#[tokio::test]
async fn access_keys_are_client_credentials() {
    let world = World::new().await;
    world.user("anna", ALL).await;
    let answer = token(&world, "", ANNA).await;
    assert!(!answer.token().is_empty());
    assert_eq!(answer.body["token_type"], "bearer");
    assert_eq!(answer.body["expires_in"], 3_600);
    let basic = "Basic YW5uYTphbm5h";
    let answer = token(&world, basic, "grant_type=client_credentials").await;
    assert!(is_good(&world, &answer.token()).await);

    for wrong in [
        "grant_type=client_credentials&client_id=anna&client_secret=anne",
        "grant_type=client_credentials&client_id=nobody&client_secret=anna",
        "grant_type=client_credentials",
    ] {
        let answer = token(&world, "", wrong).await;
        assert_eq!((answer.status, &answer.body["error"]), (401, &"invalid_client".into()));
        assert!(answer.headers.contains_key("www-authenticate"));
    }
    let answer = token(&world, "", "grant_type=password&username=a&password=b").await;
    assert_eq!(answer.status, 400);
    assert_eq!(answer.body["error"], "unsupported_grant_type");
}

/// Spark asks so for as long as it runs.
#[tokio::test]
async fn a_token_is_renewed_by_itself_or_by_its_key() {
    let world = World::new().await;
    world.user("anna", ALL).await;
    world.user("bob", ALL).await;
    let first = token(&world, "", ANNA).await.token();
    world.clock.advance(Duration::from_secs(3_000));
    let bearer = format!("Bearer {first}");
    let second = token(&world, &bearer, &exchange(&first)).await.token();
    world.clock.advance(Duration::from_secs(3_000));
    assert!(is_good(&world, &second).await);
    // The first one is over, and only its own key brings another.
    let answer = token(&world, &bearer, &exchange(&first)).await;
    assert_eq!((answer.status, &answer.body["error"]), (400, &"invalid_grant".into()));
    let basic = "Basic YW5uYTphbm5h";
    assert!(is_good(&world, &token(&world, basic, &exchange(&first)).await.token()).await);
    let of_bob = "Basic Ym9iOmJvYg==";
    let answer = token(&world, of_bob, &exchange(&second)).await;
    assert_eq!(answer.body["error"], "invalid_grant");
    assert_eq!(token(&world, basic, &exchange("x")).await.status, 400);

    world.disable_key("anna").await;
    assert!(!is_good(&world, &second).await);
}

/// The token of a presigned URL would have opened the catalog to whoever was given the URL.
#[tokio::test]
async fn the_token_of_a_signature_is_no_bearer_token() {
    let world = World::new().await;
    world.user("anna", ALL).await;
    let anna = world.principal("anna").await;
    let made = world.gateway.assume_role(&anna, None, None).await.unwrap();
    assert!(!is_good(&world, made.session_token.expose()).await);
    let bearer = token(&world, "", ANNA).await.token();
    let signed = world.gateway.credential(&made.access_key, Some(&bearer));
    assert!(signed.await.is_err());
}

#[tokio::test]
async fn secrets_are_taken_over_tls_where_there_is_tls() {
    let world = World::new().await;
    world.user("anna", ALL).await;
    assert_eq!(ask(&world, &info(false), "", ANNA).await.status, 200);
    world.gateway.set_detected_endpoint("https://lake:9000".to_owned());
    let answer = ask(&world, &info(false), "", ANNA).await;
    assert_eq!((answer.status, &answer.body["error"]), (400, &"invalid_request".into()));
    assert_eq!(ask(&world, &info(true), "", ANNA).await.status, 200);
}

#[tokio::test]
async fn they_can_be_turned_off() {
    let world = World::new().await;
    world.user("anna", ALL).await;
    world.set("iceberg.oauth", "off").await;
    assert_eq!(token(&world, "", ANNA).await.status, 404);
    world.set("iceberg.oauth", "on").await;
    assert_eq!(token(&world, "", ANNA).await.status, 200);
}

/// Trino asks for a token before each of its requests.
#[tokio::test]
async fn who_has_the_secret_is_not_slowed_down() {
    let world = World::new().await;
    world.user("anna", ALL).await;
    for _ in 0..500 {
        assert_eq!(token(&world, "", ANNA).await.status, 200);
    }
}

#[tokio::test]
async fn guessing_is_slowed_down_and_locks_nobody_out() {
    let world = World::new().await;
    world.user("anna", ALL).await;
    let wrong = "grant_type=client_credentials&client_id=anna&client_secret=guess";
    let answer = loop {
        let answer = token(&world, "", wrong).await;
        if answer.status != 401 {
            break answer;
        }
    };
    assert_eq!(answer.status, 429);
    assert_eq!(answer.body["error"], "temporarily_unavailable");
    assert_eq!(answer.headers["retry-after"], "1");
    assert_eq!(token(&world, "", ANNA).await.status, 429);
    let elsewhere = RequestInfo { remote: [10, 0, 0, 2].into(), ..info(false) };
    assert_eq!(ask(&world, &elsewhere, "", ANNA).await.status, 200);
}

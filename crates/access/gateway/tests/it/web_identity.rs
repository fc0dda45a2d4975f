//! Tokens of identity providers: whom they prove, what for, and until when.

use crate::provider::{Key, Provider, put};
use crate::world::{T0, World, info};
use axum::response::IntoResponse;
use http::HeaderMap;
use http_body_util::BodyExt;
use lakeport_gateway::{
    AuthError, Principal, Resource, TableFiles, TemporaryCredentials, WebIdentityError, role_arn,
};
use lakeport_iam::Action;
use lakeport_proto::control::{DeleteIdentityProvider, command};
use serde_json::{Value, json};
use std::time::Duration;

const READ: &str =
    r#"{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::lake/${jwt:sub}/*"}"#;
const HOUR: Duration = Duration::from_secs(3_600);

/// A store with a policy `reader`, and a provider `sso` with one key.
async fn world() -> (World, Provider, Key) {
    let world = World::new().await;
    let key = Key::new("one");
    let provider = Provider::new(&key).await;
    world.policy("reader", READ).await;
    world.propose(put(provider.row("sso"))).await;
    (world, provider, key)
}

/// What a token for Anna says, good for an hour.
fn claims(provider: &Provider) -> Value {
    json!({
        "iss": provider.issuer, "aud": "lakeport", "sub": "anna", "policy": "reader,unknown",
        "iat": T0.secs(), "exp": T0.secs() + 3_600,
    })
}

/// The same for a week.
fn lasting_claims(provider: &Provider) -> Value {
    let mut claims = claims(provider);
    claims["exp"] = json!(T0.secs() + 7 * 86_400);
    claims
}

fn object(key: &str) -> Resource {
    Resource::Object { bucket: "lake".to_owned(), key: key.to_owned() }
}

async fn assume(world: &World, token: &str, ttl: Option<Duration>) -> TemporaryCredentials {
    let identity = world.web_identity(token, None).await.unwrap();
    let principal = Principal::WebIdentity(identity.with_rights().unwrap());
    let made = world.gateway.assume_role(&principal, ttl, None);
    made.await.unwrap()
}

async fn prove(world: &World, made: &TemporaryCredentials) -> Result<Principal, AuthError> {
    let token = made.session_token.expose();
    let credential = world.gateway.credential(&made.access_key, Some(token));
    credential.await.map(|credential| credential.principal)
}

async fn refusal(world: &World, token: &str) -> WebIdentityError {
    let identity = world.web_identity(token, None).await;
    identity.map(|identity| identity.subject().to_owned()).unwrap_err()
}

/// How often a token is refused before its client is only told to wait, and for how long.
async fn refusals(world: &World, token: &str) -> (usize, Duration) {
    for n in 0..1_000 {
        match refusal(world, token).await {
            WebIdentityError::Invalid(_) => {}
            WebIdentityError::Unchecked(AuthError::TooMany { retry_after }) => {
                return (n, retry_after);
            }
            error => panic!("{error:?}"),
        }
    }
    panic!("there is no end to it");
}

#[tokio::test]
async fn a_token_gives_what_its_policies_say() {
    let (world, provider, key) = world().await;
    let token = key.sign(&claims(&provider));
    let made = assume(&world, &token, None).await;
    assert_eq!(made.expires, T0.plus(HOUR));
    let anna = prove(&world, &made).await.unwrap();
    assert_eq!(anna.name(), "openid:sso:anna");
    assert!(anna.access_key().is_none() && !anna.is_root());
    let may = async |action, key| world.may(&anna, action, &object(key)).await;
    assert!(may(Action::GetObject, "anna/x").await);
    assert!(!may(Action::GetObject, "bob/x").await);
    assert!(!may(Action::PutObject, "anna/x").await);

    // As they are now, not as they were.
    let write = READ.replace("GetObject", "PutObject");
    world.policy("reader", &write).await;
    let anna = prove(&world, &made).await.unwrap();
    let file = object("anna/x");
    assert!(world.may(&anna, Action::PutObject, &file).await);

    // Never longer than the token.
    let shorter = assume(&world, &token, Some(HOUR / 2)).await;
    // Each change moves the clock of control state on by a little.
    let half = T0.plus(HOUR / 2);
    assert!((half..half.plus(Duration::from_secs(1))).contains(&shorter.expires));
    let longer = assume(&world, &token, Some(HOUR * 2)).await;
    assert_eq!(longer.expires, T0.plus(HOUR));
    world.clock.advance(HOUR);
    assert!(matches!(prove(&world, &made).await, Err(AuthError::Expired)));
    let over = refusal(&world, &token).await;
    assert!(matches!(over, WebIdentityError::Expired), "{over:?}");
}

#[tokio::test]
async fn tokens_that_are_not_taken() {
    let (world, provider, key) = world().await;
    let with = |name: &str, value: Value| {
        let mut claims = claims(&provider);
        claims[name] = value;
        claims
    };
    let forged = Key::new("one");
    for token in [
        "x".to_owned(),
        forged.sign(&claims(&provider)),
        key.sign(&with("aud", json!("another"))),
        key.sign(&with("iss", json!("https://id.example.net"))),
        key.sign(&with("nbf", json!(T0.secs() + 900))),
        key.sign(&with("sub", json!(""))),
    ] {
        let error = refusal(&world, &token).await;
        assert!(matches!(error, WebIdentityError::Invalid(_)), "{error:?}");
    }
    let nobody = key.sign(&with("policy", json!("unknown")));
    let nobody = world.web_identity(&nobody, None).await.unwrap();
    assert!(matches!(nobody.with_rights(), Err(WebIdentityError::NoRights(_))));
}

#[tokio::test]
async fn keys_are_asked_for_seldom_and_outlive_their_provider_for_a_while() {
    const PAUSE: Duration = Duration::from_secs(5);
    let (world, provider, old) = world().await;
    let claims = lasting_claims(&provider);
    let is_good = async |key: &Key| world.web_identity(&key.sign(&claims), None).await.is_ok();
    let first = is_good(&old);
    let second = is_good(&old);
    assert_eq!(tokio::join!(first, second), (true, true));
    assert_eq!(provider.n_requested(), 1);

    let new = Key::new("two");
    provider.has(&[&old, &new]);
    for _ in 0..10 {
        assert!(!is_good(&new).await);
    }
    assert_eq!(provider.n_requested(), 1, "forged tokens make us ask and ask");
    world.clock.advance(PAUSE);
    assert!(is_good(&new).await && is_good(&old).await);
    assert_eq!(provider.n_requested(), 2);

    provider.set_down(true);
    world.clock.advance(HOUR - PAUSE);
    assert!(is_good(&new).await);
    world.clock.advance(PAUSE);
    let error = refusal(&world, &new.sign(&claims)).await;
    assert!(matches!(error, WebIdentityError::ProviderUnreachable), "{error:?}");
    provider.set_down(false);
    world.clock.advance(PAUSE);
    assert!(is_good(&new).await);
}

/// Whoever has stolen a key signs tokens that are good for years.
#[tokio::test]
async fn a_key_that_was_taken_back_is_believed_for_minutes() {
    const MINUTE: Duration = Duration::from_secs(60);
    let (world, provider, stolen) = world().await;
    let token = stolen.sign(&lasting_claims(&provider));
    let is_good = async || world.web_identity(&token, None).await.is_ok();
    assert!(is_good().await);
    let mut key = Key::new("two");
    provider.has(&[&key]);
    world.clock.advance(4 * MINUTE);
    assert!(is_good().await);
    assert_eq!(provider.n_requested(), 1);
    // Nobody waits while tokens come all the time.
    world.clock.advance(MINUTE);
    assert!(is_good().await);
    while is_good().await {
        tokio::task::yield_now().await;
    }
    assert_eq!(provider.n_requested(), 2);

    // The first one after a while does.
    let token = key.sign(&lasting_claims(&provider));
    assert!(world.web_identity(&token, None).await.is_ok());
    key = Key::new("three");
    provider.has(&[&key]);
    world.clock.advance(10 * MINUTE);
    assert!(world.web_identity(&token, None).await.is_err());

    // Operators need not wait: they add the provider again.
    let token = key.sign(&lasting_claims(&provider));
    assert!(world.web_identity(&token, None).await.is_ok());
    provider.has(&[&Key::new("four")]);
    let mut added_again = provider.row("sso");
    added_again.provider_id = vec![8; 16].into();
    world.propose(put(added_again)).await;
    assert!(world.web_identity(&token, None).await.is_err());
}

/// A provider that has no keys any more was asked, and has answered.
#[tokio::test]
async fn the_last_key_can_be_taken_back() {
    let (world, provider, stolen) = world().await;
    let token = stolen.sign(&lasting_claims(&provider));
    assert!(world.web_identity(&token, None).await.is_ok());
    provider.has(&[]);
    world.clock.advance(Duration::from_secs(600));
    let error = refusal(&world, &token).await;
    assert!(matches!(error, WebIdentityError::Invalid(_)), "{error:?}");
}

/// A client with wrong tokens asks again and again, and others are behind the same address.
#[tokio::test]
async fn refused_tokens_are_limited_and_shut_out_nobody() {
    let (world, provider, key) = world().await;
    let forged = Key::new("one").sign(&claims(&provider));
    let (n_refused, retry_after) = refusals(&world, &forged).await;
    assert_eq!(n_refused, 201);

    // Whoever comes only now is let in, and may ask for credentials.
    let good = key.sign(&claims(&provider));
    assert!(world.web_identity(&good, None).await.is_ok());
    let address = info(false).remote;
    assert!(world.gateway.issue_rate().take(address).is_ok());
    assert_eq!(refusals(&world, &forged).await.0, 0);
    let elsewhere = [10, 0, 0, 2].into();
    let elsewhere = world.gateway.web_identity(&forged, None, elsewhere).await;
    assert!(matches!(elsewhere, Err(WebIdentityError::Invalid(_))));
    world.clock.advance(retry_after);
    assert_eq!(refusals(&world, &forged).await.0, 20);

    // One that is good no longer is like any other.
    let mut disabled = provider.row("sso");
    disabled.enabled = false;
    world.propose(put(disabled)).await;
    assert_eq!(refusals(&world, &good).await.0, 0);
}

/// Tokens are validated against what a node has heard of, which may be a moment old.
#[tokio::test]
async fn what_was_made_a_moment_ago_counts() {
    let world = World::new().await;
    let key = Key::new("one");
    let provider = Provider::new(&key).await;
    world.confirm_no_more().await;
    world.propose(put(provider.row("sso"))).await;
    world.policy("reader", READ).await;
    let token = key.sign(&claims(&provider));
    let identity = world.web_identity(&token, None).await.unwrap();
    assert!(identity.with_rights().is_ok());

    // Credentials hold the names of policies for as long as they live.
    world.confirm_no_more().await;
    let write = READ.replace("GetObject", "PutObject");
    world.policy("unknown", &write).await;
    let made = assume(&world, &token, None).await;
    world.confirm_again();
    let anna = prove(&world, &made).await.unwrap();
    assert!(world.may(&anna, Action::PutObject, &object("anna/x")).await);
}

#[tokio::test]
async fn credentials_end_with_their_provider() {
    let (world, provider, key) = world().await;
    let token = key.sign(&claims(&provider));
    let row = provider.row("sso");
    let mut disabled = row.clone();
    disabled.enabled = false;
    let mut other_application = row.clone();
    other_application.audiences = vec!["spark".to_owned()];
    let mut added_again = row.clone();
    added_again.provider_id = vec![8; 16].into();
    let delete = command::Kind::DeleteIdentityProvider(DeleteIdentityProvider {
        name: "sso".to_owned(),
        based_on: None,
    });
    for change in [put(disabled), put(other_application), put(added_again), delete] {
        world.propose(put(row.clone())).await;
        let made = assume(&world, &token, None).await;
        assert!(prove(&world, &made).await.is_ok());
        let rendered = format!("{change:?}");
        world.propose(change).await;
        let refused = prove(&world, &made).await;
        assert!(matches!(refused, Err(AuthError::UnknownKey)), "{rendered}");
    }
}

#[tokio::test]
async fn roles_choose_among_providers_of_one_issuer() {
    let (world, provider, key) = world().await;
    let role = provider.role("ci", &["readwrite"], &["*"]);
    world.propose(put(role)).await;
    let token = key.sign(&claims(&provider));
    let writes = async |role: Option<&str>| {
        let identity = world.web_identity(&token, role).await.ok()?;
        let principal = Principal::WebIdentity(identity);
        let file = object("x");
        Some(world.may(&principal, Action::PutObject, &file).await)
    };
    assert_eq!(writes(Some(role_arn("ci").as_str())).await, Some(true));
    assert_eq!(writes(Some(role_arn("sso").as_str())).await, Some(false));
    for unclear in [None, Some("arn:aws:iam::1:role/x"), Some(role_arn("another").as_str())] {
        assert_eq!(writes(unclear).await, None, "{unclear:?}");
    }
}

/// A group that somebody made for themselves and called like a policy gives no more than its provider may.
#[tokio::test]
async fn a_token_gives_only_what_its_provider_may_give() {
    let (world, provider, key) = world().await;
    let mut claims = claims(&provider);
    claims["policy"] = json!(["reader", "readwrite"]);
    let token = key.sign(&claims);
    let made = assume(&world, &token, None).await;
    let file = object("anna/x");
    for (allowed, reads, writes) in [
        ("*", true, true),
        ("read*", true, true),
        ("reader", true, false),
        ("analysts", false, false),
        ("*", true, true),
    ] {
        let mut row = provider.row("sso");
        row.allowed_policies = vec![allowed.to_owned()];
        world.propose(put(row)).await;
        let identity = world.web_identity(&token, None).await.unwrap();
        // What was given before is worth the same as what is given now.
        for anna in [prove(&world, &made).await.unwrap(), Principal::WebIdentity(identity.clone())]
        {
            let found = (
                world.may(&anna, Action::GetObject, &file).await,
                world.may(&anna, Action::PutObject, &file).await,
            );
            assert_eq!(found, (reads, writes), "{allowed}");
        }
        assert_eq!(identity.with_rights().is_ok(), reads, "{allowed}");
    }
}

/// Some providers sign for everybody, and for every application: strangers bring good tokens.
#[tokio::test]
async fn strangers_of_the_same_provider_are_kept_out() {
    let (world, provider, key) = world().await;
    let token = |subject: &str| {
        let mut claims = claims(&provider);
        claims["sub"] = json!(subject);
        key.sign(&claims)
    };
    let role = |subjects: &[&str]| put(provider.role("sso", &["readwrite"], subjects));
    world.propose(role(&["repo:acme/*"])).await;
    let stranger = refusal(&world, &token("repo:acme2/lake:main")).await;
    assert!(matches!(stranger, WebIdentityError::NoRights(_)), "{stranger:?}");
    let lake = assume(&world, &token("repo:acme/lake:main"), None).await;
    let site = assume(&world, &token("repo:acme/site:main"), None).await;
    assert!(prove(&world, &site).await.is_ok());

    world.propose(role(&["repo:acme/lake:*"])).await;
    assert!(prove(&world, &lake).await.is_ok());
    let refused = prove(&world, &site).await;
    assert!(matches!(refused, Err(AuthError::UnknownKey)));

    // Where a claim names policies it is held to subjects too, if there are any.
    let mut claim = provider.row("sso");
    claim.subjects = vec!["anna".to_owned()];
    world.propose(put(claim)).await;
    for (subject, expected) in [("anna", true), ("bob", false)] {
        let identity = world.web_identity(&token(subject), None).await;
        assert_eq!(identity.is_ok(), expected, "{subject}");
    }
}

#[tokio::test]
async fn policies_tell_subjects_apart() {
    let (world, provider, key) = world().await;
    let ours = r#"{"Effect": "Deny", "Action": "*", "Resource": "*",
        "Condition": {"StringNotLike": {"jwt:sub": "repo:acme/*"}}}"#;
    world.policy("acme", ours).await;
    let role = provider.role("sso", &["readwrite", "acme"], &["*"]);
    world.propose(put(role)).await;
    let file = object("x");
    for (subject, expected) in [("repo:acme/lake:main", true), ("repo:acme2/lake:main", false)] {
        let mut claims = claims(&provider);
        claims["sub"] = json!(subject);
        let token = key.sign(&claims);
        let identity = world.web_identity(&token, None).await.unwrap();
        let somebody = Principal::WebIdentity(identity);
        for (action, resource) in
            [(Action::AssumeRoleWithWebIdentity, &Resource::Server), (Action::PutObject, &file)]
        {
            let may = world.may(&somebody, action, resource).await;
            assert_eq!(may, expected, "{subject} {}", action.as_str());
        }
    }
}

/// Clients of the catalog send the token itself, and exchange it when they renew theirs.
#[tokio::test]
async fn a_bearer_token_lives_no_longer_than_what_it_was_given_for() {
    let (world, provider, key) = world().await;
    let token = key.sign(&claims(&provider));
    world.clock.advance(HOUR / 2);
    let exchange = async |token: &str| {
        let kind = "urn:ietf:params:oauth";
        let form = format!(
            "grant_type={kind}:grant-type:token-exchange&subject_token={token}\
             &subject_token_type={kind}:token-type:jwt"
        );
        let info = info(false);
        let headers = HeaderMap::new();
        let answer = world.gateway.oauth_token(&info, &headers, form.as_bytes());
        let body = answer.await.into_response().into_body();
        let body = body.collect().await.unwrap().to_bytes();
        serde_json::from_slice::<Value>(&body).unwrap()
    };
    let first = exchange(&token).await;
    assert_eq!(first["expires_in"], 1_800, "{first}");
    world.clock.advance(HOUR / 4);
    let second = exchange(first["access_token"].as_str().unwrap()).await;
    assert_eq!(second["expires_in"], 900, "{second}");
    world.set("iceberg.oauth", "off").await;
    assert_eq!(exchange(&token).await["error"], "not_offered");
}

/// Engines that came with a token get credentials for the files of tables, and read them after it ended
/// if those lived on.
#[tokio::test]
async fn credentials_for_a_table_end_with_the_token() {
    let (world, provider, key) = world().await;
    let token = key.sign(&claims(&provider));
    let identity = world.web_identity(&token, None).await.unwrap();
    let anna = Principal::WebIdentity(identity);
    world.clock.advance(HOUR / 2);
    let files = TableFiles { bucket: "lake", prefix: "anna/t/", write: true };
    let context = world.context();
    let made = world.gateway.vend(&anna, &context, files).await.unwrap();
    assert_eq!(made.expires, T0.plus(HOUR));
    let reader = prove(&world, &made).await.unwrap();
    for (key, expected) in [("anna/t/x", true), ("anna/u/x", false)] {
        let file = object(key);
        let may = world.may(&reader, Action::GetObject, &file).await;
        assert_eq!(may, expected, "{key}");
    }
}

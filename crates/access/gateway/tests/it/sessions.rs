//! Temporary credentials: what they prove, for how long, and what they may do.

use crate::world::{ROOT, World};
use lakeport_gateway::{
    AuthError, Principal, Resource, SESSION_POLICY_MAX, SESSION_TTL_MAX, SessionError,
    TemporaryCredentials,
};
use lakeport_iam::Action;
use std::time::Duration;

const ALL: &str = r#"{"Effect":"Allow","Action":"*","Resource":"*"}"#;
const HOUR: Duration = Duration::from_secs(3_600);

async fn assume(world: &World, who: &str, policy: Option<&str>) -> TemporaryCredentials {
    let principal = world.principal(who).await;
    let made = world.gateway.assume_role(&principal, None, policy);
    made.await.unwrap()
}

async fn prove(world: &World, made: &TemporaryCredentials) -> Result<Principal, AuthError> {
    let token = made.session_token.expose();
    let credential = world.gateway.credential(&made.access_key, Some(token));
    let credential = credential.await?;
    assert_eq!(credential.secret, made.secret_key);
    Ok(credential.principal)
}

fn object(key: &str) -> Resource {
    Resource::Object { bucket: "lake".to_owned(), key: key.to_owned() }
}

#[tokio::test]
async fn they_act_for_who_asked() {
    let world = World::new().await;
    let read = r#"{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::lake/*"}"#;
    world.user("anna", read).await;
    let made = assume(&world, "anna", None).await;
    let secret = world.gateway.signing_secret(&made.access_key).await;
    assert_eq!(secret.unwrap(), made.secret_key);
    let session = prove(&world, &made).await.unwrap();
    assert_eq!(session.name(), "anna");
    assert_eq!(session.access_key(), Some("anna"));
    assert!(world.may(&session, Action::GetObject, &object("k")).await);
    assert!(!world.may(&session, Action::PutObject, &object("k")).await);

    // What their holder may do is asked again each time.
    world.policy("anna", ALL).await;
    let session = prove(&world, &made).await.unwrap();
    assert!(world.may(&session, Action::PutObject, &object("k")).await);

    let root = assume(&world, ROOT, None).await;
    let session = prove(&world, &root).await.unwrap();
    assert!(session.is_root() && session.access_key().is_none());
    assert!(world.may(&session, Action::ConfigUpdate, &Resource::Server).await);
}

#[tokio::test]
async fn a_key_and_its_token_belong_together() {
    let world = World::new().await;
    world.user("anna", ALL).await;
    let one = assume(&world, "anna", None).await;
    let other = assume(&world, "anna", None).await;
    assert_ne!(one.secret_key, other.secret_key);
    let credential = async |key: &str, token: Option<&str>| {
        let found = world.gateway.credential(key, token).await;
        found.map(|found| found.principal.name())
    };
    let key = one.access_key.as_str();
    let token = one.session_token.expose().as_str();
    assert!(credential(key, Some(token)).await.is_ok());
    assert!(matches!(credential(key, None).await, Err(AuthError::UnknownKey)));
    let others = other.session_token.expose().as_str();
    for (key, token) in [(key, others), (key, "x"), (key, ""), ("anna", token)] {
        let refused = credential(key, Some(token)).await;
        assert!(matches!(refused, Err(AuthError::InvalidToken)), "{refused:?}");
    }
}

#[tokio::test]
async fn they_end_by_themselves() {
    let world = World::new().await;
    world.user("anna", ALL).await;
    let made = assume(&world, "anna", None).await;
    world.clock.advance(HOUR - Duration::from_secs(1));
    assert!(prove(&world, &made).await.is_ok());
    // Control state may be some milliseconds ahead of the clock.
    world.clock.advance(Duration::from_secs(2));
    assert!(matches!(prove(&world, &made).await, Err(AuthError::Expired)));
    // A clock that is set back revives nothing that was seen to end.
    world.disable_key("anna").await;
    world.clock.set_wall(crate::world::T0);
    assert!(matches!(prove(&world, &made).await, Err(AuthError::Expired)));
}

#[tokio::test]
async fn a_session_that_expires_in_the_admission_queue_is_refused() {
    let world = World::new().await;
    world.user("anna", ALL).await;
    let key = world.principal("anna").await;
    let session = prove(&world, &assume(&world, "anna", None).await).await.unwrap();
    world.clock.advance(HOUR - Duration::from_secs(1));
    assert!(world.gateway.reauthenticate(&session).await.is_ok());
    world.clock.advance(Duration::from_secs(2));
    assert!(matches!(world.gateway.reauthenticate(&session).await, Err(AuthError::Expired)));
    assert!(world.gateway.reauthenticate(&key).await.is_ok());
}

/// Confirmed state is less than a second old: what it does not know yet is asked at its source, and so
/// is what it knows no longer rightly.
#[tokio::test]
async fn they_hang_on_the_key_they_were_made_with() {
    let world = World::new().await;
    for (user, change) in [("anna", 0), ("bob", 1), ("carl", 2)] {
        world.user(user, ALL).await;
        let made = assume(&world, user, None).await;
        assert!(prove(&world, &made).await.is_ok());
        match change {
            0 => world.disable_key(user).await,
            1 => world.put_user(user, &[user], false).await,
            // A key that was made again has another secret.
            _ => world.key(user, user, "another secret").await,
        }
        let refused = prove(&world, &made).await;
        assert!(matches!(refused, Err(AuthError::UnknownKey)), "{user}: {refused:?}");
    }
    let made = assume(&world, "carl", None).await;
    assert!(prove(&world, &made).await.is_ok());

    world.confirm_no_more().await;
    world.user("dora", ALL).await;
    let made = assume(&world, "dora", None).await;
    assert!(prove(&world, &made).await.is_ok());
}

#[tokio::test]
async fn a_policy_of_their_own_narrows() {
    let world = World::new().await;
    let own = r#"{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::lake/t/*"},
                 {"Effect":"Allow","Action":"admin:*"}"#;
    world.user("anna", own).await;
    let policy = r#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Allow","Action":["s3:GetObject","admin:*"],"Resource":"*"},
        {"Effect":"Deny","Action":"s3:*","Resource":"arn:aws:s3:::lake/t/secret"}]}"#;
    for who in ["anna", ROOT] {
        let made = assume(&world, who, Some(policy)).await;
        let session = prove(&world, &made).await.unwrap();
        let is_root = who == ROOT;
        for (action, key, expected) in [
            (Action::GetObject, "t/a", true),
            (Action::GetObject, "u/a", is_root),
            (Action::GetObject, "t/secret", false),
            (Action::PutObject, "t/a", false),
        ] {
            let may = world.may(&session, action, &object(key)).await;
            assert_eq!(may, expected, "{who} {action} {key}");
        }
        assert!(world.may(&session, Action::ListUsers, &Resource::Server).await);
        // A key that it made would not be narrowed.
        for action in [Action::CreateAccessKey, Action::AttachPolicy] {
            assert!(!world.may(&session, action, &Resource::Server).await, "{action}");
        }
    }
}

#[tokio::test]
async fn refusals() {
    let world = World::new().await;
    world.user("anna", ALL).await;
    let anna = world.principal("anna").await;
    let refused = async |principal: &Principal, seconds: u64, policy: Option<&str>| {
        let ttl = Some(Duration::from_secs(seconds));
        let made = world.gateway.assume_role(principal, ttl, policy).await;
        made.unwrap_err()
    };
    for seconds in [0, 899, SESSION_TTL_MAX.as_secs() + 1] {
        let error = refused(&anna, seconds, None).await;
        assert!(matches!(error, SessionError::Ttl), "{error:?}");
    }
    let error = refused(&anna, 900, Some("{}")).await;
    assert!(matches!(error, SessionError::Policy(_)), "{error:?}");
    let long = " ".repeat(SESSION_POLICY_MAX + 1);
    let error = refused(&anna, 900, Some(&long)).await;
    assert!(matches!(error, SessionError::PolicyTooLarge { .. }));
    // Else a session could live for ever.
    let made = assume(&world, "anna", None).await;
    let session = prove(&world, &made).await.unwrap();
    for principal in [&session, &Principal::Anonymous] {
        let error = refused(principal, 900, None).await;
        assert!(matches!(error, SessionError::NotAllowed), "{error:?}");
    }
}

#[tokio::test]
async fn everybody_may_ask_unless_a_policy_denies_it() {
    let world = World::new().await;
    let nothing = r#"{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::x/*"}"#;
    world.user("anna", nothing).await;
    world.user("bob", r#"{"Effect":"Deny","Action":"sts:AssumeRole"}"#).await;
    for (who, expected) in [("anna", true), ("bob", false), (ROOT, true)] {
        let principal = world.principal(who).await;
        let may = world.may(&principal, Action::AssumeRole, &Resource::Server);
        assert_eq!(may.await, expected, "{who}");
    }
    assert!(!world.may(&Principal::Anonymous, Action::AssumeRole, &Resource::Server).await);
}

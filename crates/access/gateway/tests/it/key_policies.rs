//! Access keys with their own policy, and keys of the root.

use crate::world::World;
use lakeport_gateway::{Context, Requester, Resource};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::{AccessKeyRow, PutAccessKey, command};

const ALL: &str = r#"{"Effect":"Allow","Action":"*","Resource":"*"}"#;

async fn view(world: &World) -> ControlView {
    world.gateway.metadata().control(Freshness::Linearizable).await.unwrap()
}

/// The key is called `limited`.
async fn world_with_key(owner: &str, statements: &str) -> World {
    let world = World::new().await;
    world.user("anna", ALL).await;
    world.bucket("lake", false).await;
    world.key("limited", owner, "a secret").await;
    let key = view(&world).await.access_key("limited").unwrap().unwrap();
    let policy = format!(r#"{{"Statement":[{statements}]}}"#);
    let put = command::Kind::PutAccessKey(PutAccessKey {
        key: Some(AccessKeyRow { policy, ..key.into() }),
        based_on: None,
    });
    world.propose(put).await;
    world
}

fn object(key: &str) -> Resource {
    Resource::Object { bucket: "lake".to_owned(), key: key.to_owned() }
}

#[tokio::test]
async fn sessions_explanations_and_bucket_policies_keep_to_the_key() {
    let own = r#"{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::lake/a*"}"#;
    let of_bucket = r#"{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::lake/*"},
        {"Effect":"Deny","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::lake/ab"}"#;
    for owner in ["anna", "root"] {
        let world = world_with_key(owner, own).await;
        world.bucket_policy("lake", of_bucket).await;
        let gateway = &world.gateway;
        let key = world.principal("limited").await;
        let made = gateway.assume_role(&key, None, None).await.unwrap();
        let session = gateway.credential(&made.access_key, Some(made.session_token.expose()));
        let session = session.await.unwrap().principal;
        let requester = Requester::named(&view(&world).await, "limited").unwrap().unwrap();
        let context = Context { over_s3: true, ..world.context() };
        for (name, is_allowed) in [("a", true), ("ab", false), ("b", false)] {
            let action = Action::GetObject;
            let object = object(name);
            for who in [&key, &session] {
                assert!(!who.is_root() && who.name() == owner);
                assert_eq!(gateway.allows(who, action, &object, &context).await, Ok(is_allowed));
            }
            let explained = gateway.explain(&requester, action, &object, &context).await;
            assert_eq!(explained.unwrap().denial.is_none(), is_allowed);
        }
    }
}

#[tokio::test]
async fn an_unreadable_policy_denies_everything() {
    let world = world_with_key("root", "damaged").await;
    let key = world.principal("limited").await;
    let object = object("a");
    let context = world.context();
    assert!(!world.may(&key, Action::GetObject, &object).await);
    assert_eq!(world.gateway.denies(&key, Action::GetObject, &object, &context).await, Ok(true));
}

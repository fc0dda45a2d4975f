//! Every way to ask sees the same rules.

use crate::world::World;
use lakeport_gateway::{Context, Ingress, Principal, Resource};
use lakeport_iam::Action;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    None,
    Allow,
    Deny,
}

fn statement(rule: Rule, principal: &str) -> String {
    let (effect, action) = match rule {
        Rule::None => ("Allow", "s3:GetObjectTagging"),
        Rule::Allow => ("Allow", "s3:*Object"),
        Rule::Deny => ("Deny", "s3:*Object"),
    };
    let resource = "arn:aws:s3:::lake/orders/*";
    format!(r#"{{"Effect":"{effect}",{principal}"Action":"{action}","Resource":"{resource}"}}"#)
}

#[tokio::test]
async fn a_bucket_policy_counts_like_a_policy_of_the_user() {
    let rules = [Rule::None, Rule::Allow, Rule::Deny];
    for (of_user, of_bucket) in rules.into_iter().flat_map(|a| rules.map(|b| (a, b))) {
        let world = World::new().await;
        world.bucket("lake", true).await;
        world.table("lake", "orders").await;
        world.user("anna", &statement(of_user, "")).await;
        let about_anna = statement(of_bucket, r#""Principal":{"AWS":"anna"},"#);
        world.bucket_policy("lake", &about_anna).await;

        let case = [of_user, of_bucket];
        let is_denied = case.contains(&Rule::Deny);
        let is_allowed = case.contains(&Rule::Allow) && !is_denied;
        let gateway = &world.gateway;
        let anna = world.principal("anna").await;
        let context = world.context();
        let file =
            Resource::Object { bucket: "lake".to_owned(), key: "orders/data/1.parquet".to_owned() };
        for resource in [&file, &Resource::folder("lake", "orders")] {
            let read = Action::GetObject;
            assert_eq!(world.may(&anna, read, resource).await, is_allowed, "{case:?}");
            let listed = gateway.allows(&anna, read, resource, &context).await;
            assert_eq!(listed, Ok(is_allowed), "{case:?}");
            let implied = gateway.refuse_if_denied(&anna, read, resource, &context);
            assert_eq!(implied.await.is_err(), is_denied, "{case:?}");
        }
        // Overwriting a file of a table needs the permission to delete it.
        let keeps = gateway.must_keep(&anna, &file, &context).await;
        assert_eq!(keeps, Ok(!is_allowed), "{case:?}");
        let overwrites = gateway.authorize_overwriting(&anna, &file, &context).await;
        assert_eq!(overwrites.is_ok(), is_allowed, "{case:?}");
    }
}

#[tokio::test]
async fn no_policy_opens_the_public_listener_and_the_implicit_root_is_local() {
    let world = World::new().await;
    world.bucket("lake", false).await;
    world.user("anna", &statement(Rule::Allow, "")).await;
    world.bucket_policy("lake", &statement(Rule::Allow, r#""Principal":"*","#)).await;
    let file = Resource::Object { bucket: "lake".to_owned(), key: "orders/1".to_owned() };
    for principal in [Principal::Root, world.principal("anna").await, Principal::Anonymous] {
        for (ingress, expected) in [
            (Ingress::Direct, true),
            (Ingress::Forwarded, !principal.is_root()),
            (Ingress::Public, false),
        ] {
            let context = Context { ingress, over_s3: true, ..world.context() };
            let allowed =
                world.gateway.allows(&principal, Action::GetObject, &file, &context).await;
            assert_eq!(allowed, Ok(expected), "{} by {ingress:?}", principal.name());
        }
    }
}

#[tokio::test]
async fn a_deny_of_an_object_covers_its_null_version() {
    let world = World::new().await;
    world.bucket("lake", false).await;
    let statements = r#"{"Effect":"Allow","Action":"s3:*","Resource":"*"},
        {"Effect":"Deny","Action":["s3:GetObject","s3:DeleteObject"],"Resource":"arn:aws:s3:::lake/hr/*"}"#;
    world.user("anna", statements).await;
    let anna = world.principal("anna").await;
    for action in [Action::GetObjectVersion, Action::DeleteObjectVersion] {
        for (key, version, expected) in [
            ("hr/pay", "null", false),
            ("hr/pay", "00000000000000010000000000000000", true),
            ("other", "null", true),
        ] {
            let mut context = world.context();
            context.version_id = Some(version.to_owned());
            let object = Resource::Object { bucket: "lake".to_owned(), key: key.to_owned() };
            let allowed = world.gateway.allows(&anna, action, &object, &context);
            assert_eq!(allowed.await, Ok(expected), "{action} {key} {version}");
        }
    }
}

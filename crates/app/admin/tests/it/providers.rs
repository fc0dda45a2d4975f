//! Identity providers: who may add them, and what they are asked.

use crate::world::{World, secret_of};
use axum::routing::get;
use axum::{Json, Router};
use lakeport_metadata::{Freshness, MetadataClient};
use serde_json::{Value, json};
use tokio::net::TcpListener;

const ROUTE: &str = "/identity-providers/sso";

/// Serves a provider on a port of its own, and gives its issuer.
pub(crate) async fn provider() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let issuer = format!("http://{}", listener.local_addr().unwrap());
    let configuration = json!({"issuer": issuer, "jwks_uri": format!("{issuer}/keys")});
    let x = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
    let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": x}]});
    let routes = Router::new()
        .route("/.well-known/openid-configuration", get(move || async move { Json(configuration) }))
        .route("/keys", get(move || async move { Json(keys) }));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    issuer
}

#[tokio::test(flavor = "multi_thread")]
async fn they_are_asked_who_they_are() {
    let world = World::new().await;
    let issuer = provider().await;
    let spec = json!({"configUrl": issuer, "clientIds": ["lakeport"], "allowedPolicies": ["*"]});
    let made = world.done("root", "PUT", ROUTE, &spec).await;
    assert_eq!(made["issuer"], issuer);
    assert_eq!(made["configUrl"], format!("{issuer}/.well-known/openid-configuration"));
    assert_eq!(made["policyClaim"], "policy");
    assert_eq!(made["roleArn"], "arn:lakeport:iam:::role/sso");

    // To be disabled it need not answer.
    let nowhere = "http://127.0.0.1:1/.well-known/openid-configuration";
    for (url, status) in [
        (made["configUrl"].as_str().unwrap(), 200),
        (nowhere, 400),
        ("http://id.example.net", 400),
        ("https://169.254.169.254", 400),
    ] {
        let spec = json!({"configUrl": url, "clientIds": ["lakeport"], "allowedPolicies": ["*"],
            "enabled": false});
        let (found, answer) = world.ask("root", "PUT", ROUTE, &spec).await;
        assert_eq!(found, status, "{answer}");
    }
    let now = world.done("root", "GET", ROUTE, &Value::Null).await;
    assert_eq!(now["enabled"], false);
    world.done("root", "DELETE", ROUTE, &Value::Null).await;
    let (status, error) = world.ask("root", "DELETE", ROUTE, &Value::Null).await;
    assert_eq!((status, &error["error"]["code"]), (404, &json!("NoSuchIdentityProvider")));
}

/// Nothing is open because somebody forgot to say what is meant, and the error says what to write.
#[tokio::test(flavor = "multi_thread")]
async fn they_say_what_they_may_give_and_to_whom() {
    let world = World::new().await;
    let issuer = provider().await;
    let with = |more: &Value| {
        let mut spec = json!({"configUrl": issuer, "clientIds": ["lakeport"]});
        let more = more.as_object().unwrap().clone();
        spec.as_object_mut().unwrap().extend(more);
        spec
    };
    for (more, missing) in [
        (json!({}), "allowed_policies="),
        (json!({"subjects": ["*"]}), "allowed_policies="),
        (json!({"rolePolicies": ["readonly"]}), "subjects="),
    ] {
        let (status, answer) = world.ask("root", "PUT", ROUTE, &with(&more)).await;
        assert_eq!(status, 400, "{answer}");
        let remedy = answer["error"]["remedy"].as_str().unwrap();
        assert!(remedy.contains(missing), "{answer}");
    }
    let role = json!({"rolePolicies": ["readonly"], "subjects": ["repo:acme/*"]});
    let claim = json!({"allowedPolicies": ["readonly", "lake-*"], "subjects": []});
    for more in [role, claim] {
        let made = world.done("root", "PUT", ROUTE, &with(&more)).await;
        for (field, value) in more.as_object().unwrap() {
            assert_eq!(&made[field], value, "{made}");
        }
    }
}

/// A claim that anybody could write to is taken out of use, and credentials that it gave were still good.
#[tokio::test(flavor = "multi_thread")]
async fn what_another_claim_gave_is_over() {
    let world = World::new().await;
    let issuer = provider().await;
    let mut ids = Vec::new();
    for (claim, description) in [("groups", "a"), ("groups", "b"), ("policy", "b")] {
        let spec = json!({"configUrl": issuer, "clientIds": ["lakeport"], "policyClaim": claim,
            "allowedPolicies": ["*"], "description": description});
        world.done("root", "PUT", ROUTE, &spec).await;
        let view = world.metadata.control(Freshness::Linearizable).await;
        let provider = view.unwrap().identity_provider("sso").unwrap().unwrap();
        ids.push(provider.id);
    }
    assert_eq!(ids[0], ids[1]);
    assert_ne!(ids[1], ids[2]);
}

/// Whoever may change settings could have signed a token with every policy there is.
#[tokio::test(flavor = "multi_thread")]
async fn it_takes_the_right_to_attach_policies() {
    let world = World::new().await;
    let statement = json!({"Effect": "Allow", "Action": "admin:Config*", "Resource": "*"});
    let policy = json!({"Version": "2012-10-17", "Statement": [statement]});
    let key = json!({"accessKey": "setter", "secretKey": secret_of("setter")});
    for (method, path, body) in [
        ("PUT", "/policies/setter", &policy),
        ("PUT", "/users/setter", &json!({"policies": ["setter"]})),
        ("POST", "/users/setter/keys", &key),
    ] {
        world.done("root", method, path, body).await;
    }
    let spec = json!({"configUrl": provider().await, "clientIds": ["lakeport"],
        "allowedPolicies": ["*"]});
    assert_eq!(world.ask("setter", "PUT", ROUTE, &spec).await.0, 403);
    let nothing = Value::Null;
    let list = world.ask("setter", "GET", "/identity-providers", &nothing);
    assert_eq!(list.await.0, 200);
}

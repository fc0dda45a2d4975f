//! What takes more than the action of its route.

use crate::world::{World, secret_of};
use lakeport_proto::control::{PutPolicy, command};
use serde_json::{Value, json};

/// Whoever may make users, keys and policies was once, by that, everything they wished to be.
#[tokio::test(flavor = "multi_thread")]
async fn nobody_gives_what_they_may_not_attach() {
    let world = World::new().await;
    let statement = json!({
        "Effect": "Allow",
        "Action": ["admin:CreateUser", "admin:CreateServiceAccount", "admin:CreatePolicy"],
        "Resource": ["*"],
    });
    let policy = json!({"Version": "2012-10-17", "Statement": [statement]});
    let maker = json!({"policies": ["maker"]});
    let key = json!({"accessKey": "maker", "secretKey": secret_of("maker")});
    for (method, path, body) in [
        ("PUT", "/policies/maker", &policy),
        ("PUT", "/users/maker", &maker),
        ("POST", "/users/maker/keys", &key),
    ] {
        world.done("root", method, path, body).await;
    }

    let status = async |method, path, body: Value| world.ask("maker", method, path, &body).await.0;
    assert_eq!(status("PUT", "/users/new", json!({})).await, 200);
    let reader = json!({"policies": ["readonly"]});
    assert_eq!(status("PUT", "/users/reader", reader.clone()).await, 403);
    assert_eq!(status("PUT", "/users/new", reader).await, 403);

    // Their own policies: neither more, nor fewer, since one may forbid something.
    let more = json!({"policies": ["maker", "consoleAdmin"]});
    assert_eq!(status("PUT", "/users/maker", more).await, 403);
    assert_eq!(status("PUT", "/users/maker", json!({})).await, 403);
    let described = json!({"policies": ["maker"], "description": "makes"});
    assert_eq!(status("PUT", "/users/maker", described).await, 200);
    assert_eq!(status("PUT", "/policies/maker", policy.clone()).await, 403);
    assert_eq!(status("PUT", "/policies/other", policy).await, 204);

    // To be somebody else is to have their policies.
    assert_eq!(status("POST", "/users/new/keys", json!({})).await, 403);
    assert_eq!(status("POST", "/users/maker/keys", json!({})).await, 201);

    // Whether a user's keys work takes actions of its own.
    let off = json!({"enabled": false});
    assert_eq!(status("PUT", "/users/new", off.clone()).await, 403);
    world.done("root", "PUT", "/users/new", &off).await;
    assert_eq!(status("PUT", "/users/new", json!({})).await, 403);
    assert_eq!(status("PUT", "/users/new", off).await, 200);
}

/// A deny of `s3tables:GetTabel` was stored, and denied nothing.
#[tokio::test(flavor = "multi_thread")]
async fn a_policy_names_actions_that_there_are() {
    let world = World::new().await;
    let statement = json!({"Effect": "Deny", "Action": ["s3tables:GetTabel"], "Resource": ["*"]});
    let policy = json!({"Version": "2012-10-17", "Statement": [statement]});
    let (status, answer) = world.ask("root", "PUT", "/policies/typo", &policy).await;
    assert_eq!(status, 400, "{answer}");
    let message = answer["error"]["message"].as_str().unwrap();
    assert!(message.contains("\"s3tables:GetTable\""), "{message}");

    // One from before that is put again by a script, which may write it in another way.
    let stored =
        PutPolicy { name: "typo".to_owned(), document: format!("{policy:#}"), based_on: None };
    world.command(command::Kind::PutPolicy(stored)).await;
    world.done("root", "PUT", "/policies/typo", &policy).await;
    let mut other = policy;
    other["Statement"][0]["Resource"] = json!(["arn:aws:s3tables:::bucket/lake"]);
    let (status, answer) = world.ask("root", "PUT", "/policies/typo", &other).await;
    assert_eq!(status, 400, "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn who_is_refused_learns_which_right_they_lack() {
    let world = World::new().await;
    let key = json!({"accessKey": "anna", "secretKey": secret_of("anna")});
    world.done("root", "PUT", "/users/anna", &json!({})).await;
    world.done("root", "POST", "/users/anna/keys", &key).await;
    let (status, answer) = world.ask("anna", "GET", "/users", &Value::Null).await;
    assert_eq!(status, 403, "{answer}");
    let expected = "you are not allowed to perform admin:ListUsers on this store";
    assert_eq!(answer["error"]["message"], expected);
}

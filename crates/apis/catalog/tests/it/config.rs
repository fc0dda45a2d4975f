//! What clients are told, and what is there.

use crate::support::World;
use axum::body::Body;
use bytes::Bytes;
use futures::stream;
use http::Request;
use serde_json::json;
use std::convert::Infallible;

#[tokio::test]
async fn a_client_is_told_how_to_go_on() {
    let world = World::new().await;
    let config = world.get("/config?warehouse=lake").await.ok();
    assert_eq!(config["overrides"], json!({"prefix": "lake"}));
    assert_eq!(config["idempotency-key-lifetime"], "PT30M");
    assert_eq!(world.get("/config?warehouse=s3://lake/").await.ok(), config);
    let unknown = world.get("/config?warehouse=pond").await;
    unknown.is(404, "NoSuchWarehouseException");
    world.get("/config").await.is(400, "BadRequestException");
}

#[tokio::test]
async fn an_engine_gets_the_sharing_endpoint_only_if_it_came_through_it() {
    let mut world = World::new().await;
    world.is_secure = false;
    for (host, expected) in
        [("lake.example", "https://lake.example"), ("10.1.2.3:9000", "http://10.1.2.3:9000")]
    {
        let path = "/config?warehouse=lake";
        let headers = [("host", host)];
        let config = world.ask("GET", path, &headers, Body::empty()).await.ok();
        assert_eq!(config["defaults"]["s3.endpoint"], expected, "{host}");
    }
}

/// Clients elsewhere were once sent to `localhost`.
#[tokio::test]
async fn files_are_where_the_client_has_come_to() {
    let mut node = World::new().await.other_node();
    for (is_secure, host, expected) in [
        (true, "lake.example.net", "https://lake.example.net"),
        (false, "10.1.2.3:9000", "http://10.1.2.3:9000"),
        (false, "x/y", "http://localhost:9000"),
    ] {
        node.is_secure = is_secure;
        let path = "/config?warehouse=lake";
        let headers = [("host", host)];
        let config = node.ask("GET", path, &headers, Body::empty()).await.ok();
        assert_eq!(config["defaults"]["s3.endpoint"], expected, "{host}");
    }
}

/// Clients take the list for the truth: DuckDB refuses transactions, Java guesses, when it is wrong.
#[tokio::test]
async fn declared_is_served_and_served_is_declared() {
    let world = World::new().await;
    let config = world.get("/config?warehouse=lake").await.ok();
    let endpoints = config["endpoints"].as_array().unwrap();
    assert_eq!(endpoints.len(), 27);
    for endpoint in endpoints {
        let (method, template) = endpoint.as_str().unwrap().split_once(' ').unwrap();
        let path = template.strip_prefix("/v1").unwrap();
        let path = path.replace("{prefix}", "lake").replace("{namespace}", "n");
        let path = path.replace("{table}", "t").replace("{view}", "v");
        assert!(!path.contains('{'), "{path}");
        let answer = world.ask(method, &path, &[], Body::empty()).await;
        let status = answer.status.as_u16();
        assert!(!matches!(status, 405 | 500..), "{endpoint}: {status}");
        if status == 404 && method != "HEAD" {
            let error = answer.json()["error"]["type"].clone();
            assert_ne!(error, "NoSuchEndpointException", "{endpoint}");
        }
    }
    let table = "/lake/namespaces/n/tables/t";
    for (method, path) in [
        ("POST", format!("{table}/plan")),
        ("GET", format!("{table}/plan/1")),
        ("POST", format!("{table}/tasks")),
        ("GET", "/lake/namespaces/n/functions".to_owned()),
    ] {
        let answer = world.ask(method, &path, &[], Body::empty()).await;
        answer.is(501, "UnsupportedOperationException");
        let declared = format!("{method} /v1{path}");
        let declared = declared.replace("/lake/namespaces/n/", "/{prefix}/namespaces/{namespace}/");
        assert!(!endpoints.iter().any(|e| *e == declared.replace("/t/", "/{table}/").as_str()));
    }
}

#[tokio::test]
async fn what_is_not_there_says_so_in_the_protocols_form() {
    let world = World::new().await;
    for path in
        ["", "/", "/namespaces", "/lake", "/lake/nothing/x", "/lake/namespaces/n/tables/t/x"]
    {
        world.get(path).await.is(404, "NoSuchEndpointException");
    }
    let put = world.ask("PUT", "/lake/namespaces", &[], "{}").await;
    put.is(405, "MethodNotAllowedException");
    let odd = world.get("/lake/namespaces/%FF").await;
    odd.is(400, "BadRequestException");
}

#[tokio::test]
async fn nobody_gets_in_without_a_proof() {
    let world = World::new().await;
    for token in [None, Some("Bearer x"), Some("Basic cm9vdDpyb290")] {
        for path in ["/config?warehouse=lake", "/lake/namespaces", "/warehouses"] {
            let mut request = Request::get(format!("/_iceberg/v1{path}"));
            if let Some(token) = token {
                request = request.header("authorization", token);
            }
            let answer = world.call(request.body(Body::empty()).unwrap()).await;
            answer.is(401, "NotAuthorizedException");
            assert!(answer.header("www-authenticate").starts_with("Bearer"));
        }
    }
    let form = "grant_type=client_credentials&client_id=root&client_secret=wrong";
    let request = Request::post("/_iceberg/v1/oauth/tokens").body(Body::from(form));
    let answer = world.call(request.unwrap()).await;
    assert_eq!((answer.status.as_u16(), &answer.json()["error"]), (401, &json!("invalid_client")));
}

#[tokio::test]
async fn bodies_that_are_too_long() {
    let world = World::new().await;
    let mebibyte = Bytes::from(vec![b' '; 1 << 20]);
    let unannounced = stream::iter(vec![Ok::<_, Infallible>(mebibyte); 33]);
    for body in [Body::from(vec![b' '; (32 << 20) + 1]), Body::from_stream(unannounced)] {
        let refused = world.ask("POST", "/lake/namespaces", &[], body).await;
        refused.is(413, "PayloadTooLargeException");
        let message = refused.json()["error"]["message"].to_string();
        assert!(message.contains("33554432 bytes"), "{message}");
    }
}

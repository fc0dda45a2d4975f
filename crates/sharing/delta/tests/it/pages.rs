//! Paged and asynchronous queries, and errors at the end of a response.

use crate::support::{
    Answer, OTHER_TOKEN, World, add, error_code, metadata, orders, protocol, request,
};
use axum::body::Body;
use serde_json::{Value, json};

const CAPABILITIES: &str = "delta-sharing-capabilities";
const TABLE: &str = "/shares/sales/schemas/s/tables/orders";

fn end_of(answer: &Answer) -> Value {
    answer.lines().last().unwrap()["endStreamAction"].clone()
}

async fn poll(world: &World, id: &str, body: &Value, headers: &[(&str, &str)]) -> Answer {
    let path = format!("{TABLE}/queries/{id}");
    let body = Body::from(body.to_string());
    world.call(request("POST", &path, headers, body)).await
}

/// The number of files on each page.
async fn page_sizes(world: &World, mut body: Value) -> Vec<usize> {
    let mut sizes = Vec::new();
    loop {
        let answer = world.query(&body, &[]).await;
        sizes.push(answer.files().len());
        body["pageToken"] = end_of(&answer)["nextPageToken"].clone();
        if body["pageToken"].is_null() {
            return sizes;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hints_and_limits_hold_across_pages() {
    let world = World::new().await;
    let mut actions = vec![protocol(), metadata(json!({}))];
    actions.extend((0..600).map(|n| add(&format!("{n}.parquet"), "a", n, n)));
    world.commit(0, &actions);
    for (body, expected) in [
        (json!({"maxFiles": 300}), vec![300, 300]),
        (json!({"maxFiles": 601}), vec![600]),
        (json!({"maxFiles": 2, "predicateHints": ["n < 4"]}), vec![2, 2]),
        (json!({"maxFiles": 2, "predicateHints": ["n < 0"]}), vec![0]),
        (json!({"maxFiles": 2, "limitHint": 45}), vec![2, 2, 1]),
        (json!({"maxFiles": 2, "limitHint": 40}), vec![2, 2]),
    ] {
        assert_eq!(page_sizes(&world, body.clone()).await, expected, "{body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_are_bound_to_their_recipient() {
    let world = orders().await;
    // Another recipient of the same share.
    world.remove_token_of(51).await;
    world.create_token(52, 62, 10, OTHER_TOKEN).await;
    let bearer = format!("Bearer {OTHER_TOKEN}");
    let other = [("authorization", bearer.as_str())];
    assert_eq!(world.query(&json!({}), &other).await.status, 200);
    let first = json!({"maxFiles": 1, "includeRefreshToken": true});
    let end = end_of(&world.query(&first, &[]).await);
    for body in
        [json!({"pageToken": end["nextPageToken"]}), json!({"refreshToken": end["refreshToken"]})]
    {
        assert_eq!(world.query(&body, &[]).await.status, 200);
        let refused = world.query(&body, &other).await;
        assert_eq!(error_code(&refused), (400, "INVALID_PARAMETER_VALUE".into()));
    }
    let submitted = world.query(&json!({}), &[(CAPABILITIES, "asyncquery=true")]).await;
    let status = submitted.lines()[0]["queryStatus"].clone();
    let id = status["queryId"].as_str().unwrap();
    assert_eq!(poll(&world, id, &json!({}), &[]).await.status, 200);
    assert_eq!(poll(&world, id, &json!({}), &other).await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn hints_that_fit_in_no_query_id_are_answered_at_once() {
    let world = orders().await;
    let body = json!({"predicateHints": vec!["n < 10"; 500]});
    let answer = world.query(&body, &[(CAPABILITIES, "asyncquery=true")]).await;
    assert_eq!(answer.header(CAPABILITIES), "responseformat=parquet");
    assert_eq!(answer.files().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_error_is_the_last_line_for_clients_that_check_it() {
    let world = World::new().await;
    // A scan reads the oldest commit last.
    world.commit(0, &[json!("this is no action")]);
    let mut actions = vec![protocol(), metadata(json!({}))];
    actions.extend((0..20_000).map(|n| add(&format!("{n}.parquet"), "a", n, n)));
    world.commit(1, &actions);
    let body = json!({"predicateHints": ["n < 10"]});
    let answer = world.query(&body, &[(CAPABILITIES, "includeendstreamaction=true")]).await;
    assert_eq!((answer.status.as_u16(), answer.files().len()), (200, 10));
    let end = end_of(&answer);
    assert!(end["errorMessage"].as_str().unwrap().contains("log is invalid"));
    assert_eq!(end["httpStatusErrorCode"], 400);
}

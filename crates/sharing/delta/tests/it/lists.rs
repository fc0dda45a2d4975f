//! Shares, schemas and tables, as recipients list them.

use crate::support::{OTHER_TOKEN, World, error_code, metadata, protocol, request, uuid};
use axum::body::Body;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn what_was_granted_is_listed_and_nothing_else() {
    let world = World::new().await;
    let shares = world.get("/shares").await;
    assert_eq!(shares.header("content-type"), "application/json; charset=utf-8");
    let expected = serde_json::json!({"items": [
        {"name": "Sales", "id": uuid(10).to_string(), "comment": "numbers"}]});
    assert_eq!(shares.json(), expected);
    let share = world.get("/shares/SALES").await;
    assert_eq!(share.json()["share"]["name"], "Sales");
    let schemas = world.get("/shares/sales/schemas").await.json();
    assert_eq!(schemas["items"][1], serde_json::json!({"name": "s", "share": "Sales"}));
    let tables = world.get("/shares/sales/schemas/S/tables").await.json();
    let expected = serde_json::json!({"name": "orders", "schema": "s", "share": "Sales",
        "shareId": uuid(10).to_string(), "id": uuid(20).to_string(), "accessModes": ["url"]});
    assert_eq!(tables["items"][1], expected);
    let all = world.get("/shares/sales/all-tables").await.json();
    assert_eq!(all["items"].as_array().unwrap().len(), 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn pages() {
    let world = World::new().await;
    for list in ["/shares/sales/all-tables", "/shares/sales/schemas/big/tables"] {
        let whole = world.get(list).await.json()["items"].as_array().unwrap().clone();
        let mut found = Vec::new();
        let mut path = format!("{list}?maxResults=2");
        loop {
            let page = world.get(&path).await.json();
            let items = page["items"].as_array().unwrap();
            assert!(items.len() <= 2);
            found.extend(items.clone());
            let Some(token) = page.get("nextPageToken") else {
                break;
            };
            path = format!("{list}?maxResults=2&pageToken={}", token.as_str().unwrap());
        }
        assert_eq!(found, whole);
    }
    let page = world.get("/shares/sales/all-tables?maxResults=2").await.json();
    let token = page["nextPageToken"].as_str().unwrap();
    let elsewhere = world.get(&format!("/shares/sales/schemas?pageToken={token}")).await;
    assert_eq!(error_code(&elsewhere), (400, "INVALID_PARAMETER_VALUE".into()));
    assert!(world.get("/shares?maxResults=0").await.json()["items"].as_array().unwrap().is_empty());
    assert_eq!(world.get("/shares?maxResults=-1").await.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn absent_and_foreign_look_the_same() {
    let world = World::new().await;
    for rest in
        ["", "/schemas", "/all-tables", "/schemas/s/tables", "/schemas/s/tables/orders/version"]
    {
        let mut answers = Vec::new();
        for share in ["other", "nosuch"] {
            let answer = world.get(&format!("/shares/{share}{rest}")).await;
            assert_eq!(error_code(&answer), (404, "RESOURCE_DOES_NOT_EXIST".into()));
            answers.push(answer.text().replace(share, "X"));
        }
        assert_eq!(answers[0], answers[1]);
    }
    let own = [("authorization", &*format!("Bearer {OTHER_TOKEN}"))];
    assert_eq!(world.get_with("/shares/other", &own).await.status, 200);
    assert_eq!(world.get("/shares/sales/schemas/nosuch/tables").await.status, 404);
    assert_eq!(world.get("/shares/sales/schemas/s/tables/nosuch/version").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens() {
    let world = World::new().await;
    for bad in
        ["Bearer ", "Bearer nonsense", "Basic x", "", &format!("Bearer dapi{}", "0".repeat(64))]
    {
        let answer = world.get_with("/shares", &[("authorization", bad)]).await;
        assert_eq!(answer.status, 401, "{bad}");
        assert!(answer.json()["errorCode"].is_string());
        assert!(answer.header("www-authenticate").starts_with("Bearer"));
    }
    assert_eq!(world.get("/shares").await.status, 200);
    world.remove_token().await;
    assert_eq!(world.get("/shares").await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_base_is_the_same_api_and_gaps_are_named() {
    let world = World::new().await;
    for base in lakeport_sharing_delta::BASES {
        let mut request = request("GET", "/shares/sales", &[], Body::empty());
        *request.uri_mut() = format!("{base}/shares/sales").parse().unwrap();
        assert_eq!(world.call(request).await.status, 200, "{base}");
    }
    let table = "/shares/sales/schemas/s/tables/orders";
    assert_eq!(world.get(table).await.json()["name"], "orders");
    assert_eq!(error_code(&world.get("/shares/sales/all-models").await).0, 501);
    assert_eq!(error_code(&world.get("/nothing/here").await).0, 404);
    assert_eq!(world.get("/shares/%ff").await.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn names_are_without_case_in_every_script() {
    let world = World::new().await;
    world.commit_to("Größe", 0, &[protocol(), metadata(json!({}))]);
    let spellings =
        [("SALES", "%C3%84RGER", "GR%C3%96%C3%9FE"), ("sales", "%C3%A4rger", "gr%C3%B6%C3%9Fe")];
    for (share, schema, table) in spellings {
        let path = format!("/shares/{share}/schemas/{schema}/tables");
        let items = world.get(&path).await.json()["items"].clone();
        // The spelling is that of whoever made them.
        let expected = json!({"name": "Größe", "schema": "Ärger", "share": "Sales",
            "shareId": uuid(10).to_string(), "id": uuid(22).to_string(), "accessModes": ["url"]});
        assert_eq!(items[0], expected);
        let version = world.get(&format!("{path}/{table}/version")).await;
        assert_eq!(version.header("delta-table-version"), "0", "{path}/{table}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_are_clamped_and_their_tokens_are_bound_to_a_list_and_a_share() {
    let world = World::new().await;
    let tables = "/shares/sales/schemas/big/tables";
    let whole = world.get(&format!("{tables}?maxResults=100000")).await;
    assert_eq!(whole.json()["items"].as_array().unwrap().len(), 5);
    assert!(whole.json().get("nextPageToken").is_none());
    let page = world.get(&format!("{tables}?maxResults=1")).await.json();
    let token = page["nextPageToken"].as_str().unwrap();
    let own = [("authorization", &*format!("Bearer {OTHER_TOKEN}"))];
    for (path, headers) in [
        ("/shares/sales/schemas/s/tables", &[][..]),
        ("/shares/sales/all-tables", &[]),
        ("/shares", &[]),
        ("/shares/other/schemas/big/tables", &own),
    ] {
        let refused = world.get_with(&format!("{path}?pageToken={token}"), headers).await;
        assert_eq!(error_code(&refused), (400, "INVALID_PARAMETER_VALUE".into()), "{path}");
    }
    // A token that was taken apart and put together again is no way around the check.
    for bad in ["%00", "bnVsbA", "WyJ4IixbXV0", &"A".repeat(5_000)] {
        let refused = world.get(&format!("{tables}?pageToken={bad}")).await;
        assert_eq!(refused.status, 400, "{bad}");
    }
    let none = world.get(&format!("{tables}?maxResults=0")).await.json();
    assert_eq!(none["items"], json!([]));
    let token = none["nextPageToken"].as_str().unwrap();
    let all = world.get(&format!("{tables}?pageToken={token}")).await;
    assert_eq!(all.json()["items"].as_array().unwrap().len(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_error_has_the_same_form() {
    let world = World::new().await;
    let table = "/shares/sales/schemas/s/tables/orders";
    for (method, path) in [
        ("POST", "/shares"),
        ("DELETE", "/shares/sales"),
        ("PUT", "/nothing/here"),
        ("GET", &format!("{table}/query")),
        ("PATCH", &format!("{table}/version")),
    ] {
        let answer = world.call(request(method, path, &[], Body::empty())).await;
        let expected = (405, "MALFORMED_REQUEST".into());
        assert_eq!(error_code(&answer), expected, "{method} {path}");
    }
    assert_eq!(error_code(&world.get("").await).0, 404);
    let long = format!("/shares/{}", "x".repeat(5_000));
    assert_eq!(error_code(&world.get(&long).await).0, 404);
    for hostile in ["/shares/..", "/shares/%2e%2e", "/shares/a%2Fb", "/shares/%00"] {
        let status = world.get(hostile).await.status;
        assert!(status == 404 || status == 400, "{hostile}: {status}");
    }
}

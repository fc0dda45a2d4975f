//! Shares, asked as the engines of their recipients ask.

use crate::support::{Answer, World, append, text};
use axum::body::Body;
use bytes::Bytes;
use http::Request;
use lakeport_gateway::token_hash;
use lakeport_proto::control::{
    AlterTable, CreateShare, CreateToken, DeltaSource, NewTable, RemoveToken, UniformSource,
    UpdateShare, command, new_table,
};
use serde_json::{Value, json};
use uuid::Uuid;

/// Of a recipient of `Sales`.
pub(crate) const TOKEN: &str =
    "dapi0000000000000000000000000000000000000000000000000000000000000001";
/// Of a recipient of another share.
const OTHERS: &str = "dapi0000000000000000000000000000000000000000000000000000000000000002";
const ORDERS: &str = "/shares/Sales/namespaces/eu/tables/orders";

pub(crate) fn id(number: u128) -> Bytes {
    Bytes::copy_from_slice(Uuid::from_u128(number).as_bytes())
}

fn iceberg(number: u128, name: &str) -> NewTable {
    let source = UniformSource {
        warehouse: "lake".into(),
        namespace: vec!["n".into()],
        table: "t".into(),
        ..UniformSource::default()
    };
    NewTable {
        table_id: id(number),
        schema: "eu".into(),
        name: name.into(),
        source: Some(new_table::Source::Uniform(source)),
        history: true,
        ..NewTable::default()
    }
}

/// A Delta table of this name in the warehouse.
pub(crate) fn delta(number: u128, name: &str) -> NewTable {
    let source = DeltaSource { bucket: "lake".into(), location: name.into(), entry: None };
    NewTable { source: Some(new_table::Source::Delta(source)), ..iceberg(number, name) }
}

/// Shares tables, and lets who has this token read them.
pub(crate) async fn share(
    world: &World,
    number: u128,
    name: &str,
    token: &str,
    tables: Vec<NewTable>,
) {
    world
        .propose(command::Kind::CreateShare(CreateShare {
            share_id: id(number),
            name: name.into(),
            tables,
            ..CreateShare::default()
        }))
        .await;
    world
        .propose(command::Kind::CreateToken(CreateToken {
            token_id: id(number + 1),
            recipient_id: id(number + 2),
            share_id: id(number),
            secret_hash: Bytes::copy_from_slice(&token_hash(token)),
            created_by: "root".into(),
            ..CreateToken::default()
        }))
        .await;
}

/// The table `n.t` of the warehouse with two snapshots and a tag, shared as `eu.orders` beside three Delta
/// tables.
async fn sales() -> World {
    let world = World::new().await;
    let table = world.table("t").await;
    for number in 1..=2 {
        let appended = world.commit("t", json!([]), append(&table, number)).await;
        appended.ok();
    }
    let notes = json!([
        {"action": "set-properties", "updates": {"owner": "ada", "read.split.target-size": "1"}},
        {"action": "set-snapshot-ref", "ref-name": "q1", "type": "tag", "snapshot-id": 1},
    ]);
    world.commit("t", json!([]), notes).await.ok();
    let tables = vec![delta(20, "a"), delta(21, "b"), iceberg(22, "orders"), delta(23, "z")];
    share(&world, 10, "Sales", TOKEN, tables).await;
    share(&world, 13, "other", OTHERS, vec![iceberg(24, "orders")]).await;
    world
}

pub(crate) async fn ask(
    world: &World,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
) -> Answer {
    let mut request = Request::builder().method(method).uri(format!("/_iceberg-sharing/v1{path}"));
    if !headers.iter().any(|(name, _)| *name == "authorization") {
        request = request.header("authorization", format!("Bearer {TOKEN}"));
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    world.call(request.body(Body::empty()).unwrap()).await
}

pub(crate) async fn get(world: &World, path: &str) -> Answer {
    ask(world, "GET", path, &[]).await
}

fn snapshots(table: &Value) -> Vec<i64> {
    let snapshots = table["metadata"]["snapshots"].as_array().unwrap();
    let ids = snapshots.iter().map(|s| s["snapshot-id"].as_i64().unwrap());
    ids.collect()
}

#[tokio::test]
async fn a_client_is_told_how_to_go_on() {
    let world = sales().await;
    let config = get(&world, "/config?warehouse=sales").await.ok();
    assert_eq!(config["overrides"], json!({"prefix": "shares/Sales"}));
    assert_eq!(config["defaults"]["s3.endpoint"], "https://lake.example");
    let endpoints = config["endpoints"].as_array().unwrap();
    assert_eq!(endpoints.len(), 8);
    for endpoint in endpoints {
        let (method, template) = endpoint.as_str().unwrap().split_once(' ').unwrap();
        let path = template.strip_prefix("/v1").unwrap();
        let path = path.replace("{prefix}", "shares/Sales");
        let path = path.replace("{namespace}", "eu").replace("{table}", "orders");
        let answer = ask(&world, method, &path, &[]).await;
        let expected = match method {
            "GET" => 200,
            "HEAD" => 204,
            // A report without a body.
            _ => 400,
        };
        assert_eq!(answer.status, expected, "{endpoint}");
    }
    get(&world, "/config").await.is(400, "BadRequestException");
}

/// PyIceberg sends a prefix as it is told, DuckDB escapes it once more.
#[tokio::test]
async fn names_that_would_be_escaped_are_not_in_paths() {
    let world = sales().await;
    let token = format!("Bearer {}", OTHERS.replace('2', "3"));
    share(&world, 30, "Größe", &token[7..], vec![iceberg(33, "t")]).await;
    let headers = [("authorization", token.as_str())];
    let path = "/config?warehouse=gr%C3%B6%C3%9Fe";
    let config = ask(&world, "GET", path, &headers).await.ok();
    let prefix = text(&config["overrides"], "prefix");
    assert_eq!(prefix, format!("shares/{}", Uuid::from_u128(30)));
    let path = format!("/{prefix}/namespaces");
    let found = ask(&world, "GET", &path, &headers).await.ok();
    assert_eq!(found["namespaces"], json!([["eu"]]));
}

#[tokio::test]
async fn lists_have_everything() {
    let world = sales().await;
    let found = get(&world, "/shares/Sales/namespaces").await.ok();
    let expected = json!({"namespaces": [["eu"]], "next-page-token": null});
    assert_eq!(found, expected);
    let inside = get(&world, "/shares/Sales/namespaces?parent=eu").await.ok();
    assert_eq!(inside["namespaces"], json!([]));
    let schema = get(&world, "/shares/Sales/namespaces/EU").await.ok();
    assert_eq!(schema, json!({"namespace": ["eu"], "properties": {}}));
    let named = |names: &[&str]| -> Value {
        let names = names.iter();
        names.map(|name| json!({"namespace": ["eu"], "name": name})).collect()
    };
    let tables = "/shares/Sales/namespaces/eu/tables";
    let all = get(&world, tables).await.ok();
    assert_eq!(all["identifiers"], named(&["a", "b", "orders", "z"]));
    let page = get(&world, &format!("{tables}?pageToken=&pageSize=3")).await;
    let page = page.ok();
    assert_eq!(page["identifiers"], named(&["a", "b", "orders"]));
    let next = format!("{tables}?pageToken={}", text(&page, "next-page-token"));
    assert_eq!(get(&world, &next).await.ok()["identifiers"], named(&["z"]));

    for (path, kind) in [
        ("/shares/Sales/namespaces/us", "NoSuchNamespaceException"),
        ("/shares/Sales/namespaces?parent=us", "NoSuchNamespaceException"),
        ("/shares/Sales/namespaces/us/tables", "NoSuchNamespaceException"),
        ("/shares/Sales/namespaces/eu/tables/t", "NoSuchTableException"),
    ] {
        get(&world, path).await.is(404, kind);
    }
}

#[tokio::test]
async fn a_table_comes_with_what_its_reader_needs() {
    let world = sales().await;
    let answer = get(&world, ORDERS).await;
    let tag = answer.header("etag").to_owned();
    let table = answer.ok();
    let location = text(&table["metadata"], "location");
    assert!(text(&table, "metadata-location").starts_with(location));
    assert_eq!(snapshots(&table), [1, 2]);
    let metadata = &table["metadata"];
    assert_eq!(metadata["properties"], json!({"read.split.target-size": "1"}));
    assert_eq!(metadata["refs"], json!({"main": {"snapshot-id": 2, "type": "branch"}}));
    assert_eq!(metadata["metadata-log"], json!([]));
    // Recipients have no keys of their own: whether or not they ask, they get some.
    let config = &table["config"];
    assert!(text(config, "s3.access-key-id").starts_with("LPTEMP"));
    let credentials = json!([{"prefix": format!("{location}/"), "config": config}]);
    assert_eq!(table["storage-credentials"], credentials);
    assert_eq!(config["client.refresh-credentials-endpoint"], format!("v1{ORDERS}/credentials"));
    let fresh = get(&world, &format!("{ORDERS}/credentials")).await.ok();
    assert_eq!(fresh["storage-credentials"][0]["prefix"], credentials[0]["prefix"]);

    let same = ask(&world, "GET", ORDERS, &[("if-none-match", &tag)]).await;
    assert_eq!((same.status.as_u16(), same.body.len()), (304, 0));
    let refs = get(&world, &format!("{ORDERS}?snapshots=refs")).await.ok();
    assert_eq!(snapshots(&refs), [2]);
    let log = refs["metadata"]["snapshot-log"].as_array().unwrap();
    assert_eq!(log.len(), 2);

    let alter = AlterTable { schema: "eu".into(), table: "orders".into(), ..AlterTable::default() };
    let update =
        UpdateShare { share_id: id(10), alter_tables: vec![alter], ..UpdateShare::default() };
    world.propose(command::Kind::UpdateShare(update)).await;
    let present = ask(&world, "GET", ORDERS, &[("if-none-match", &tag)]).await;
    assert_eq!(snapshots(&present.ok()), [2]);
}

/// Shares once followed the names of tables: whatever was made under the name of a table that had been renamed or
/// dropped was published.
#[tokio::test]
async fn a_table_is_shared_and_not_its_name() {
    let world = sales().await;
    let shared = get(&world, ORDERS).await.ok();
    let own = world.get("/lake/namespaces/n/tables/t").await.ok();
    let to = json!({"source": {"namespace": ["n"], "name": "t"},
        "destination": {"namespace": ["n"], "name": "former"}});
    world.post("/lake/tables/rename", to).await.done();
    world.table("t").await;
    let after = get(&world, ORDERS).await.ok();
    assert_eq!(after["metadata"], shared["metadata"]);

    let former = "/lake/namespaces/n/tables/former";
    world.delete(former).await.done();
    for path in [ORDERS.to_owned(), format!("{ORDERS}/credentials")] {
        let gone = get(&world, &path).await;
        gone.is(404, "NoSuchTableException");
        let message = gone.json()["error"]["message"].to_string();
        assert!(message.contains("eu.orders was removed"), "{message}");
    }
    assert_eq!(ask(&world, "HEAD", ORDERS, &[]).await.status, 404);

    // It comes back under whatever name.
    let location = text(&shared["metadata"], "location");
    let list = format!("{location}/metadata/snap-2.avro");
    world.put(&list, "manifests").await;
    let register = json!({"name": "again", "metadata-location": own["metadata-location"]});
    let path = "/lake/namespaces/n/register";
    world.post(path, register).await.ok();
    let back = get(&world, ORDERS).await.ok();
    assert_eq!(back["metadata"], shared["metadata"]);
}

/// A table that is replaced, or goes back to an earlier state, is the same one.
#[tokio::test]
async fn a_replaced_table_stays_shared() {
    let world = sales().await;
    let shared = get(&world, ORDERS).await.ok();
    let own = world.get("/lake/namespaces/n/tables/t").await.ok();
    let replace = json!([
        {"action": "remove-snapshot-ref", "ref-name": "main"},
        {"action": "set-properties", "updates": {"write.format.default": "parquet"}},
    ]);
    world.commit("t", json!([]), replace).await.ok();
    let replaced = get(&world, ORDERS).await.ok();
    assert_eq!(replaced["metadata"]["refs"]["main"], Value::Null);
    let location = text(&shared["metadata"], "location");
    let list = format!("{location}/metadata/snap-2.avro");
    world.put(&list, "manifests").await;
    let back =
        json!({"name": "t", "metadata-location": own["metadata-location"], "overwrite": true});
    let path = "/lake/namespaces/n/register";
    world.post(path, back).await.ok();
    assert_eq!(snapshots(&get(&world, ORDERS).await.ok()), [1, 2]);
}

#[tokio::test]
async fn nothing_can_be_changed() {
    let world = sales().await;
    for (method, path) in [
        ("POST", "/shares/Sales/namespaces"),
        ("DELETE", "/shares/Sales/namespaces/eu"),
        ("POST", "/shares/Sales/namespaces/eu/properties"),
        ("POST", "/shares/Sales/namespaces/eu/tables"),
        ("POST", ORDERS),
        ("DELETE", ORDERS),
        ("POST", "/shares/Sales/namespaces/eu/register"),
        ("POST", "/shares/Sales/tables/rename"),
        ("POST", "/shares/Sales/transactions/commit"),
        ("POST", "/shares/Sales/namespaces/eu/views"),
    ] {
        let answer = ask(&world, method, path, &[]).await;
        answer.is(403, "ForbiddenException");
    }
    let views = get(&world, "/shares/Sales/namespaces/eu/views").await;
    views.is(501, "UnsupportedOperationException");
    get(&world, "/lake/namespaces").await.is(404, "NoSuchEndpointException");
    assert_eq!(world.head("/lake/namespaces/n/tables/t").await, 204);
}

#[tokio::test]
async fn a_share_is_there_for_its_recipients_only() {
    let world = sales().await;
    let others = format!("Bearer {OTHERS}");
    for path in [
        "/config?warehouse=Sales",
        "/shares/Sales/namespaces",
        "/shares/Sales/namespaces/eu",
        "/shares/Sales/namespaces/eu/tables",
        ORDERS,
    ] {
        let answer = ask(&world, "GET", path, &[("authorization", &others)]).await;
        answer.is(404, "NoSuchWarehouseException");
        let missing = get(&world, &path.replace("Sales", "Nothing")).await;
        missing.is(404, "NoSuchWarehouseException");
        let message = |answer: &Answer| answer.json()["error"]["message"].to_string();
        assert_eq!(message(&answer).replace("Sales", "Nothing"), message(&missing));
        for nobody in ["Bearer x", "Basic cm9vdDpyb290"] {
            let answer = ask(&world, "GET", path, &[("authorization", nobody)]).await;
            answer.is(401, "NotAuthorizedException");
        }
    }
    // Neither API takes the other's tokens.
    let token = [("authorization", format!("Bearer {TOKEN}"))];
    let token = token.each_ref().map(|(name, value)| (*name, value.as_str()));
    let elsewhere = world.ask("GET", "/lake/namespaces", &token, Body::empty());
    elsewhere.await.is(401, "NotAuthorizedException");
    let removed = command::Kind::RemoveToken(RemoveToken { token_id: id(11) });
    world.propose(removed).await;
    get(&world, ORDERS).await.is(401, "NotAuthorizedException");
}

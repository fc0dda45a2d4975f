//! What particular clients send and expect beyond the letter of the protocol.

use crate::support::{TOKEN, World, add, error_code, metadata, orders, protocol, request};
use axum::body::Body;
use http::Request;
use serde_json::{Value, json};

const TABLE: &str = "/shares/sales/schemas/s/tables/orders";
const CAPABILITIES: &str = "delta-sharing-capabilities";

fn facts(line: &Value) -> [Option<u64>; 3] {
    ["version", "size", "numFiles"].map(|name| line["metaData"][name].as_u64())
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_has_size_and_number_of_files() {
    for format in ["responseformat=parquet", "responseformat=delta"] {
        let world = orders().await;
        let headers = [(CAPABILITIES, format)];
        for (body, query, expected) in [
            (json!({}), "", [None, Some(200), Some(2)]),
            (json!({"version": 0}), "?version=0", [0, 100, 1].map(Some)),
            (
                json!({"timestamp": "2030-01-01T00:00:00Z", "predicateHints": ["p = 'a'"]}),
                "?timestamp=2030-01-01T00:00:00Z",
                [1, 200, 2].map(Some),
            ),
        ] {
            let answer = world.query(&body, &headers).await;
            assert_eq!(facts(&answer.lines()[1]), expected, "{format} {body}");
            let path = format!("{TABLE}/metadata{query}");
            let answer = world.get_with(&path, &headers).await;
            assert_eq!(facts(&answer.lines()[1]), expected, "{format} {query}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_scanned_once_for_its_size_and_its_files() {
    let world = World::new().await;
    let mut actions = vec![protocol(), metadata(json!({}))];
    actions.extend((0..3_000).map(|n| add(&n.to_string(), "a", n, n)));
    world.commit(0, &actions);
    let path = format!("{TABLE}/metadata");
    let expected = [None, Some(300_000), Some(3_000)];
    assert_eq!(facts(&world.get(&path).await.lines()[1]), expected);
    let reads = world.store.reads();
    assert_eq!(facts(&world.get(&path).await.lines()[1]), expected);
    let answer = world.query(&json!({}), &[]).await;
    assert_eq!(facts(&answer.lines()[1]), expected);
    assert_eq!((answer.files().len(), world.store.reads()), (3_000, reads));
}

#[tokio::test(flavor = "multi_thread")]
async fn extra_slashes_are_ignored() {
    let world = orders().await;
    let send = async |method: &str, uri: String| {
        let request = Request::builder().method(method).uri(uri);
        let request = request.header("authorization", format!("Bearer {TOKEN}"));
        world.call(request.body(Body::from("{}")).unwrap()).await
    };
    let inside = "/shares//sales/schemas///s/tables//orders/";
    for base in [
        "/_delta-sharing/v1",
        "/_delta-sharing/v1/",
        "/_delta-sharing//v1",
        "/delta-sharing/",
        "/delta-sharing//v1//",
    ] {
        for table in [TABLE, inside] {
            let answer = send("POST", format!("{base}{table}/query/")).await;
            assert_eq!(answer.files().len(), 2, "{base}{table}");
            let answer = send("HEAD", format!("{base}{table}/")).await;
            assert_eq!(answer.header("delta-table-version"), "1", "{base}{table}");
            let answer = send("GET", format!("{base}{table}//metadata?version=0")).await;
            assert_eq!(answer.header("delta-table-version"), "0", "{base}{table}");
        }
        let shares = send("GET", format!("{base}/shares/")).await;
        assert_eq!(shares.json()["items"][0]["name"], "Sales");
        let other = send("GET", format!("{base}//shares/other")).await;
        assert_eq!(error_code(&other).0, 404);
    }
    let stranger = [("authorization", "Bearer x")];
    let stranger = request("GET", "//shares", &stranger, Body::empty());
    assert_eq!(world.call(stranger).await.status, 401);
}

/// A table with column mapping whose struct `s` has the field `n`, under this physical name.
async fn mapped(mode: &str, physical: &str, max_id: &str) -> World {
    let field = |id: u32, name: &str, physical: &str, kind: Value| {
        json!({"name": name, "type": kind, "nullable": true, "metadata":
            {"delta.columnMapping.id": id, "delta.columnMapping.physicalName": physical}})
    };
    let inner = json!({"type": "struct", "fields": [field(3, "n", physical, json!("long"))]});
    let fields = [field(1, "p", "p", json!("string")), field(2, "s", "s", inner)];
    let mut state = metadata(json!({
        "delta.columnMapping.mode": mode, "delta.columnMapping.maxColumnId": max_id,
    }));
    let schema = json!({"type": "struct", "fields": fields});
    state["metaData"]["schemaString"] = schema.to_string().into();
    let protocol = json!({"protocol": {"minReaderVersion": 2, "minWriterVersion": 5}});
    let world = World::new().await;
    world.commit(0, &[protocol, state, add("1", "a", 0, 9)]);
    world
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mapping_that_changes_nothing_is_served_in_the_parquet_format() {
    let world = mapped("name", "n", "3").await;
    assert_eq!(world.query(&json!({}), &[]).await.files().len(), 1);
    // The delta format needs no splices after a rename.
    let both = "responseformat=delta,parquet;readerfeatures=columnmapping";
    let answer = world.query(&json!({}), &[(CAPABILITIES, both)]).await;
    assert_eq!(answer.header(CAPABILITIES), "responseformat=delta");
    // A renamed field, a dropped column, and files whose names need not be the physical ones.
    for (mode, physical, max_id) in [("name", "old", "3"), ("name", "n", "4"), ("id", "n", "3")] {
        let world = mapped(mode, physical, max_id).await;
        // The stored file will not do, and this one has no object to splice.
        let refused = world.query(&json!({}), &[]).await;
        assert_eq!(error_code(&refused).0, 400);
        assert!(refused.text().contains("deleted"), "{}", refused.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unsupported_type_is_named() {
    let world = World::new().await;
    let mut state = metadata(json!({}));
    let schema = state["metaData"]["schemaString"].as_str().unwrap();
    state["metaData"]["schemaString"] = schema.replace("long", "geometry(OGC:CRS84)").into();
    world.commit(0, &[protocol(), state]);
    let text = world.query(&json!({}), &[]).await.text();
    assert!(text.contains("type 'geometry(OGC:CRS84)'"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unused_features_that_the_client_does_not_know_are_not_relayed() {
    let world = orders().await;
    let all = json!(["variantType", "deletionVectors"]);
    let upgraded = json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": all, "writerFeatures": all}});
    world.commit(2, &[upgraded]);
    for (listed, expected) in
        [("variantType-preview", json!(["deletionVectors"])), ("variantType", all)]
    {
        let requested =
            format!("responseformat=delta,parquet;readerfeatures=deletionVectors,{listed}");
        for body in [json!({}), json!({"startingVersion": 2})] {
            let lines = world.query(&body, &[(CAPABILITIES, &requested)]).await.lines();
            let relayed = &lines[0]["protocol"]["deltaProtocol"];
            assert_eq!(relayed["readerFeatures"], expected, "{listed} {body}");
            assert_eq!(relayed["writerFeatures"], expected, "{listed} {body}");
        }
    }
}

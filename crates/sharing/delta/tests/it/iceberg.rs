//! Iceberg tables, as recipients of Delta tables ask for them.

use crate::catalog::{EPOCH, TOKEN, change, lake};
use crate::support::{Answer, World, error_code, request};
use axum::body::Body;
use http::Request;
use lakeport_iceberg_format::DeletedRows;
use lakeport_proto::control::entry_change::Change;
use lakeport_proto::control::{RemoveEntry, RenameEntry};
use serde_json::{Value, json};

const CAPABILITIES: &str = "delta-sharing-capabilities";
/// What the Python client lists.
const PYTHON: &str =
    "responseformat=delta,parquet;readerfeatures=deletionvectors,columnmapping,timestampntz";

async fn get(world: &World, path: &str, capabilities: &str) -> Answer {
    let bearer = format!("Bearer {TOKEN}");
    let headers = [("authorization", &*bearer), (CAPABILITIES, capabilities)];
    let path = format!("/shares/lake/schemas/s/tables/{path}");
    world.call(request("GET", &path, &headers, Body::empty())).await
}

async fn query(world: &World, table: &str, body: &Value, capabilities: &str) -> Answer {
    let bearer = format!("Bearer {TOKEN}");
    let headers = [("authorization", &*bearer), (CAPABILITIES, capabilities)];
    let path = format!("/shares/lake/schemas/s/tables/{table}/query");
    let body = Body::from(body.to_string());
    world.call(request("POST", &path, &headers, body)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_table_is_for_everybody() {
    let world = lake().await;
    let answer = query(&world, "plain", &json!({}), "").await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert_eq!(answer.header(CAPABILITIES), "responseformat=parquet");
    let latest = answer.header("delta-table-version").to_owned();
    assert_eq!(get(&world, "plain/version", "").await.header("delta-table-version"), latest);
    let meta = &answer.lines()[1]["metaData"];
    assert_eq!(
        (&meta["partitionColumns"], &meta["configuration"]),
        (&json!([]), &json!({"enableChangeDataFeed": "true"}))
    );
    let files = answer.files();
    assert!(!files.is_empty());
    for file in files {
        let url = file["url"].as_str().unwrap();
        assert!(url.starts_with("https://lake.example/lake/ns/plain/data/"), "{url}");
        let stats: Value = serde_json::from_str(file["stats"].as_str().unwrap()).unwrap();
        assert_eq!(stats["tightBounds"], false);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_and_times() {
    let world = lake().await;
    let files = async |body: Value| {
        let answer = query(&world, "plain", &body, "").await;
        assert_eq!(answer.status, 200, "{}", answer.text());
        (answer.header("delta-table-version").to_owned(), answer.files().len())
    };
    // Made without data; one row group came with each of the next ones.
    assert_eq!(files(json!({"version": 0})).await, ("0".to_owned(), 0));
    assert_eq!(files(json!({"version": 1})).await, ("1".to_owned(), 1));
    let minute = |n: u64| {
        let nanos = i128::from(EPOCH + n * 60_000 + 1_000) * 1_000_000;
        let time = time::OffsetDateTime::from_unix_timestamp_nanos(nanos).unwrap();
        time.format(&time::format_description::well_known::Rfc3339).unwrap()
    };
    assert_eq!(files(json!({"timestamp": minute(1)})).await, ("1".to_owned(), 1));
    let from = format!("plain/version?startingTimestamp={}", minute(1));
    assert_eq!(get(&world, &from, "").await.header("delta-table-version"), "2");
    for (bad, word) in [
        (json!({"version": 99}), "latest"),
        (json!({"timestamp": "2001-01-01T00:00:00Z"}), "before"),
        (json!({"startingVersion": 99}), "latest"),
    ] {
        let answer = query(&world, "plain", &bad, "").await;
        assert_eq!(answer.status, 400, "{bad}");
        assert!(answer.text().contains(word), "{}", answer.text());
    }
    let changes = get(&world, "plain/changes?startingVersion=0&endingVersion=1", "").await;
    assert_eq!(changes.lines()[2]["add"]["version"], 1);
}

/// Shares once followed the names of tables: whatever was made under the name of a table that had been renamed or
/// dropped was published.
#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_shared_and_not_its_name() {
    let world = lake().await;
    let rename = async |from: &str, to: &str| {
        let rename = RenameEntry {
            to_levels: vec!["ns".into()],
            to_name: to.into(),
            ..RenameEntry::default()
        };
        change(&world, from, Change::Rename(rename)).await;
    };
    let shared = get(&world, "plain/metadata", "").await;
    assert_eq!(shared.status, 200, "{}", shared.text());
    rename("plain", "former").await;
    rename("partitioned", "plain").await;
    let after = get(&world, "plain/metadata", "").await;
    assert_eq!(after.text(), shared.text());
    change(&world, "former", Change::Remove(RemoveEntry::default())).await;
    for path in ["plain/metadata", "plain/version"] {
        let gone = get(&world, path, "").await;
        let expected = (404, "RESOURCE_DOES_NOT_EXIST".to_owned());
        assert_eq!(error_code(&gone), expected, "{path}");
        assert!(gone.text().contains("'s.plain' was removed"), "{}", gone.text());
    }
    let gone = query(&world, "plain", &json!({}), "").await;
    assert_eq!(gone.status, 404, "{}", gone.text());
}

/// Readers of plain Parquet would see deleted rows, and no values of renamed columns.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_gets_only_the_features_that_it_reads() {
    let world = lake().await;
    for (table, feature) in [
        ("renamed", "columnMapping"),
        ("positions", "deletionVectors"),
        ("equalities", "deletionVectors"),
        ("vectors", "deletionVectors"),
        ("types", "timestampNtz"),
    ] {
        for route in ["metadata", "query"] {
            let answer = match route {
                "query" => query(&world, table, &json!({}), "").await,
                _ => get(&world, &format!("{table}/metadata"), "").await,
            };
            assert_eq!(answer.status, 200, "{}", answer.text());
            assert_eq!(answer.header(CAPABILITIES), "responseformat=parquet");
            assert!(!answer.text().contains("timestamp_ntz"), "{}", answer.text());
        }
        let answer = query(&world, table, &json!({}), PYTHON).await;
        assert_eq!(answer.status, 200, "{}", answer.text());
        assert_eq!(answer.header(CAPABILITIES), "responseformat=delta");
        let protocol = &answer.lines()[0]["protocol"]["deltaProtocol"];
        let features = protocol["readerFeatures"].as_array().unwrap();
        assert!(features.contains(&json!(feature)), "{protocol}");
        let of_writers = [features.clone(), vec![json!("invariants")]].concat();
        assert_eq!(protocol["writerFeatures"], json!(of_writers));
    }
}

async fn fetch(world: &World, method: &str, url: &str, range: Option<&str>) -> Answer {
    let path = url.strip_prefix("https://lake.example").unwrap();
    let mut request = Request::builder().method(method).uri(path).header("host", "lake.example");
    if let Some(range) = range {
        request = request.header("range", range);
    }
    let (parts, ()) = request.body(()).unwrap().into_parts();
    let (parts, body) = world.files.call(&parts).await.into_parts();
    Answer {
        status: parts.status,
        headers: parts.headers,
        body: axum::body::to_bytes(body, usize::MAX).await.unwrap(),
    }
}

/// Both kinds: a part of a Puffin file, and one that is made of position deletes when it is asked for.
#[tokio::test(flavor = "multi_thread")]
async fn deletion_vectors_are_fetched_like_files() {
    let world = lake().await;
    let mut n_fetched = 0;
    for table in ["vectors", "positions"] {
        let answer = query(&world, table, &json!({}), PYTHON).await;
        for file in answer.files() {
            let vector = &file["deltaSingleAction"]["add"]["deletionVector"];
            if vector["storageType"] != "p" {
                continue;
            }
            assert!(file["deletionVectorFileId"].is_string());
            let url = vector["pathOrInlineDv"].as_str().unwrap();
            assert!(url.starts_with("https://lake.example/_lakeport/dv/"), "{url}");
            let whole = fetch(&world, "GET", url, None).await;
            assert_eq!(whole.status, 200, "{}", whole.text());
            assert_eq!((whole.body[0], &vector["offset"]), (1, &json!(1)));
            let rows = DeletedRows::from_blob(&whole.body[1..]).unwrap();
            assert_eq!(vector["cardinality"], rows.len());
            assert_eq!(vector["sizeInBytes"], whole.body.len() - 9);

            let head = fetch(&world, "HEAD", url, None).await;
            let length = whole.body.len().to_string();
            assert_eq!((head.status.as_u16(), head.header("content-length")), (200, &*length));
            let part = fetch(&world, "GET", url, Some("bytes=1-4")).await;
            assert_eq!((part.status.as_u16(), &part.body[..]), (206, &whole.body[1..5]));
            let range = format!("bytes 1-4/{length}");
            assert_eq!(part.header("content-range"), range);
            let behind = fetch(&world, "GET", url, Some(&format!("bytes={length}-"))).await;
            assert_eq!(behind.status, 416);

            // The signature is about this vector alone.
            let other = url.replacen("/_lakeport/dv/", "/_lakeport/dv/x", 1);
            assert_eq!(fetch(&world, "GET", &other, None).await.status, 403);
            n_fetched += 1;
        }
    }
    assert_eq!(n_fetched, 2, "one of each kind");
}

#[tokio::test(flavor = "multi_thread")]
async fn urls_of_vectors_end_with_their_token() {
    let world = lake().await;
    let answer = query(&world, "vectors", &json!({}), PYTHON).await;
    let file = &answer.files()[0]["deltaSingleAction"]["add"]["deletionVector"];
    let url = file["pathOrInlineDv"].as_str().unwrap().to_owned();
    assert_eq!(fetch(&world, "GET", &url, None).await.status, 200);
    world.remove_token_of(52).await;
    assert_eq!(fetch(&world, "GET", &url, None).await.status, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn hints_leave_files_out() {
    let world = lake().await;
    let n_files = async |hint: &str| {
        let body = json!({"predicateHints": [hint]});
        query(&world, "vectors", &body, PYTHON).await.files().len()
    };
    assert_eq!(n_files("id >= 0").await, 2);
    assert_eq!(n_files("id < 1000").await, 1);
    assert_eq!(n_files("id > 5000").await, 0);
}

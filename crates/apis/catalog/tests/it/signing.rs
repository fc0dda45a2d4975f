//! Remote signing. What the S3 API does with the signed requests is tested with a real server.

use crate::support::{World, new_table, text};
use serde_json::json;

const TABLE: &str = "/lake/namespaces/n/tables/t";
const SIGNING: [(&str, &str); 1] = [("x-iceberg-access-delegation", "remote-signing")];

#[tokio::test]
async fn a_client_that_accepts_only_signing_gets_no_secret() {
    let world = World::new().await;
    world.table("t").await;
    let loaded = world.ask("GET", TABLE, &SIGNING, "").await;
    let table = loaded.ok();
    assert_eq!(table["config"]["signer.endpoint"], format!("v1{TABLE}/sign"));
    assert!(table.get("storage-credentials").is_none());
    assert!(!table.to_string().contains("secret"));
    assert_ne!(loaded.header("etag"), world.get(TABLE).await.header("etag"));
}

#[tokio::test]
async fn a_staged_table_has_a_signer() {
    let world = World::new().await;
    let mut staged = new_table("t");
    staged["stage-create"] = json!(true);
    let table =
        world.ask("POST", "/lake/namespaces/n/tables", &SIGNING, staged.to_string()).await.ok();
    let request = json!({"method": "PUT", "uri": "https://lake.example/lake/k", "region": "us-east-1", "headers": {}});
    let endpoint = text(&table["config"], "s3.signer.endpoint").strip_prefix("v1").unwrap();
    let signed = world.post(endpoint, request.clone()).await;
    assert_eq!(signed.ok()["headers"]["host"], json!(["lake.example"]));
    assert_eq!(signed.header("cache-control"), "no-cache");
    world.post(&format!("{TABLE}/sign"), request).await.is(404, "NoSuchTableException");
}

#[tokio::test]
async fn refusals() {
    let mut world = World::new().await;
    world.table("t").await;
    let path = format!("{TABLE}/sign");
    let good = json!({"method": "GET", "uri": "https://lake.example/lake/k"});
    for (field, value) in [
        ("method", json!("G T")),
        ("uri", json!("s3://lake/k")),
        ("uri", json!("https://lake.example/lake/%ff")),
        ("provider", json!("gcs")),
        ("headers", json!({"x-amz-meta-a": ["b\nc"]})),
        ("headers", json!([1])),
    ] {
        let mut request = good.clone();
        request[field] = value;
        world.post(&path, request).await.is(400, "BadRequestException");
    }
    let policy = json!([{"Effect": "Allow", "Action": "s3tables:GetTable", "Resource": "*"}]);
    let bearer = format!("Bearer {}", world.user("anna", policy).await);
    let headers = [("authorization", bearer.as_str())];
    world.ask("POST", &path, &headers, good.to_string()).await.is(403, "ForbiddenException");
    world.is_secure = false;
    world.post(&path, good).await.is(403, "ForbiddenException");
}

//! Tables that get another location.

use crate::support::{Answer, World, append, new_table, text};
use serde_json::{Value, json};

async fn table_at(world: &World, name: &str, key: &str) -> Answer {
    let mut table = new_table(name);
    table["location"] = json!(format!("s3://lake/{key}"));
    world.post("/lake/namespaces/n/tables", table).await
}

fn set_location(key: &str) -> Value {
    json!({"action": "set-location", "location": format!("s3://lake/{key}")})
}

async fn move_to(world: &World, key: &str) -> Answer {
    world.commit("t", json!([]), json!([set_location(key)])).await
}

async fn locations(world: &World) -> Vec<String> {
    let all = world.get("/lake/namespaces/n/tables/t/locations").await.ok();
    let all = all["locations"].as_array().unwrap().iter();
    all.map(|l| format!("{} {}", text(l, "kind"), text(l, "location"))).collect()
}

#[tokio::test]
async fn a_table_moves_and_keeps_what_it_had() {
    let world = World::new().await;
    let before = table_at(&world, "t", "old").await.ok();
    let moved = move_to(&world, "new").await.ok();
    assert!(text(&moved, "metadata-location").starts_with("s3://lake/new/metadata/00001-"));
    assert_eq!(locations(&world).await, ["current s3://lake/new", "previous s3://lake/old"]);
    // A writer that began before the move, and one that began after it.
    world.commit("t", json!([]), append(&before, 1)).await.ok();
    world.commit("t", json!([]), append(&moved, 2)).await.ok();
    table_at(&world, "u", "old/u").await.is(400, "ValidationException");
    move_to(&world, "old").await.ok();
    assert_eq!(locations(&world).await, ["current s3://lake/old", "previous s3://lake/new"]);
}

#[tokio::test]
async fn its_metadata_path_may_stay_behind() {
    let world = World::new().await;
    table_at(&world, "t", "old").await.ok();
    let set = json!({"action": "set-properties", "updates": {"write.metadata.path": "s3://lake/old/meta"}});
    let moved = world.commit("t", json!([]), json!([set, set_location("new")])).await.ok();
    assert!(text(&moved, "metadata-location").starts_with("s3://lake/old/meta/"));
    let path = "/lake/namespaces/n/tables/t/locations?location=s3://lake/old";
    world.delete(path).await.is(400, "ValidationException");
    let unset = json!({"action": "remove-properties", "removals": ["write.metadata.path"]});
    world.commit("t", json!([]), json!([unset])).await.ok();
    world.delete(path).await.ok();
    world.delete(path).await.is(404, "NotFoundException");
}

#[tokio::test]
async fn it_overlaps_nothing_of_others() {
    let world = World::new().await;
    table_at(&world, "t", "t").await.ok();
    table_at(&world, "u", "deep/u").await.ok();
    let add = json!({"location": "s3://lake/in/new"});
    world.post("/lake/namespaces/n/tables/u/locations", add).await.ok();
    world.put("s3://lake/raw/2024.csv", "rows").await;
    world.put("s3://lake/dropped/data/0.parquet", "rows").await;
    for taken in ["deep", "deep/u", "deep/u/t", "in", "in/new", "raw", "dropped", "a/../raw"] {
        move_to(&world, taken).await.is(400, "ValidationException");
    }
    table_at(&world, "v", "in").await.is(400, "ValidationException");
    assert_eq!(locations(&world).await, ["current s3://lake/t"]);
}

/// `CREATE OR REPLACE TABLE … LOCATION … AS SELECT` writes the files before it commits.
#[tokio::test]
async fn a_replacement_brings_its_first_files() {
    let world = World::new().await;
    table_at(&world, "t", "t").await.ok();
    world.put("s3://lake/delta/_delta_log/0.json", "{}").await;
    for (key, status) in [("delta", 400), ("new", 200)] {
        world.put(&format!("s3://lake/{key}/data/0.parquet"), "rows").await;
        world.put(&format!("s3://lake/{key}/metadata/snap-1.avro"), "list").await;
        let mut updates = append(&json!({"metadata": {"location": format!("s3://lake/{key}")}}), 1);
        updates.as_array_mut().unwrap().push(set_location(key));
        assert_eq!(world.commit("t", json!([]), updates).await.status, status, "{key}");
    }
    let files = world.files().await;
    assert!(files.iter().any(|file| file.contains("new/.lakeport-arrivals/")), "{files:?}");
}

#[tokio::test]
async fn who_may_move_a_table() {
    let world = World::new().await;
    table_at(&world, "t", "t").await.ok();
    let allow = |action: &str| json!({"Effect": "Allow", "Action": action, "Resource": "*"});
    let deny =
        json!({"Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::lake/new/data/x*"});
    for (name, statements, status) in [
        ("ada", json!([allow("s3tables:UpdateTable")]), 403),
        ("bob", json!([allow("s3tables:*"), deny]), 403),
        ("eve", json!([allow("s3tables:*")]), 200),
    ] {
        let bearer = format!("Bearer {}", world.user(name, statements).await);
        let body = json!({"requirements": [], "updates": [set_location("new")]}).to_string();
        let headers = [("authorization", bearer.as_str())];
        let answer = world.ask("POST", "/lake/namespaces/n/tables/t", &headers, body).await;
        assert_eq!(answer.status, status, "{name}");
    }
}

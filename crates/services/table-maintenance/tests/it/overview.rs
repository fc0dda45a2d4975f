//! What is wrong with the maintenance of many tables.

use crate::support::{World, append, new_table, text};
use serde_json::{Value, json};

const JOB: &str = "icebergCompaction";
const OF_WAREHOUSE: &str = "/warehouses/lake/maintenance/status";
const OF_INNER: &str = "/warehouses/lake/namespaces/n%1Finner/maintenance/status";

/// More than one answer is about.
const N_TABLES: usize = 201;

/// Makes a table of which compaction fails: its manifest list is missing.
async fn broken_table(world: &World, namespace: &str, name: &str) {
    let tables = format!("/lake/namespaces/{namespace}/tables");
    let table = world.post(&tables, new_table(name)).await.ok();
    let commit = json!({"requirements": [], "updates": append(&table, 1)});
    world.post(&format!("{tables}/{name}"), commit).await.ok();
    let run = format!("/warehouses{tables}/{name}/maintenance/{JOB}/run");
    let ended = world.post(&run, json!({})).await.ok();
    assert_eq!(ended["status"][JOB]["status"], "Failed");
}

/// All pages: the tables that are named, and how many were looked at.
async fn read(world: &World, path: &str) -> (Vec<String>, Vec<u64>) {
    let mut names = Vec::new();
    let mut looked_at = Vec::new();
    let mut token = String::new();
    loop {
        let page = world.get(&format!("{path}?pageToken={token}")).await.ok();
        for table in page["tables"].as_array().unwrap() {
            let status = &table["status"][JOB];
            assert_eq!(status["status"], "Failed", "{table}");
            assert!(text(status, "failureMessage").contains("snap-1.avro"));
            assert!(status["lastRun"]["startedMs"].is_u64(), "{table}");
            let levels = table["namespace"].as_array().unwrap().iter();
            let mut parts: Vec<&str> = levels.filter_map(Value::as_str).collect();
            parts.push(text(table, "name"));
            names.push(parts.join("."));
        }
        looked_at.push(page["tables-looked-at"].as_u64().unwrap());
        match page["next-page-token"].as_str() {
            Some(next) => next.clone_into(&mut token),
            None => return (names, looked_at),
        }
    }
}

#[tokio::test]
async fn failures_are_found_among_many_tables() {
    let world = World::new().await;
    for levels in [json!(["empty"]), json!(["n", "inner"]), json!(["z"])] {
        let namespace = json!({"namespace": levels});
        world.post("/lake/namespaces", namespace).await.ok();
    }
    for number in 0..N_TABLES {
        world.table(&format!("t{number:03}")).await;
    }
    broken_table(&world, "n", "a").await;
    broken_table(&world, "n%1Finner", "b").await;
    broken_table(&world, "z", "c").await;
    let (names, looked_at) = read(&world, OF_WAREHOUSE).await;
    assert_eq!(names, ["n.a", "n.inner.b", "z.c"]);
    assert_eq!(looked_at, [200, 4]);
    let (names, looked_at) = read(&world, OF_INNER).await;
    assert_eq!((names, looked_at), (vec!["n.inner.b".to_owned()], vec![1]));

    let first = world.get(OF_WAREHOUSE).await.ok();
    let foreign = text(&first, "next-page-token");
    let foreign = world.get(&format!("{OF_INNER}?pageToken={foreign}")).await;
    foreign.is(400, "BadRequestException");
    let nowhere = "/warehouses/lake/namespaces/nowhere/maintenance/status";
    let nowhere = world.get(nowhere).await;
    nowhere.is(404, "NoSuchNamespaceException");
}

/// Whoever may list tables learns no more of each than what they may ask for.
#[tokio::test]
async fn everybody_sees_their_own() {
    let world = World::new().await;
    broken_table(&world, "n", "a").await;
    let allow = |actions: Value| json!([{"Effect": "Allow", "Resource": "*", "Action": actions}]);
    let ask = async |name: &str, actions: Value| {
        let token = world.user(name, allow(actions)).await;
        let token = format!("Bearer {token}");
        let headers = [("authorization", token.as_str())];
        world.ask("GET", OF_WAREHOUSE, &headers, "").await
    };
    let status = "s3tables:GetTableMaintenanceJobStatus";
    let list = "s3tables:ListTables";
    let both = ask("both", json!([status, list, "s3tables:GetTable"])).await.ok();
    assert_eq!(both["tables"][0]["name"], "a");
    let lists = ask("lists", json!([list])).await.ok();
    let expected =
        json!({"tables": [], "purges": [], "tables-looked-at": 0, "next-page-token": null});
    assert_eq!(lists, expected);
    let other = ask("other", json!([status])).await;
    other.is(403, "ForbiddenException");
}

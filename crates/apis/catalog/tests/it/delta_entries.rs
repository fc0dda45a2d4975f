//! Delta tables in a warehouse: who may register what, and what the Iceberg routes do with them.

use crate::lossy::{DeleteFault, Fault};
use crate::support::{Answer, World, new_table, text};
use lakeport_proto::control::{SetSetting, command};
use serde_json::{Value, json};

const REGISTER: &str = "/lake/namespaces/n/register-delta";
const TABLE: &str = "/lake/namespaces/n/tables/d";

async fn write_log(world: &World, folder: &str) {
    world.put(&format!("s3://lake/{folder}/_delta_log/00000000000000000000.json"), "{}").await;
}

fn wanted(tables: &[(&str, &str)]) -> Value {
    let table =
        |(name, path): &(&str, &str)| json!({"name": name, "location": format!("s3://{path}")});
    json!({"tables": tables.iter().map(table).collect::<Vec<_>>()})
}

/// The status of each table, or the HTTP status of its refusal.
fn results(answer: &Answer) -> Vec<String> {
    let result = |table: &Value| match table["code"].as_u64() {
        Some(code) => code.to_string(),
        None => text(table, "status").to_owned(),
    };
    answer.ok()["tables"].as_array().unwrap().iter().map(result).collect()
}

/// A world with the Delta table `n.d` at `s3://lake/d`.
async fn with_entry() -> World {
    let world = World::new().await;
    write_log(&world, "d").await;
    assert_eq!(results(&world.post(REGISTER, wanted(&[("d", "lake/d")])).await), ["registered"]);
    world
}

async fn ask(world: &World, token: &str, method: &str, path: &str, body: &Value) -> Answer {
    let authorization = format!("Bearer {token}");
    world.ask(method, path, &[("authorization", authorization.as_str())], body.to_string()).await
}

fn allow(actions: &[&str], resources: &[&str]) -> Value {
    json!({"Effect": "Allow", "Action": actions, "Resource": resources})
}

#[tokio::test]
async fn a_batch_skips_only_what_is_refused_and_can_be_repeated() {
    let world = World::new().await;
    let iceberg = world.table("i").await;
    let iceberg = text(&iceberg["metadata"], "location").strip_prefix("s3://").unwrap();
    for folder in ["a", "a/inner", "b", "c"] {
        write_log(&world, folder).await;
    }
    let (tables, mut expected): (Vec<_>, Vec<_>) = [
        (("a", "lake/a"), "registered"),
        (("inner", "lake/a/inner"), "400"),
        (("i", "lake/b"), "409"),
        (("b", "lake/b/"), "registered"),
        (("b", "lake/c"), "409"),
        (("uniform", iceberg), "400"),
        (("empty", "lake/empty"), "404"),
        (("bucket", "none/t"), "404"),
        (("log", "lake/c/_delta_log"), "400"),
        (("records", "lake/.lakeport-purges"), "400"),
        (("dots", "lake/x/../c"), "400"),
        (("", "lake/c"), "400"),
    ]
    .into_iter()
    .unzip();
    let checked = world.post(&format!("{REGISTER}/dry-run"), wanted(&tables)).await;
    assert_eq!(results(&checked), expected);
    world.get("/lake/namespaces/n/tables/a/entry").await.is(404, "NoSuchTableException");

    world.metadata.inject(&[Fault::AnswerLost]);
    let first = world.post(REGISTER, wanted(&tables)).await;
    assert_eq!(results(&first), expected);
    let again = world.post(REGISTER, wanted(&tables)).await;
    expected.iter_mut().filter(|one| **one == "registered").for_each(|one| *one = "unchanged");
    assert_eq!(results(&again), expected);
    assert_eq!(again.ok()["tables"][0]["uuid"], first.ok()["tables"][0]["uuid"]);
    let elsewhere = world.post("/lake/namespaces/none/register-delta", wanted(&tables)).await;
    elsewhere.is(404, "NoSuchNamespaceException");
}

#[tokio::test]
async fn registering_gives_no_files_that_were_closed() {
    let world = World::new().await;
    write_log(&world, "d").await;
    let all = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:ListBucket"];
    let tables = allow(&["s3tables:*"], &["*"]);
    let bucket = ["arn:aws:s3:::lake", "arn:aws:s3:::lake/d/*"];
    let register = async |user: &str, statements: Value| {
        let token = world.user(user, statements).await;
        results(&ask(&world, &token, "POST", REGISTER, &wanted(&[("d", "lake/d")])).await)
    };
    for (at, missing) in all.iter().enumerate() {
        let others: Vec<_> = all.iter().copied().filter(|action| action != missing).collect();
        let statements = json!([tables, allow(&others, &bucket)]);
        assert_eq!(register(&format!("lacks{at}"), statements).await, ["403"], "{missing}");
    }
    let files = allow(&all, &bucket);
    let deny = json!({"Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::lake/d/secret*"});
    assert_eq!(register("denied", json!([tables, files, deny])).await, ["403"]);
    assert_eq!(register("files", json!([files])).await, ["403"]);
    assert_eq!(register("both", json!([tables, files])).await, ["registered"]);
}

#[tokio::test]
async fn a_new_table_needs_only_an_empty_folder_outside_other_tables() {
    let world = World::new().await;
    write_log(&world, "unregistered").await;
    world.put("s3://lake/used/file", "x").await;
    let token = world.user("ada", json!([allow(&["s3tables:CreateTable"], &["*"])])).await;
    let mut body = wanted(&[
        ("a", "lake/used"),
        ("b", "lake/unregistered/year=2030"),
        ("c", "other/free"),
        ("d", "lake/free"),
    ]);
    for table in body["tables"].as_array_mut().unwrap() {
        table["new"] = true.into();
    }
    let answer = ask(&world, &token, "POST", REGISTER, &body).await;
    assert_eq!(results(&answer), ["403", "400", "403", "registered"]);
}

#[tokio::test(start_paused = true)]
async fn a_folder_that_is_being_purged_is_refused() {
    let world = World::new().await;
    let table = world.table("t").await;
    let location = text(&table["metadata"], "location");
    let folder = location.strip_prefix("s3://lake/").unwrap();
    world.metadata.fail_deletes(Some(DeleteFault::Endless));
    world.delete("/lake/namespaces/n/tables/t?purgeRequested=true").await.done();
    write_log(&world, folder).await;
    let answer = world.post(REGISTER, wanted(&[("d", &format!("lake/{folder}"))])).await;
    assert!(text(&answer.ok()["tables"][0], "reason").contains("being deleted"));
}

#[tokio::test]
async fn iceberg_requests_are_refused_and_change_nothing() {
    let world = with_entry().await;
    let files = world.files().await;
    let updates = json!([{"action": "set-properties", "updates": {"k": "v"}}]);
    for answer in [
        world.commit("d", json!([]), updates).await,
        world.get(&format!("{TABLE}/locations")).await,
        world.post(&format!("{TABLE}/locations"), json!({"location": "s3://lake/x"})).await,
        world.get(&format!("{TABLE}/encryption")).await,
        world.delete(&format!("{TABLE}?purgeRequested=true")).await,
    ] {
        answer.is(400, "ValidationException");
        assert!(text(&answer.json()["error"], "message").contains("is a Delta table"));
    }
    world.post("/lake/namespaces/n/tables", new_table("d")).await.is(409, "AlreadyExistsException");
    world.delete("/lake/namespaces/n/views/d").await.is(404, "NoSuchViewException");
    world.delete("/lake/namespaces/n").await.is(409, "NamespaceNotEmptyException");
    assert_eq!(world.head(TABLE).await, 204);
    world.delete("/warehouses/lake?force=true").await.done();
    assert_eq!(world.files().await, files);
    assert!(world.view().await.delta_entry_at("s3://lake/d").unwrap().is_none());
}

#[tokio::test]
async fn a_table_keeps_its_uuid_through_a_rename_a_drop_and_an_undrop() {
    let world = with_entry().await;
    let period = SetSetting {
        key: lakeport_settings::ICEBERG_UNDROP_PERIOD.name().into(),
        value: "1h".into(),
        source: "admin".into(),
        changed_by: "root".into(),
        ..SetSetting::default()
    };
    world.propose(command::Kind::SetSetting(period)).await;
    let entry = world.get(&format!("{TABLE}/entry")).await.ok();
    world.post("/lake/namespaces", json!({"namespace": ["m"]})).await.ok();
    let rename = json!({"source": {"namespace": ["n"], "name": "d"}, "destination": {"namespace": ["m"], "name": "e"}});
    world.post("/lake/tables/rename", rename).await.done();
    let renamed = "/lake/namespaces/m/tables/e";
    world.delete(&format!("{renamed}?ifUuid=other")).await.is(409, "CommitFailedException");
    world.delete(renamed).await.done();
    let dropped = world.get("/lake/dropped-tables").await.ok();
    assert_eq!(dropped["tables"][0]["format"], "delta");

    // A file that arrives after the drop is not the table's.
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    world.put("s3://lake/d/later", "x").await;
    let undrop = format!("/lake/dropped-tables/{}/undrop", text(&entry, "uuid"));
    let token = world.user("ada", json!([allow(&["s3tables:*"], &["*"])])).await;
    ask(&world, &token, "POST", &undrop, &json!({})).await.is(403, "ForbiddenException");
    world.lose("s3://lake/d/later").await;
    ask(&world, &token, "POST", &undrop, &json!({})).await.done();
    let back = world.get(&format!("{renamed}/entry")).await.ok();
    assert_eq!((&back["uuid"], &back["location"]), (&entry["uuid"], &entry["location"]));
}

//! Tables that come to where others have left their files.

use crate::support::{World, new_table, text};
use lakeport_env::ManualClock;
use lakeport_table_maintenance::Maintenance;
use lakeport_types::TimestampMs;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const TABLES: &str = "/lake/namespaces/n/tables";
const TABLE: &str = "/lake/namespaces/n/tables/t";
const REGISTER: &str = "/lake/namespaces/n/register";

/// A location that many tables want.
struct Shared {
    world: World,
    clock: Arc<ManualClock>,
    maintenance: Maintenance,
}

impl Shared {
    async fn new() -> Self {
        // 2026-11-20T00:00:00Z.
        let clock = Arc::new(ManualClock::at(TimestampMs(1_795_132_800_000)));
        let world = World::on(clock.clone()).await;
        Self { maintenance: world.catalog.scheduler(|| true), world, clock }
    }

    /// Makes the table `n.t` there, with a file that it does not need.
    async fn table(&self, orphan: &str) -> Value {
        let mut wanted = new_table("t");
        wanted["location"] = json!("s3://lake/place");
        let table = self.world.post(TABLES, wanted).await.ok();
        self.orphan(orphan).await;
        table
    }

    async fn orphan(&self, name: &str) {
        let url = format!("s3://lake/place/data/{name}.parquet");
        self.world.put(&url, "rows").await;
    }

    /// The names of all data files.
    async fn data(&self) -> Vec<String> {
        let files = self.world.files().await.into_iter();
        let data = files.filter_map(|file| {
            let name = file.strip_prefix("s3://lake/place/data/")?;
            name.strip_suffix(".parquet").map(str::to_owned)
        });
        data.collect()
    }

    /// Lets maintenance delete what it finds nobody to need.
    async fn sweep(&mut self) {
        let job = "icebergUnreferencedFileRemoval";
        let days = json!({"unreferencedDays": 1, "noncurrentDays": 1, "interval": 60});
        let body = json!({"value": {"settings": {job: days}}}).to_string();
        let path = format!("/warehouses/lake/maintenance/{job}");
        self.world.ask("PUT", &path, &[], body).await.done();
        for _ in 0..2 {
            self.clock.advance(Duration::from_hours(25));
            self.world.log_in().await;
            self.maintenance.round().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_dropped_table_has_left_is_not_theirs() {
    let mut shared = Shared::new().await;
    let first = shared.table("1").await;
    shared.world.delete(TABLE).await.done();
    shared.table("2").await;
    shared.sweep().await;
    assert_eq!(shared.data().await, ["1"]);

    shared.orphan("3").await;
    let purge = format!("{TABLE}?purgeRequested=true");
    shared.world.delete(&purge).await.done();
    let is_record = |file: &String| file.contains("/.lakeport-purges/");
    while shared.world.files().await.iter().any(is_record) {
        tokio::task::yield_now().await;
    }
    assert_eq!(shared.data().await, ["1"]);
    let file = text(&first, "metadata-location");
    let back = json!({"name": "t", "metadata-location": file});
    shared.world.post(REGISTER, back).await.ok();
}

/// What lies in the location of a table that comes back is its own, unless another one has been there.
#[tokio::test]
async fn tables_that_come_back() {
    let mut shared = Shared::new().await;
    let first = shared.table("1").await;
    let file = text(&first, "metadata-location");
    let back = json!({"name": "t", "metadata-location": file});
    shared.world.delete(TABLE).await.done();
    shared.world.post(REGISTER, back.clone()).await.ok();
    shared.sweep().await;
    assert_eq!(shared.data().await, [""; 0]);

    shared.world.delete(TABLE).await.done();
    shared.table("2").await;
    shared.world.delete(TABLE).await.done();
    shared.world.post(REGISTER, back).await.ok();
    shared.orphan("3").await;
    shared.sweep().await;
    assert_eq!(shared.data().await, ["2"]);
}

/// Its first files are written before there is a table.
#[tokio::test]
async fn a_staged_table_comes_when_it_is_staged() {
    let mut shared = Shared::new().await;
    shared.table("1").await;
    shared.world.delete(TABLE).await.done();
    let mut wanted = new_table("t");
    wanted["location"] = json!("s3://lake/place");
    wanted["stage-create"] = json!(true);
    let staged = shared.world.post(TABLES, wanted).await.ok();
    shared.orphan("2").await;
    let create = json!([{"type": "assert-create"}]);
    let table = &staged["metadata"];
    let updates = json!([
        {"action": "assign-uuid", "uuid": table["table-uuid"]},
        {"action": "add-schema", "schema": table["schemas"][0]},
        {"action": "set-current-schema", "schema-id": -1},
        {"action": "set-location", "location": table["location"]},
    ]);
    shared.world.commit("t", create, updates).await.ok();
    shared.sweep().await;
    assert_eq!(shared.data().await, ["1"]);
}

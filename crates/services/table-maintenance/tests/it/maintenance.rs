//! Snapshots that expire, and files that nothing needs any more.

use crate::support::{Answer, World, main_at, text};
use lakeport_env::{Clock, ManualClock};
use lakeport_table_maintenance::Maintenance;
use lakeport_types::TimestampMs;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// 2026-11-20T00:00:00Z.
const T0: TimestampMs = TimestampMs(1_795_132_800_000);

pub(crate) const TABLE: &str = "/warehouses/lake/namespaces/n/tables/t/maintenance";

/// A store on a clock of its own, and who looks after its tables.
pub(crate) struct Kept {
    pub(crate) world: World,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) maintenance: Maintenance,
    table: Value,
}

impl Kept {
    /// With the table `n.t`.
    pub(crate) async fn new() -> Self {
        let clock = Arc::new(ManualClock::at(T0));
        let world = World::on(clock.clone()).await;
        let table = world.table("t").await;
        Self { maintenance: world.catalog.scheduler(|| true), world, clock, table }
    }

    pub(crate) async fn after(&mut self, hours: u64) {
        self.clock.advance(Duration::from_secs(hours * 3_600));
        self.world.log_in().await;
    }

    pub(crate) async fn say(&self, path: &str, settings: Value) {
        let job = path.rsplit('/').next().unwrap();
        let body = json!({"value": {"settings": {job: settings}}}).to_string();
        self.world.ask("PUT", path, &[], body).await.done();
    }

    async fn status(&self, job: &str) -> Value {
        let answer = self.world.get(&format!("{TABLE}/{job}/status")).await;
        answer.ok()["status"][job].clone()
    }

    /// The location of a file of the table.
    pub(crate) fn at(&self, name: &str) -> String {
        format!("{}/{name}", text(&self.table["metadata"], "location"))
    }

    pub(crate) async fn has(&self, name: &str) -> bool {
        self.world.read(&self.at(name)).await.is_some()
    }

    /// Commits a snapshot that is made now, with these files: live ones, and one that it takes out.
    pub(crate) async fn append(&self, number: i64, live: &[&str], removed: &str) {
        let updates = self.write(number, live, removed).await;
        self.commit(number, updates).await.ok();
    }

    async fn commit(&self, number: i64, updates: Value) -> Answer {
        let parent = (number > 1).then_some(number - 1);
        self.world.commit("t", main_at(parent), updates).await
    }

    /// Writes such a snapshot, and returns the updates that commit it.
    async fn write(&self, number: i64, live: &[&str], removed: &str) -> Value {
        let manifest = self.at(&format!("metadata/{number}-m0.avro"));
        let list = self.at(&format!("metadata/snap-{number}.avro"));
        let live = live.iter().map(|name| entry(1, &self.at(name)));
        let entries: Vec<_> = live.chain([entry(2, &self.at(removed))]).collect();
        let file = avro(&manifest_schema(), &entries);
        self.world.put(&manifest, file).await;
        let file = avro(&list_schema(), &[string(&manifest)]);
        self.world.put(&list, file).await;
        let mut snapshot = json!({
            "snapshot-id": number, "sequence-number": number, "timestamp-ms": self.clock.wall().0,
            "manifest-list": list, "summary": {"operation": "append"}, "schema-id": 0,
        });
        let parent = (number > 1).then_some(number - 1);
        snapshot["parent-snapshot-id"] = json!(parent);
        json!([
            {"action": "add-snapshot", "snapshot": snapshot},
            {"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": number},
        ])
    }

    pub(crate) async fn put_all(&self, names: &[&str]) {
        for name in names {
            self.world.put(&self.at(name), "x").await;
        }
    }

    /// Removes unreferenced files, both steps, and returns the status.
    pub(crate) async fn sweep(&mut self) -> Value {
        let job = "icebergUnreferencedFileRemoval";
        let mut status = Value::Null;
        for _ in 0..2 {
            self.after(11 * 24).await;
            let path = format!("{TABLE}/{job}/run");
            status = self.world.post(&path, json!({})).await.ok()["status"][job].clone();
        }
        status
    }

    pub(crate) async fn remaining<'a>(&self, names: &[&'a str]) -> Vec<&'a str> {
        let mut remaining = Vec::new();
        for name in names {
            if self.has(name).await {
                remaining.push(*name);
            }
        }
        remaining
    }

    pub(crate) async fn snapshots(&self) -> Vec<i64> {
        let table = self.world.get("/lake/namespaces/n/tables/t").await.ok();
        let snapshots = table["metadata"]["snapshots"].as_array().unwrap().iter();
        let ids = snapshots.map(|s| s["snapshot-id"].as_i64().unwrap());
        ids.collect()
    }
}

pub(crate) fn list_schema() -> Value {
    json!({"type": "record", "name": "manifest_file", "fields": [
        {"name": "manifest_path", "field-id": 500, "type": "string"},
    ]})
}

pub(crate) fn manifest_schema() -> Value {
    json!({"type": "record", "name": "manifest_entry", "fields": [
        {"name": "status", "field-id": 0, "type": "int"},
        {"name": "data_file", "field-id": 2, "type": {"type": "record", "name": "r2", "fields": [
            {"name": "file_path", "field-id": 100, "type": "string"},
        ]}},
    ]})
}

/// An entry of a manifest: 1 is a new file, 2 one that is gone.
pub(crate) fn entry(status: i64, path: &str) -> Vec<u8> {
    [long(status), string(path)].concat()
}

/// A number that is not negative, as Avro writes it.
fn long(number: i64) -> Vec<u8> {
    let mut rest = number.unsigned_abs() << 1;
    let mut out = Vec::new();
    while rest >= 0x80 {
        out.push(u8::try_from(rest & 0x7f).unwrap() | 0x80);
        rest >>= 7;
    }
    out.push(u8::try_from(rest).unwrap());
    out
}

pub(crate) fn string(text: &str) -> Vec<u8> {
    let len = i64::try_from(text.len()).unwrap();
    [long(len), text.as_bytes().to_vec()].concat()
}

/// An Avro file with these records in one block.
pub(crate) fn avro(schema: &Value, records: &[Vec<u8>]) -> Vec<u8> {
    let sync = [7_u8; 16].to_vec();
    let block = records.concat();
    let n_records = i64::try_from(records.len()).unwrap();
    let n_bytes = i64::try_from(block.len()).unwrap();
    let schema = [string("avro.schema"), string(&schema.to_string())].concat();
    let head = [b"Obj\x01".to_vec(), long(1), schema, long(0), sync.clone()];
    [head.concat(), long(n_records), long(n_bytes), block, sync].concat()
}

#[tokio::test]
async fn old_snapshots_expire() {
    let mut kept = Kept::new().await;
    kept.append(1, &["data/1.parquet"], "data/0.parquet").await;
    kept.after(24).await;
    kept.append(2, &["data/2.parquet"], "data/1.parquet").await;
    kept.after(240).await;
    kept.append(3, &["data/3.parquet"], "data/2.parquet").await;
    kept.maintenance.round().await.unwrap();
    assert_eq!(kept.snapshots().await, [1, 2, 3], "nobody has asked for it");
    let job = "icebergSnapshotManagement";
    assert_eq!(kept.status(job).await, json!({"status": "Disabled"}));

    let warehouse = format!("/warehouses/lake/maintenance/{job}");
    kept.say(&warehouse, json!({"maxSnapshotAgeHours": 24})).await;
    assert_eq!(kept.status(job).await, json!({"status": "Not_Yet_Run"}));
    kept.maintenance.round().await.unwrap();
    // Until a moment ago everybody has read the second one.
    assert_eq!(kept.snapshots().await, [2, 3]);
    assert_eq!(kept.status(job).await["status"], "Successful");
    kept.after(4).await;
    kept.maintenance.round().await.unwrap();
    assert_eq!(kept.snapshots().await, [3]);
}

#[tokio::test]
async fn files_that_nothing_needs_go_in_two_steps() {
    let mut kept = Kept::new().await;
    let job = "icebergUnreferencedFileRemoval";
    let days = json!({"unreferencedDays": 1, "nonCurrentDays": 2, "interval": 60});
    kept.say(&format!("{TABLE}/{job}"), days).await;
    for name in ["live", "removed", "orphan", "late"] {
        let url = kept.at(&format!("data/{name}.parquet"));
        kept.world.put(&url, "x").await;
    }
    kept.world.put(&kept.at("data/notes.txt"), "x").await;
    kept.append(1, &["data/live.parquet"], "data/removed.parquet").await;
    let files = ["live", "removed", "orphan", "late", "young"].map(|n| format!("data/{n}.parquet"));
    let there = async |kept: &Kept| {
        let mut there = Vec::new();
        for name in &files {
            there.push(kept.has(name).await);
        }
        there
    };

    kept.after(25).await;
    kept.world.put(&kept.at("data/young.parquet"), "x").await;
    for _ in 0..2 {
        kept.maintenance.round().await.unwrap();
        assert_eq!(there(&kept).await, [true; 5], "they are only marked");
        kept.after(2).await;
    }
    // A commit that took very long.
    kept.append(2, &["data/late.parquet"], "data/removed.parquet").await;
    kept.after(48).await;
    kept.maintenance.round().await.unwrap();
    assert_eq!(there(&kept).await, [true, false, false, true, true]);
    assert!(kept.has("data/notes.txt").await);
    assert_eq!(kept.status(job).await["status"], "Successful");
    // All that the table leads to is still there.
    assert!(kept.has("metadata/1-m0.avro").await && kept.has("metadata/snap-1.avro").await);
    let first = text(&kept.table, "metadata-location");
    assert!(kept.world.read(first).await.is_some());
    kept.after(50).await;
    kept.maintenance.round().await.unwrap();
    assert_eq!(there(&kept).await, [true, false, false, true, false]);
}

/// The bucket keeps what is deleted in it: that is for users, and not for what has had its time.
#[tokio::test]
async fn files_that_go_where_versions_are_kept() {
    let mut kept = Kept::new().await;
    kept.world.keep_versions().await;
    let job = format!("{TABLE}/icebergUnreferencedFileRemoval");
    let days = json!({"unreferencedDays": 1, "noncurrentDays": 1, "interval": 60});
    kept.say(&job, days).await;
    let [orphan, deleted] = ["orphan", "deleted"].map(|n| kept.at(&format!("data/{n}.parquet")));
    for file in [&orphan, &orphan, &deleted] {
        kept.world.put(file, "x").await;
    }
    kept.world.lose(&deleted).await;
    for _ in 0..2 {
        kept.after(25).await;
        kept.maintenance.round().await.unwrap();
    }
    let versions = kept.world.versions().await;
    let n_of = |file: &str| versions.iter().filter(|(name, _)| name == file).count();
    assert_eq!((n_of(&orphan), n_of(&deleted)), (0, 2));
    let record = kept.at(".lakeport-maintenance");
    assert_eq!(n_of(&record), 1, "one state of it is enough");
}

/// Their writers have slept for days.
#[tokio::test]
async fn commits_that_come_too_late_for_their_files() {
    let mut kept = Kept::new().await;
    let days = json!({"unreferencedDays": 1, "noncurrentDays": 2, "interval": 60});
    let job = format!("{TABLE}/icebergUnreferencedFileRemoval");
    kept.say(&job, days).await;
    let first = kept.write(1, &["data/1.parquet"], "data/0.parquet").await;
    let second = kept.write(2, &["data/2.parquet"], "data/0.parquet").await;
    kept.after(25).await;
    kept.maintenance.round().await.unwrap();
    kept.after(24).await;
    kept.commit(1, first).await.ok();
    kept.after(25).await;
    // Its files are there, but may go any moment.
    assert!(kept.has("metadata/snap-2.avro").await);
    let late = kept.commit(2, second.clone()).await;
    late.is(409, "CommitFailedException");
    kept.maintenance.round().await.unwrap();
    assert!(!kept.has("metadata/snap-2.avro").await);
    let late = kept.commit(2, second).await;
    late.is(409, "CommitFailedException");
    assert_eq!(kept.snapshots().await, [1]);
    assert!(kept.has("metadata/snap-1.avro").await);
    kept.append(2, &["data/2.parquet"], "data/0.parquet").await;
}

/// Who finds that rows are lost stops all that deletes files, and looks for the state that had them. It was refused as
/// deleted, though its files were there.
#[tokio::test]
async fn earlier_states_come_back_while_nothing_sweeps() {
    let mut kept = Kept::new().await;
    let days = json!({"unreferencedDays": 1, "noncurrentDays": 1, "interval": 60});
    let job = format!("{TABLE}/icebergUnreferencedFileRemoval");
    kept.say(&job, days).await;
    let mut states = Vec::new();
    for name in ["write.metadata.previous-versions-max", "a", "b", "c", "d"] {
        let updates = json!([{"action": "set-properties", "updates": {name: "1", "lakeport.delete-old-metadata": "false"}}]);
        let committed = kept.world.commit("t", json!([]), updates).await.ok();
        states.push(text(&committed, "metadata-location").to_owned());
    }
    kept.after(25).await;
    kept.maintenance.round().await.unwrap();
    let back = async |kept: &Kept, file: &str| {
        let back = json!({"name": "t", "metadata-location": file, "overwrite": true});
        let path = "/lake/namespaces/n/register";
        kept.world.post(path, back).await
    };
    kept.after(300).await;
    back(&kept, &states[1]).await.is(404, "NotFoundException");
    let disabled = json!({"value": {"status": "disabled"}}).to_string();
    kept.world.ask("PUT", &job, &[], disabled).await.done();
    back(&kept, &states[2]).await.ok();
    let table = "/lake/namespaces/n/tables/t";
    kept.world.delete(table).await.done();
    back(&kept, &states[1]).await.ok();
}

/// Recipients of a share may ask for a version as long as its snapshot is there.
#[tokio::test]
async fn old_metadata_goes_unless_a_version_names_it() {
    let mut kept = Kept::new().await;
    let days = json!({"unreferencedDays": 1, "noncurrentDays": 1, "interval": 60});
    let job = format!("{TABLE}/icebergUnreferencedFileRemoval");
    kept.say(&job, days).await;
    let set = async |kept: &Kept, name: &str| {
        let updates = json!([{"action": "set-properties", "updates": {name: "1", "lakeport.delete-old-metadata": "false"}}]);
        kept.world.commit("t", json!([]), updates).await.ok();
    };
    set(&kept, "write.metadata.previous-versions-max").await;
    kept.append(1, &["data/1.parquet"], "data/0.parquet").await;
    set(&kept, "a").await;
    set(&kept, "b").await;
    for _ in 0..2 {
        kept.after(25).await;
        kept.maintenance.round().await.unwrap();
    }
    let files = kept.world.files().await;
    let names = files.iter().filter_map(|file| file.split("/metadata/").nth(1));
    let numbers = names.filter_map(|name| Some((name.split_once('-')?, name)));
    let numbers = numbers.filter(|(_, name)| name.ends_with(".metadata.json"));
    let numbers: Vec<_> = numbers.map(|((number, _), _)| number).collect();
    // The table as it was made and with its data, then the last one and the one before.
    assert_eq!(numbers, ["00000", "00003", "00004", "00005"]);
}

#[tokio::test]
async fn orphans_are_known_by_folder_and_name() {
    let mut kept = Kept::new().await;
    let field = json!({"source-id": 1, "field-id": 1000, "name": "_day", "transform": "identity"});
    let updates = json!([
        {"action": "add-spec", "spec": {"spec-id": 1, "fields": [field]}},
        {"action": "set-properties", "updates": {"write.data.path": kept.at("_files")}},
    ]);
    kept.world.commit("t", json!([]), updates).await.ok();
    let orphans = [
        "data/_day=a/1.parquet",
        "data/000000_0",
        "_day=a/000001_0_copy_1",
        "region=eu/part-00000",
        "region=eu/e84f_data.0.parq",
        "_files/1.parquet",
    ];
    let others = [
        "data/_temporary/1.parquet",
        "data/_other=a/1.parquet",
        "data/_day=a/.1.parquet",
        "region=eu/README",
        "backup/000000_0",
    ];
    let all = [&orphans[..], &others].concat();
    kept.put_all(&all).await;
    let status = kept.sweep().await;
    assert_eq!(kept.remaining(&all).await, others, "{status}");
}

#[tokio::test]
async fn tables_in_subfolders_keep_their_files() {
    let mut kept = Kept::new().await;
    let others = [
        "delta/_delta_log/0.json",
        "delta/0.parquet",
        "data/hudi/.hoodie/hoodie.properties",
        "data/hudi/-1.parquet",
        "iceberg/data/1.parquet",
        "iceberg/metadata/v1.metadata.json",
        "stream/_spark_metadata/0",
        "stream/1.parquet",
    ];
    let all = [&others[..], &["delta2/1.parquet", "data/1.parquet"]].concat();
    kept.after(1).await;
    kept.put_all(&all).await;
    let status = kept.sweep().await;
    assert_eq!(kept.remaining(&all).await, others);
    assert!(text(&status, "warningMessage").contains("5 unreferenced"));
}

#[tokio::test]
async fn a_table_in_the_same_folder_stops_the_job() {
    for marker in
        ["_delta_log/0.json", ".hoodie/hoodie.properties", "metadata/00000-other.metadata.json"]
    {
        let mut kept = Kept::new().await;
        let other = kept.world.table("other").await["metadata"].to_string();
        kept.world.put(&kept.at(marker), other).await;
        kept.put_all(&["data/1.parquet"]).await;
        let status = kept.sweep().await;
        assert!(kept.has("data/1.parquet").await, "{marker}");
        assert!(text(&status, "failureMessage").contains(marker), "{status}");
        kept.world.lose(&kept.at(marker)).await;
        kept.sweep().await;
        assert!(!kept.has("data/1.parquet").await, "{marker}");
    }
}

/// Anybody's files may be in the folder of a table that comes from another catalog.
#[tokio::test]
async fn loose_files_from_before_a_registration_stay() {
    let mut kept = Kept::new().await;
    let loose = ["export.parquet", "raw/2024.parquet"];
    let all = [&loose[..], &["data/1.parquet", "region=eu/000000_0"]].concat();
    kept.world.delete("/lake/namespaces/n/tables/t").await.done();
    kept.put_all(&all).await;
    kept.after(1).await;
    let register = json!({"name": "t", "metadata-location": kept.table["metadata-location"]});
    let path = "/lake/namespaces/n/register";
    kept.world.post(path, register).await.ok();
    kept.sweep().await;
    assert_eq!(kept.remaining(&all).await, loose);
}

#[tokio::test]
async fn files_that_another_table_has_added_stay() {
    let mut kept = Kept::new().await;
    let all = ["data/1.parquet", "data/2.parquet", "data/b/3.parquet"];
    kept.put_all(&all).await;
    let other = kept.world.table("b").await;
    let mut updates = crate::support::append(&other, 1);
    updates[0]["snapshot"]["timestamp-ms"] = kept.clock.wall().0.into();
    let list = text(&updates[0]["snapshot"], "manifest-list");
    let manifest = format!("{list}-m0.avro");
    let file = avro(&manifest_schema(), &[entry(1, &kept.at(all[0]))]);
    kept.world.put(&manifest, file).await;
    let file = avro(&list_schema(), &[string(&manifest)]);
    kept.world.put(list, file).await;
    kept.world.commit("b", json!([]), updates).await.ok();
    let location = json!({"location": kept.at("data/b")});
    let path = "/lake/namespaces/n/tables/b/locations";
    assert!(kept.world.post(path, location).await.status.is_success());

    let status = kept.sweep().await;
    assert_eq!(kept.remaining(&all).await, [all[0], all[2]]);
    assert!(text(&status, "warningMessage").contains("data/1.parquet"));
    kept.world.delete("/lake/namespaces/n/tables/b").await.done();
    kept.sweep().await;
    assert_eq!(kept.remaining(&all).await, [""; 0]);
}

/// What can't be read may lead to anything.
#[tokio::test]
async fn nothing_goes_when_a_manifest_is_lost() {
    let mut kept = Kept::new().await;
    let job = "icebergUnreferencedFileRemoval";
    let days = json!({"unreferencedDays": 1, "noncurrentDays": 1, "interval": 60});
    kept.say(&format!("{TABLE}/{job}"), days).await;
    kept.world.put(&kept.at("data/orphan.parquet"), "x").await;
    kept.append(1, &["data/1.parquet"], "data/0.parquet").await;
    kept.after(25).await;
    kept.maintenance.round().await.unwrap();
    kept.world.put(&kept.at("metadata/1-m0.avro"), "torn").await;
    kept.after(48).await;
    kept.maintenance.round().await.unwrap();
    assert!(kept.has("data/orphan.parquet").await);
    let status = kept.status(job).await;
    assert_eq!(status["status"], "Failed");
    assert!(text(&status, "failureMessage").contains("1-m0.avro"), "{status}");
}

#[tokio::test]
async fn tables_that_must_be_left_alone() {
    let mut kept = Kept::new().await;
    let job = "icebergSnapshotManagement";
    kept.say(&format!("{TABLE}/{job}"), json!({"maxSnapshotAgeHours": 1})).await;
    kept.append(1, &["data/1.parquet"], "data/0.parquet").await;
    kept.append(2, &["data/1.parquet"], "data/0.parquet").await;
    let keep = json!([{"action": "set-properties", "updates": {"gc.enabled": "false"}}]);
    kept.world.commit("t", json!([]), keep).await.ok();
    kept.after(100).await;
    kept.maintenance.round().await.unwrap();
    assert_eq!(kept.snapshots().await, [1, 2]);
    let status = kept.status(job).await;
    assert_eq!(status["status"], "Disabled");
    assert!(text(&status, "failureMessage").contains("gc.enabled"));
}

#[tokio::test]
async fn the_nearest_has_the_last_word() {
    let kept = Kept::new().await;
    let job = "icebergSnapshotManagement";
    let of_warehouse = "/warehouses/lake/maintenance";
    let settings = json!({"minSnapshotsToKeep": 7, "maxSnapshotAgeHours": 24});
    kept.say(&format!("{of_warehouse}/{job}"), settings).await;
    kept.say(&format!("{TABLE}/{job}"), json!({"maxSnapshotAgeHours": 48})).await;
    let configuration = async |path: &str| {
        let answer = kept.world.get(path).await.ok();
        answer["configuration"][job].clone()
    };
    let found = configuration(TABLE).await;
    assert_eq!(found["settings"][job]["maxSnapshotAgeHours"], 48);
    assert_eq!(found["settings"][job]["minSnapshotsToKeep"], 7);
    let set_by = json!({"status": "table", "maxSnapshotAgeHours": "table",
        "minSnapshotsToKeep": "warehouse", "interval": "default"});
    assert_eq!(found["setBy"], set_by);
    kept.world.delete(&format!("{TABLE}/{job}")).await.done();
    let found = configuration(TABLE).await;
    assert_eq!(found, configuration(of_warehouse).await);
    assert_eq!(found["settings"][job]["maxSnapshotAgeHours"], 24);

    // What engines go by counts too.
    let properties = json!({"history.expire.max-snapshot-age-ms": "5400000"});
    let set = json!([{"action": "set-properties", "updates": properties}]);
    kept.world.commit("t", json!([]), set).await.ok();
    let found = configuration(TABLE).await;
    assert_eq!(found["settings"][job]["maxSnapshotAgeHours"], 2);

    let put = async |path: String, body: Value| {
        let answer = kept.world.ask("PUT", &path, &[], body.to_string());
        answer.await
    };
    let body = json!({"value": {"status": "enabled"}});
    let unknown = put(format!("{TABLE}/icebergMagic"), body.clone()).await;
    unknown.is(400, "BadRequestException");
    let wrong = put(format!("{TABLE}/{job}"), json!({"value": {"status": "on"}})).await;
    wrong.is(400, "BadRequestException");
    let nowhere = put(format!("/warehouses/sea/maintenance/{job}"), body).await;
    nowhere.is(404, "NoSuchWarehouseException");
}

/// What an update does not name goes on to hold as others say it.
#[tokio::test]
async fn an_update_says_no_more_than_it_names() {
    let kept = Kept::new().await;
    let job = "icebergCompaction";
    let of_table = format!("{TABLE}/{job}");
    let of_warehouse = format!("/warehouses/lake/maintenance/{job}");
    let update = async |path: &str, value: Value| {
        let body = json!({"value": value}).to_string();
        kept.world.ask("PATCH", path, &[], body).await
    };
    let found = async || {
        let answer = kept.world.get(TABLE).await.ok();
        answer["configuration"][job].clone()
    };
    let settings = |settings: Value| json!({"settings": {job: settings}});
    let interval = settings(json!({"interval": 5}));
    update(&of_table, interval).await.done();
    assert_eq!(found().await["status"], "disabled");
    let enabled = json!({"status": "enabled"});
    update(&of_warehouse, enabled).await.done();
    let now = found().await;
    assert_eq!(now["status"], "enabled");
    let set_by = json!({"status": "warehouse", "targetFileSizeMB": "default", "interval": "table"});
    assert_eq!(now["setBy"], set_by);

    let size = settings(json!({"targetFileSizeMB": 64}));
    update(&of_warehouse, size).await.done();
    let disabled = json!({"status": "disabled"});
    update(&of_table, disabled).await.done();
    let now = found().await;
    assert_eq!(now["status"], "disabled");
    let expected = json!({"targetFileSizeMB": 64, "interval": 5});
    assert_eq!(now["settings"][job], expected);
    let of_warehouse = kept.world.get("/warehouses/lake/maintenance").await.ok();
    assert_eq!(of_warehouse["configuration"][job]["status"], "enabled");
    let nothing = update(&of_table, json!({})).await;
    nothing.is(400, "BadRequestException");
}

#[tokio::test]
async fn who_may_say_it() {
    let kept = Kept::new().await;
    let reader = json!([{"Effect": "Allow", "Resource": "*",
        "Action": ["s3tables:GetTableMaintenanceConfiguration", "s3tables:UpdateTable"]}]);
    let token = format!("Bearer {}", kept.world.user("reader", reader).await);
    let headers = [("authorization", token.as_str())];
    let job = format!("{TABLE}/icebergSnapshotManagement");
    let body = json!({"value": {"status": "enabled"}}).to_string();
    kept.world.ask("GET", TABLE, &headers, "").await.ok();
    let status = format!("{job}/status");
    let run = format!("{job}/run");
    for (method, path) in [
        ("PUT", job.as_str()),
        ("PATCH", job.as_str()),
        ("DELETE", job.as_str()),
        ("GET", status.as_str()),
        ("POST", run.as_str()),
        ("GET", "/warehouses/lake/maintenance"),
        ("PATCH", "/warehouses/lake/maintenance/icebergSnapshotManagement"),
    ] {
        let refused = kept.world.ask(method, path, &headers, body.clone()).await;
        refused.is(403, "ForbiddenException");
    }
    // Not by a commit either.
    let set = |name: &str| {
        let updates = json!([{"action": "set-properties", "updates": {name: "enabled"}}]);
        json!({"requirements": [], "updates": updates}).to_string()
    };
    let table = "/lake/namespaces/n/tables/t";
    let commit = async |name: &str| kept.world.ask("POST", table, &headers, set(name)).await;
    commit("other").await.ok();
    let refused = commit("iceberg.unreferenced_file_removal").await;
    refused.is(403, "ForbiddenException");
}

#[tokio::test]
async fn a_stopped_sink_keeps_its_position_and_its_pending_files_for_a_month() {
    let mut kept = Kept::new().await;
    let files = ["data/orphan.parquet", "data/pending.parquet"];
    kept.put_all(&files[..1]).await;
    kept.after(7).await;
    let mut updates = kept.write(1, &["data/1.parquet"], "data/0.parquet").await;
    updates[0]["snapshot"]["summary"]["kafka.connect.offsets.control.orders"] = "{}".into();
    kept.commit(1, updates).await.ok();
    kept.put_all(&files[1..]).await;
    kept.append(2, &["data/2.parquet"], "data/1.parquet").await;
    let job = "icebergSnapshotManagement";
    kept.say(&format!("{TABLE}/{job}"), json!({})).await;

    kept.sweep().await;
    kept.maintenance.round().await.unwrap();
    assert_eq!(kept.snapshots().await, [1, 2]);
    assert_eq!(kept.remaining(&files).await, ["data/pending.parquet"]);
    let status = kept.status(job).await;
    assert_eq!(status["sinks"][0]["sink"], "Kafka Connect sink control.orders");
    assert!(status["warningMessage"].is_null());
    kept.after(24).await;
    assert!(text(&kept.status(job).await, "warningMessage").contains("can expire in 168 hours"));

    kept.sweep().await;
    kept.maintenance.round().await.unwrap();
    assert_eq!(kept.snapshots().await, [2]);
    assert!(kept.remaining(&files).await.is_empty());
}

//! A catalog, its clients, and what they send.
//!
//! The tests of `lakeport-table-maintenance` and `lakeport-sharing-iceberg` include this file too,
//! with `engine.rs` and `lossy.rs`. Each test binary has its own `wiring` module.

use crate::lossy::Lossy;
use crate::wiring::{Catalog, build};
use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use lakeport_env::{Clock, SeededRandom, SystemClock};
use lakeport_gateway::{
    Deps, Gateway, GatewaySettings, RequestInfo, RootCredentials, Sealer, access_key_purpose,
};
use lakeport_metadata::control::{ControlView, FEATURE_LEVEL};
use lakeport_metadata::{Freshness, MetadataClient, WriteIds};
use lakeport_object::{
    BodyChecks, DeleteItem, Engine, GetRequest, LegalHold, ListObjects, ListVersions,
    LockConfiguration, ObjectLock, ObjectMeta, Precondition, PutRequest, RetentionMode,
    SettingsChange, Versioning, body_of,
};
use lakeport_proto::control::{
    AccessKeyRow, DriveRow, IndexGroupRow, Initialize, NodeRow, PlacementGroupRow, PoolRow,
    Position, PutAccessKey, PutPolicy, PutUser, Sealed, UserRow, command, outcome,
};
use lakeport_shard::testing::MemShards;
use lakeport_table_read::TableReader;
use lakeport_table_store::EngineTableStore;
use lakeport_types::{BucketName, DriveId, NodeId, ObjectKey, RequestId, Secret};
use serde_json::{Value, json};
use std::sync::{Arc, LazyLock};
use tokio::runtime::Runtime;
use tower::ServiceExt;
use uuid::Uuid;

/// Secret of the root and of every user.
const SECRET: &str = "secretsecret";

pub(crate) struct World {
    router: Router,
    pub(crate) catalog: Catalog,
    pub(crate) engine: Engine,
    pub(crate) metadata: Arc<Lossy>,
    sealer: Arc<Sealer>,
    /// Token of the root.
    root: String,
    /// Whether requests come over TLS.
    pub(crate) is_secure: bool,
}

pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Answer {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("{:?}", self.body))
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name);
        value.map_or("", |value| value.to_str().unwrap())
    }

    /// The JSON of an answer that is good.
    #[track_caller]
    pub(crate) fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{:?}", self.body);
        self.json()
    }

    #[track_caller]
    pub(crate) fn done(&self) {
        assert_eq!(self.status, 204, "{:?}", self.body);
        assert!(self.body.is_empty());
    }

    /// Checks that this is an error as the protocol has them.
    #[track_caller]
    pub(crate) fn is(&self, status: u16, kind: &str) {
        let error = &self.json()["error"];
        assert_eq!((self.status.as_u16(), &error["type"]), (status, &json!(kind)), "{error}");
        assert_eq!(error["code"], status);
        assert!(!error["message"].as_str().unwrap().is_empty());
        assert_eq!(self.header("content-type"), "application/json");
    }
}

impl World {
    /// A warehouse `lake` with the namespace `n`.
    pub(crate) async fn new() -> Self {
        Self::on(Arc::new(SystemClock::new())).await
    }

    /// The same on a clock that a test may move. Tokens of the root end after an hour: see
    /// [`Self::log_in`].
    pub(crate) async fn on(clock: Arc<dyn Clock>) -> Self {
        let world = Self::empty_on(clock).await;
        world.post("/warehouses", json!({"name": "lake"})).await.ok();
        world.post("/lake/namespaces", json!({"namespace": ["n"]})).await.ok();
        world
    }

    /// Without warehouses.
    pub(crate) async fn empty() -> Self {
        Self::empty_on(Arc::new(SystemClock::new())).await
    }

    async fn empty_on(clock: Arc<dyn Clock>) -> Self {
        let metadata = Arc::new(Lossy::on(Arc::clone(&clock)));
        let random = Arc::new(SeededRandom::new(1));
        let drive = DriveId(Uuid::from_u128(7));
        let engine = Engine::new(
            lakeport_object::Settings::default(),
            lakeport_object::Deps {
                metadata: metadata.clone(),
                shards: Arc::new(MemShards::new(&[drive])),
                write_ids: WriteIds::new(metadata.clone(), NodeId(1), 1),
                clock: Arc::clone(&clock),
                random: random.clone(),
            },
        );
        let sealer = Arc::new(Sealer::new(&Secret::new([7; 32]), random.clone()));
        let deps = Deps {
            metadata: metadata.clone(),
            clock,
            random,
            sealer: Arc::clone(&sealer),
            root: RootCredentials {
                access_key: "root".into(),
                secret_key: Secret::new(SECRET.into()),
            },
        };
        let settings = GatewaySettings {
            sharing_endpoint: Some("https://lake.example".into()),
            ..GatewaySettings::default()
        };
        let gateway = Gateway::new(settings, deps);
        let (catalog, router) = build(gateway, engine.clone(), table_reader(&engine));
        let mut world = Self {
            router,
            catalog,
            engine,
            metadata,
            sealer,
            root: String::new(),
            is_secure: true,
        };
        world.propose(command::Kind::Initialize(bootstrap(drive))).await;
        world.log_in().await;
        world
    }

    /// Gets the root a new token.
    pub(crate) async fn log_in(&mut self) {
        self.root = self.token("root").await;
    }

    /// The same store behind another node, which remembers nothing.
    pub(crate) fn other_node(&self) -> Self {
        let random = Arc::new(SeededRandom::new(2));
        let deps = Deps {
            metadata: self.metadata.clone(),
            clock: Arc::new(SystemClock::new()),
            random,
            sealer: Arc::clone(&self.sealer),
            root: RootCredentials {
                access_key: "root".into(),
                secret_key: Secret::new(SECRET.into()),
            },
        };
        let gateway = Gateway::new(GatewaySettings::default(), deps);
        let (catalog, router) = build(gateway, self.engine.clone(), table_reader(&self.engine));
        Self {
            router,
            catalog,
            engine: self.engine.clone(),
            metadata: Arc::clone(&self.metadata),
            sealer: Arc::clone(&self.sealer),
            root: self.root.clone(),
            is_secure: self.is_secure,
        }
    }

    pub(crate) async fn propose(&self, command: command::Kind) {
        let outcome = self.metadata.propose_control(command).await.unwrap();
        assert!(!matches!(outcome, outcome::Kind::Refused(_)), "{outcome:?}");
    }

    pub(crate) async fn view(&self) -> ControlView {
        self.metadata.control(Freshness::Linearizable).await.unwrap()
    }

    /// Makes a user who may do what the statements of this policy say, and returns their token.
    pub(crate) async fn user(&self, name: &str, statements: Value) -> String {
        let document = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
        self.propose(command::Kind::PutPolicy(PutPolicy {
            name: name.into(),
            document,
            based_on: None,
        }))
        .await;
        self.propose(command::Kind::PutUser(PutUser {
            user: Some(UserRow {
                name: name.into(),
                enabled: true,
                policies: vec![name.into()],
                ..UserRow::default()
            }),
            based_on: None,
        }))
        .await;
        let secret = self.sealer.seal(&access_key_purpose(name), SECRET.as_bytes());
        self.propose(command::Kind::PutAccessKey(PutAccessKey {
            key: Some(AccessKeyRow {
                access_key_id: name.into(),
                user: name.into(),
                secret: Some(Sealed { key_id: "1".into(), ciphertext: secret.into() }),
                enabled: true,
                ..AccessKeyRow::default()
            }),
            based_on: None,
        }))
        .await;
        self.token(name).await
    }

    /// A bearer token, as clients get it.
    async fn token(&self, access_key: &str) -> String {
        let form = format!(
            "grant_type=client_credentials&client_id={access_key}&client_secret={SECRET}&scope=catalog"
        );
        let request = Request::post("/_iceberg/v1/oauth/tokens").body(Body::from(form));
        let answer = self.call(request.unwrap()).await.ok();
        assert_eq!(answer["token_type"], "bearer");
        answer["access_token"].as_str().unwrap().to_owned()
    }

    pub(crate) async fn call(&self, mut request: Request<Body>) -> Answer {
        request.extensions_mut().insert(RequestInfo {
            id: RequestId(1),
            remote: [127, 0, 0, 1].into(),
            secure: self.is_secure,
            ingress: lakeport_gateway::Ingress::Direct,
        });
        let response = self.router.clone().oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        Answer {
            status: parts.status,
            headers: parts.headers,
            body: axum::body::to_bytes(body, usize::MAX).await.unwrap(),
        }
    }

    /// A request by the root with further headers.
    pub(crate) async fn ask(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Body>,
    ) -> Answer {
        let mut request = Request::builder().method(method).uri(format!("/_iceberg/v1{path}"));
        if !headers.iter().any(|(name, _)| *name == "authorization") {
            request = request.header("authorization", format!("Bearer {}", self.root));
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        self.call(request.body(body.into()).unwrap()).await
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        self.ask("GET", path, &[], Body::empty()).await
    }

    pub(crate) async fn head(&self, path: &str) -> StatusCode {
        let answer = self.ask("HEAD", path, &[], Body::empty()).await;
        assert!(answer.body.is_empty());
        answer.status
    }

    pub(crate) async fn post(&self, path: &str, body: Value) -> Answer {
        self.ask("POST", path, &[], body.to_string()).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Answer {
        self.ask("DELETE", path, &[], Body::empty()).await
    }

    /// Makes a table in `n` and returns its answer.
    pub(crate) async fn table(&self, name: &str) -> Value {
        let answer = self.post("/lake/namespaces/n/tables", new_table(name)).await;
        answer.ok()
    }

    /// Commits to a table in `n`.
    pub(crate) async fn commit(&self, table: &str, requirements: Value, updates: Value) -> Answer {
        let body = json!({"requirements": requirements, "updates": updates});
        self.post(&format!("/lake/namespaces/n/tables/{table}"), body).await
    }

    pub(crate) async fn put(&self, location: &str, body: impl Into<Bytes>) {
        let (bucket, key) = parts(location);
        let bucket = self.engine.bucket(&bucket).await.unwrap();
        let request = PutRequest {
            bucket: &bucket,
            key,
            meta: ObjectMeta::default(),
            size: None,
            precondition: Precondition::default(),
            retry: None,
            checks: BodyChecks::default(),
        };
        self.engine.put(request, body_of(body)).await.unwrap();
    }

    /// Deletes a file behind the catalog's back.
    pub(crate) async fn lose(&self, location: &str) {
        let (bucket, key) = parts(location);
        let bucket = self.engine.bucket(&bucket).await.unwrap();
        let item = DeleteItem {
            key,
            version_id: None,
            precondition: Precondition::default(),
            bypass_governance: false,
        };
        let outcomes = self.engine.delete_many(&bucket, vec![item], "root").await;
        assert!(outcomes.unwrap().remove(0).unwrap().existed, "{location}");
    }

    pub(crate) async fn read(&self, location: &str) -> Option<Bytes> {
        let (bucket, key) = parts(location);
        let bucket = self.engine.bucket(&bucket).await.unwrap();
        let found = self.engine.get(&GetRequest::new(&bucket, key)).await;
        match found {
            Ok(object) => Some(object.body.collect(u64::MAX).await.unwrap()),
            Err(lakeport_object::Error::NoSuchKey { .. }) => None,
            Err(error) => panic!("{error}"),
        }
    }

    /// Has the warehouse keep former versions from now on.
    pub(crate) async fn keep_versions(&self) {
        let bucket = BucketName::new("lake").unwrap();
        let bucket = self.engine.bucket(&bucket).await.unwrap();
        let change = SettingsChange::Versioning(Versioning::Enabled);
        let changed = self.engine.set_bucket_settings(&bucket, 0, change);
        changed.await.unwrap();
    }

    /// Changes a setting of the warehouse's bucket, and counts its usage.
    pub(crate) async fn configure(&self, change: SettingsChange) {
        let bucket = BucketName::new("lake").unwrap();
        let bucket = self.engine.bucket(&bucket).await.unwrap();
        let changed = self.engine.set_bucket_settings(&bucket, 0, change);
        changed.await.unwrap();
        assert!(self.engine.count_usage(&bucket).await.unwrap());
    }

    /// Enables Object Lock, with a default retention unless `days` is 0.
    pub(crate) async fn enable_lock(&self, days: u32) {
        self.keep_versions().await;
        let mut lock = LockConfiguration::default();
        if days > 0 {
            (lock.mode, lock.days) = (RetentionMode::Compliance.into(), days);
        }
        self.configure(SettingsChange::ObjectLock(lock)).await;
    }

    pub(crate) async fn set_legal_hold(&self, location: &str, hold: LegalHold) {
        let (bucket, key) = parts(location);
        let bucket = self.engine.bucket(&bucket).await.unwrap();
        let lock = ObjectLock { legal_hold: hold.into(), ..ObjectLock::default() };
        let set = self.engine.set_object_lock(&bucket, &key, None, lock, false);
        set.await.unwrap();
    }

    /// Locations of all versions that the warehouse has, and whether each is a mark that something is deleted.
    pub(crate) async fn versions(&self) -> Vec<(String, bool)> {
        let bucket = BucketName::new("lake").unwrap();
        let bucket = self.engine.bucket(&bucket).await.unwrap();
        let request = ListVersions {
            bucket: &bucket,
            prefix: String::new(),
            delimiter: String::new(),
            key_marker: String::new(),
            version_marker: String::new(),
            max_keys: 1_000,
        };
        let page = self.engine.list_versions(&request).await.unwrap();
        let versions = page.versions.into_iter();
        let versions = versions.map(|v| (format!("s3://lake/{}", v.key), v.delete_marker));
        versions.collect()
    }

    /// Locations of all objects of the warehouse.
    pub(crate) async fn files(&self) -> Vec<String> {
        let bucket = BucketName::new("lake").unwrap();
        let bucket = self.engine.bucket(&bucket).await.unwrap();
        let request = ListObjects {
            bucket: &bucket,
            prefix: String::new(),
            delimiter: String::new(),
            after: String::new(),
            max_keys: 1_000,
        };
        let page = self.engine.list_objects(&request).await.unwrap();
        let keys = page.objects.into_iter();
        keys.map(|o| format!("s3://lake/{}", o.key)).collect()
    }
}

/// Tables are read beside the runtime of a test, which has no threads for that.
fn table_reader(engine: &Engine) -> Arc<TableReader> {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());
    let settings =
        lakeport_table_read::Settings { threads: 1, ..lakeport_table_read::Settings::default() };
    let store = Arc::new(EngineTableStore::new(engine.clone()));
    TableReader::new(store, settings, RUNTIME.handle().clone()).unwrap()
}

fn parts(location: &str) -> (BucketName, ObjectKey) {
    let (bucket, key) = location.strip_prefix("s3://").unwrap().split_once('/').unwrap();
    (BucketName::new(bucket).unwrap(), ObjectKey::new(key).unwrap())
}

/// Text of a field.
pub(crate) fn text<'a>(json: &'a Value, field: &str) -> &'a str {
    json[field].as_str().unwrap_or_else(|| panic!("{field}: {json}"))
}

pub(crate) fn schema() -> Value {
    json!({"type": "struct", "fields": [
        {"id": 1, "name": "id", "type": "long", "required": false},
        {"id": 2, "name": "name", "type": "string", "required": false},
    ]})
}

pub(crate) fn new_table(name: &str) -> Value {
    json!({"name": name, "schema": schema()})
}

/// The updates of an append: a snapshot that follows `number - 1`, and `main` on it.
pub(crate) fn append(table: &Value, number: i64) -> Value {
    let location = text(&table["metadata"], "location");
    let mut snapshot = json!({
        "snapshot-id": number, "sequence-number": number, "timestamp-ms": now_ms(),
        "manifest-list": format!("{location}/metadata/snap-{number}.avro"),
        "summary": {"operation": "append"}, "schema-id": 0,
    });
    if number > 1 {
        snapshot["parent-snapshot-id"] = json!(number - 1);
    }
    json!([
        {"action": "add-snapshot", "snapshot": snapshot},
        {"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": number},
    ])
}

/// That `main` is at a snapshot.
pub(crate) fn main_at(snapshot: Option<i64>) -> Value {
    json!([{"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": snapshot}])
}

fn now_ms() -> u64 {
    SystemClock::new().wall().0
}

fn bootstrap(drive: DriveId) -> Initialize {
    let drive = Bytes::copy_from_slice(drive.0.as_bytes());
    Initialize {
        cluster_id: Bytes::copy_from_slice(Uuid::from_u128(1).as_bytes()),
        feature_level: FEATURE_LEVEL,
        nodes: vec![NodeRow { node_id: 1, feature_level: FEATURE_LEVEL, ..NodeRow::default() }],
        pools: vec![PoolRow { pool_id: 1, name: "all".into(), ..PoolRow::default() }],
        drives: vec![DriveRow {
            drive_id: drive.clone(),
            node_id: 1,
            pool_id: 1,
            capacity_bytes: 1 << 40,
            ..DriveRow::default()
        }],
        placement_groups: vec![PlacementGroupRow {
            placement_group: 1,
            pool_id: 1,
            storage_class: "STANDARD".into(),
            layout_generation: 1,
            data: 1,
            most_per_node: 1,
            positions: vec![Position { drive_id: drive, ..Position::default() }],
            ..PlacementGroupRow::default()
        }],
        index_groups: vec![IndexGroupRow {
            index_group: 1,
            voters: vec![1],
            ..IndexGroupRow::default()
        }],
        ..Initialize::default()
    }
}

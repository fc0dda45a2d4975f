//! An API over metadata and tables in memory.

use axum::Router;
use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use futures::StreamExt;
use http::{HeaderMap, Request, StatusCode};
use lakeport_env::{Clock, SeededRandom, SystemClock};
use lakeport_gateway::{
    DataFiles, Deps, Gateway, GatewaySettings, RequestInfo, RootCredentials, Sealer,
    signing_key_purpose, token_hash,
};
use lakeport_metadata::control::FEATURE_LEVEL;
use lakeport_metadata::{MemoryMetadata, MetadataClient, WriteIds};
use lakeport_object::{BucketHandle, CreateBucket, Engine, Versioning};
use lakeport_proto::control::{
    CreateShare, CreateToken, DeltaSource, DriveRow, IndexGroupRow, Initialize, NewSchema,
    NewTable, NodeRow, PlacementGroupRow, PoolRow, Position, RemoveToken, Sealed, SetSetting,
    command, new_table, outcome,
};
use lakeport_shard::testing::MemShards;
use lakeport_sharing_delta::{Settings, SharingApi, routes};
use lakeport_sharing_pipeline::Pipeline;
use lakeport_table_read::{MemoryTableStore, TableReader};
use lakeport_types::{BucketName, DriveId, NodeId, RequestId, Secret, TimestampMs};
use serde_json::{Value, json};
use std::sync::Arc;
use tower::ServiceExt;
use uuid::Uuid;

pub(crate) struct World {
    pub(crate) router: Router,
    pub(crate) engine: Engine,
    pub(crate) metadata: Arc<MemoryMetadata>,
    pub(crate) store: Arc<MemoryTableStore>,
    /// Serves what the API's URLs lead to.
    pub(crate) files: DataFiles,
}

pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Answer {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.body.to_vec()).unwrap()
    }

    pub(crate) fn lines(&self) -> Vec<Value> {
        self.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// The `file` lines.
    pub(crate) fn files(&self) -> Vec<Value> {
        self.lines().iter().filter_map(|line| line.get("file").cloned()).collect()
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

pub(crate) fn uuid(n: u128) -> Uuid {
    Uuid::from_u128(n)
}

pub(crate) fn bytes_of(n: u128) -> Bytes {
    Bytes::copy_from_slice(uuid(n).as_bytes())
}

/// Tokens of the two recipients.
pub(crate) const TOKEN: &str =
    "dapi0000000000000000000000000000000000000000000000000000000000000001";
pub(crate) const OTHER_TOKEN: &str =
    "dapi0000000000000000000000000000000000000000000000000000000000000002";

impl World {
    /// Share `Sales` with tables `s.orders`, `s.frozen` (without history), `Big.t00`…`t04`,
    /// `Ärger.Größe`, `Ärger.later` (from version 1 on); share `other` of somebody else.
    pub(crate) async fn new() -> Self {
        Self::of_nodes(&[5]).await
    }

    /// The same in a store of these nodes, of which the first is asked. Each has a drive, and a placement
    /// group on it alone.
    pub(crate) async fn of_nodes(nodes: &[u64]) -> Self {
        Self::with_clock(nodes, Arc::new(SystemClock::new())).await
    }

    pub(crate) async fn with_clock(nodes: &[u64], clock: Arc<dyn Clock>) -> Self {
        let metadata = Arc::new(MemoryMetadata::new(2));
        let random = Arc::new(SeededRandom::new(1));
        let sealer = Arc::new(Sealer::new(&Secret::new([7; 32]), random.clone()));
        let ciphertext = sealer.seal(&signing_key_purpose(1), &[9; 32]).into();
        let drives: Vec<DriveId> = nodes.iter().map(|n| drive_of(*n)).collect();
        let engine_deps = lakeport_object::Deps {
            metadata: metadata.clone(),
            shards: Arc::new(MemShards::new(&drives)),
            write_ids: WriteIds::new(metadata.clone(), NodeId(nodes[0]), 1),
            clock: Arc::clone(&clock),
            random: random.clone(),
        };
        let engine = Engine::new(lakeport_object::Settings::default(), engine_deps);
        let deps = Deps {
            metadata: metadata.clone(),
            clock,
            random,
            sealer,
            root: RootCredentials {
                access_key: "root".into(),
                secret_key: Secret::new("rootrootroot".into()),
            },
        };
        let settings = GatewaySettings {
            sharing_endpoint: Some("https://lake.example".into()),
            ..GatewaySettings::default()
        };
        let gateway = Gateway::new(settings, deps);
        let store = Arc::new(MemoryTableStore::new());
        let handle = tokio::runtime::Handle::current();
        let threads = lakeport_table_read::Settings { threads: 2, ..Default::default() };
        let tables = TableReader::new(store.clone(), threads, handle).unwrap();
        let tables = Pipeline::new(tables, engine.clone(), Arc::clone(&gateway), 2);
        let api = SharingApi::new(
            Arc::clone(&gateway),
            Arc::clone(&tables),
            engine.clone(),
            Settings::new(NodeId(nodes[0])),
        );
        let world = Self {
            router: routes(&api),
            files: DataFiles::new(
                NodeId(nodes[0]),
                gateway,
                engine.clone(),
                tables.downloads.virtual_files(),
            ),
            engine,
            metadata,
            store,
        };
        let found = Initialize {
            signing_key: Some(Sealed { key_id: "1".into(), ciphertext }),
            ..bootstrap(nodes)
        };
        world.propose(command::Kind::Initialize(found)).await;
        world.create_bucket().await;
        world.share_all().await;
        world
    }

    /// The bucket of the tables, for objects: their logs are in a store of their own.
    async fn create_bucket(&self) -> BucketHandle {
        let bucket = CreateBucket {
            name: BucketName::new("lake").unwrap(),
            owner: "alice".into(),
            versioning: Versioning::Unversioned,
            tags: Vec::new(),
            object_lock: false,
        };
        self.engine.create_bucket(bucket).await.unwrap()
    }

    async fn share_all(&self) {
        let big: Vec<String> = (0..5).map(|n| format!("t{n:02}")).collect();
        let mut tables = vec![table(20, "s", "orders", true), table(21, "s", "frozen", false)];
        tables.extend(big.iter().zip(30..).map(|(name, n)| table(n, "Big", name, true)));
        tables.push(table(22, "Ärger", "Größe", true));
        tables.push(NewTable { start_version: 1, ..table(23, "Ärger", "later", true) });
        self.create_share(10, "Sales", tables).await;
        self.create_share(11, "other", vec![table(40, "s", "orders", true)]).await;
        self.create_token(50, 60, 10, TOKEN).await;
        self.create_token(51, 61, 11, OTHER_TOKEN).await;
    }

    pub(crate) async fn create_share(&self, id: u128, name: &str, tables: Vec<NewTable>) {
        let schema = |name: &str| NewSchema { name: name.into(), description: String::new() };
        self.propose(command::Kind::CreateShare(CreateShare {
            share_id: bytes_of(id),
            name: name.into(),
            description: "numbers".into(),
            schemas: vec![schema("s"), schema("Big"), schema("Ärger")],
            tables,
            ..CreateShare::default()
        }))
        .await;
    }

    pub(crate) async fn create_token(&self, id: u128, recipient: u128, share: u128, token: &str) {
        self.propose(command::Kind::CreateToken(CreateToken {
            token_id: bytes_of(id),
            recipient_id: bytes_of(recipient),
            share_id: bytes_of(share),
            secret_hash: Bytes::copy_from_slice(&token_hash(token)),
            created_by: "root".into(),
            ..CreateToken::default()
        }))
        .await;
    }

    pub(crate) async fn remove_token(&self) {
        self.remove_token_of(50).await;
    }

    pub(crate) async fn remove_token_of(&self, id: u128) {
        self.propose(command::Kind::RemoveToken(RemoveToken { token_id: bytes_of(id) })).await;
    }

    pub(crate) async fn set(&self, key: &str, value: &str) {
        self.propose(command::Kind::SetSetting(SetSetting {
            key: key.into(),
            value: value.into(),
            source: "admin".into(),
            changed_by: "root".into(),
            ..SetSetting::default()
        }))
        .await;
    }

    pub(crate) async fn propose(&self, command: command::Kind) {
        let outcome = self.metadata.propose_control(command).await.unwrap();
        assert!(!matches!(outcome, outcome::Kind::Refused(_)), "{outcome:?}");
    }

    pub(crate) async fn call(&self, request: Request<Body>) -> Answer {
        let mut request = request;
        request.extensions_mut().insert(info());
        let response = self.router.clone().oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        Answer { status: parts.status, headers: parts.headers, body }
    }

    /// A request below the first base, by the recipient of `Sales`.
    pub(crate) async fn get(&self, path: &str) -> Answer {
        self.get_with(path, &[]).await
    }

    pub(crate) async fn get_owned(&self, path: String) -> Answer {
        self.get(&path).await
    }

    pub(crate) async fn get_with(&self, path: &str, headers: &[(&str, &str)]) -> Answer {
        self.call(request("GET", path, headers, Body::empty())).await
    }

    pub(crate) async fn query(&self, body: &Value, headers: &[(&str, &str)]) -> Answer {
        self.query_raw(body.to_string(), headers).await
    }

    pub(crate) async fn query_raw(&self, body: String, headers: &[(&str, &str)]) -> Answer {
        let path = "/shares/sales/schemas/s/tables/orders/query";
        self.call(request("POST", path, headers, Body::from(body))).await
    }

    /// The parts of an answer's body, and whether it ended well.
    pub(crate) async fn stream(&self, body: &Value) -> (StatusCode, Vec<Bytes>, bool) {
        let path = "/shares/sales/schemas/s/tables/orders/query";
        let mut request = request("POST", path, &[], Body::from(body.to_string()));
        request.extensions_mut().insert(info());
        let response = self.router.clone().oneshot(request).await.unwrap();
        let status = response.status();
        let mut body = response.into_body().into_data_stream();
        let mut parts = Vec::new();
        while let Some(part) = body.next().await {
            match part {
                Ok(part) => parts.push(part),
                Err(_) => return (status, parts, false),
            }
        }
        (status, parts, true)
    }

    /// The body of an answer, part after part.
    pub(crate) async fn body(&self, body: &Value) -> BodyDataStream {
        let path = "/shares/sales/schemas/s/tables/orders/query";
        let mut request = request("POST", path, &[], Body::from(body.to_string()));
        request.extensions_mut().insert(info());
        let response = self.router.clone().oneshot(request).await.unwrap();
        assert_eq!(response.status(), 200);
        response.into_body().into_data_stream()
    }

    /// Writes a commit of the table behind `s.orders`.
    pub(crate) fn commit(&self, version: u64, actions: &[Value]) {
        self.commit_to("orders", version, actions);
    }

    pub(crate) fn commit_to(&self, table: &str, version: u64, actions: &[Value]) {
        let lines: Vec<String> = actions.iter().map(Value::to_string).collect();
        let key = format!("{table}/_delta_log/{version:020}.json");
        let time = TimestampMs(1_700_000_000_000 + version * 60_000);
        self.store.put("lake", &key, lines.join("\n"), time);
    }
}

pub(crate) fn info() -> RequestInfo {
    RequestInfo {
        id: RequestId(1),
        remote: [127, 0, 0, 1].into(),
        secure: true,
        ingress: lakeport_gateway::Ingress::Direct,
    }
}

pub(crate) fn request(
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: Body,
) -> Request<Body> {
    let mut builder = Request::builder().method(method).uri(format!("/_delta-sharing/v1{path}"));
    if !headers.iter().any(|(name, _)| *name == "authorization") {
        builder = builder.header("authorization", format!("Bearer {TOKEN}"));
    }
    for (name, value) in headers {
        builder = builder.header(*name, *value);
    }
    builder.body(body).unwrap()
}

fn drive_of(node: u64) -> DriveId {
    DriveId(uuid(0x1000 + u128::from(node)))
}

fn bootstrap(nodes: &[u64]) -> Initialize {
    let node = |node_id: &u64| NodeRow {
        node_id: *node_id,
        feature_level: FEATURE_LEVEL,
        api_address: format!("http://node{node_id}.example:9000"),
        ..NodeRow::default()
    };
    let drive = |node_id: &u64| DriveRow {
        drive_id: bytes_of(drive_of(*node_id).0.as_u128()),
        node_id: *node_id,
        pool_id: 1,
        capacity_bytes: 1 << 40,
        ..DriveRow::default()
    };
    let placement_group = |(id, node): (u32, &u64)| PlacementGroupRow {
        placement_group: id,
        pool_id: 1,
        storage_class: "STANDARD".into(),
        layout_generation: 1,
        data: 1,
        most_per_node: 1,
        positions: vec![Position {
            drive_id: bytes_of(drive_of(*node).0.as_u128()),
            ..Position::default()
        }],
        ..PlacementGroupRow::default()
    };
    Initialize {
        cluster_id: bytes_of(1),
        feature_level: FEATURE_LEVEL,
        nodes: nodes.iter().map(node).collect(),
        pools: vec![PoolRow { pool_id: 1, name: "all".into(), ..PoolRow::default() }],
        drives: nodes.iter().map(drive).collect(),
        placement_groups: (1..).zip(nodes).map(placement_group).collect(),
        index_groups: vec![IndexGroupRow {
            index_group: 1,
            voters: vec![nodes[0]],
            ..IndexGroupRow::default()
        }],
        ..Initialize::default()
    }
}

fn table(id: u128, schema: &str, name: &str, history: bool) -> NewTable {
    let source = DeltaSource { bucket: "lake".into(), location: name.into(), entry: None };
    NewTable {
        table_id: bytes_of(id),
        schema: schema.into(),
        name: name.into(),
        source: Some(new_table::Source::Delta(source)),
        history,
        ..NewTable::default()
    }
}

pub(crate) fn protocol() -> Value {
    json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}})
}

pub(crate) fn metadata(configuration: Value) -> Value {
    let schema = json!({"type": "struct", "fields": [
        {"name": "n", "type": "long", "nullable": true, "metadata": {"comment": "a number", "delta.x": 1}},
        {"name": "p", "type": "string", "nullable": true, "metadata": {}},
    ]});
    json!({"metaData": {
        "id": "5fba94ed-9794-4965-ba6e-6ee3c0d22af9",
        "name": "orders",
        "format": {"provider": "parquet", "options": {}},
        "schemaString": schema.to_string(),
        "partitionColumns": ["p"],
        "configuration": configuration,
        "createdTime": 1_700_000_000_000_u64,
    }})
}

pub(crate) fn add(path: &str, p: &str, min: i64, max: i64) -> Value {
    let stats = json!({"numRecords": 10, "minValues": {"n": min}, "maxValues": {"n": max}, "nullCount": {"n": 0}});
    json!({"add": {"path": path, "partitionValues": {"p": p}, "size": 100, "dataChange": true,
        "modificationTime": 1_700_000_000_000_u64, "stats": stats.to_string()}})
}

pub(crate) fn error_code(answer: &Answer) -> (u16, String) {
    let json = answer.json();
    assert_eq!(json.as_object().unwrap().len(), 2, "{json}");
    assert_eq!(answer.header("content-type"), "application/json; charset=utf-8");
    (answer.status.as_u16(), json["errorCode"].as_str().unwrap().to_owned())
}

/// `s.orders` with two commits of a file each.
pub(crate) async fn orders() -> World {
    let world = World::new().await;
    world.commit(0, &[protocol(), metadata(json!({})), add("p=a/1.parquet", "a", 0, 9)]);
    world.commit(1, &[add("p=b/2%20x.parquet", "b", 10, 19)]);
    world
}

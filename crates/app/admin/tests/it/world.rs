//! The API over metadata, shards and tables in memory.

use async_trait::async_trait;
use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use http::Request;
use lakeport_admin::{
    AdminError, AdminSettings, AuthorityRotation, DriveReplacer, DriveSpace, GroupBoard,
    GroupStatus, router,
};
use lakeport_env::{Clock, Randomness, SeededRandom, SystemClock};
use lakeport_gateway::sigv4::keys::derive;
use lakeport_gateway::sigv4::verify::amz_date;
use lakeport_gateway::sigv4::{Scope, sign_headers};
use lakeport_gateway::{
    Deps, Gateway, GatewaySettings, Health, HealthReport, RequestInfo, RootCredentials, Sealer,
};
use lakeport_heal::Healer;
use lakeport_metadata::control::{ClusterMap, FEATURE_LEVEL};
use lakeport_metadata::{Freshness, MemoryMetadata, MetadataClient, Plane, WriteIds};
use lakeport_object::Engine;
use lakeport_placement::{DriveLocation, build_groups, group_count};
use lakeport_proto::control::{
    DriveRow, IndexGroupRow, Initialize, MetadataCopies, NodeRow, PlacementGroupRow, PoolRow,
    Position, command, outcome,
};
use lakeport_shard::testing::MemShards;
use lakeport_sharing_pipeline::Pipeline;
use lakeport_table_read::{MemoryTableStore, TableReader};
use lakeport_types::{DriveId, Geometry, NodeId, RequestId, Secret, TimestampMs};
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::runtime::Handle;
use tower::ServiceExt;
use uuid::Uuid;

const HOST: &str = "lake.test";
const TIB: u64 = 1 << 40;
const GIB: u64 = 1 << 30;

pub(crate) struct World {
    router: Router,
    clock: Arc<dyn Clock>,
    pub(crate) metadata: Arc<MemoryMetadata>,
    pub(crate) engine: Engine,
    /// The voters that the index group's leader reports.
    pub(crate) index_voters: Arc<std::sync::Mutex<Vec<u64>>>,
    _keys: tempfile::TempDir,
}

struct Well;

#[async_trait]
impl Health for Well {
    fn report(&self) -> HealthReport {
        HealthReport::default()
    }

    async fn against_stopping(&self) -> Vec<String> {
        Vec::new()
    }
}

struct Replaced;

#[async_trait]
impl DriveReplacer for Replaced {
    async fn replace(&self, lost: DriveId) -> Result<DriveId, AdminError> {
        Ok(lost)
    }

    async fn add(&self, node: NodeId, _path: &str) -> Result<DriveId, AdminError> {
        Ok(drive_id(node.0, 99))
    }

    async fn attach(&self, node: NodeId, path: &str) -> Result<DriveId, AdminError> {
        self.add(node, path).await
    }
}

/// Node 1 leads the control plane and the index group, and does as it is told. Node 4 takes over from nobody.
struct Led(Arc<std::sync::Mutex<Vec<u64>>>);

#[async_trait]
impl GroupBoard for Led {
    async fn led_by(&self, node: NodeId) -> Result<Vec<GroupStatus>, String> {
        let led = [None, Some(1)].map(|index_group| GroupStatus {
            index_group,
            leader: 1,
            term: 1,
            voters: match index_group {
                Some(_) => self.0.lock().unwrap().clone(),
                None => vec![1, 2, 3],
            },
            behind: vec![3],
        });
        Ok(led.into_iter().filter(|_| node == NodeId(1)).collect())
    }

    async fn hand_on(
        &self,
        _leader: NodeId,
        _group: Plane,
        to: NodeId,
    ) -> Result<Option<String>, String> {
        Ok((to == NodeId(4)).then(|| "node 4 did not take it over".to_owned()))
    }

    /// Node 2 takes its time.
    async fn exchange_vote(
        &self,
        _leader: NodeId,
        from: NodeId,
        _to: NodeId,
    ) -> Result<Option<String>, String> {
        match from {
            NodeId(2) => Err("no answer in time".to_owned()),
            NodeId(1) => Ok(Some("node 1 leads".to_owned())),
            _ => Ok(None),
        }
    }
}

struct Rotated;

#[async_trait]
impl AuthorityRotation for Rotated {
    async fn rotate(&self) -> Result<String, AdminError> {
        Ok("0123456789abcdef".to_owned())
    }
}

fn build() -> lakeport_admin::Build {
    lakeport_admin::Build {
        version: "1.2.3".into(),
        commit: "0123abcd".into(),
        public_listener: None,
    }
}

impl World {
    /// A store of one node with one drive.
    pub(crate) async fn new() -> Self {
        Self::of(1, 1).await
    }

    /// A store of nodes with so many drives each, each drive with a GiB on it. With four nodes or more its
    /// geometry is 2+2.
    #[allow(clippy::too_many_lines, reason = "one step for each component")]
    pub(crate) async fn of(n_nodes: u64, n_drives: u64) -> Self {
        let metadata = Arc::new(MemoryMetadata::new(2));
        let random: Arc<dyn Randomness> = Arc::new(SeededRandom::new(1));
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let outcome =
            metadata.propose_control(command::Kind::Initialize(initialize(n_nodes, n_drives)));
        let outcome = outcome.await.unwrap();
        assert!(!matches!(outcome, outcome::Kind::Refused(_)), "{outcome:?}");

        let deps = Deps {
            metadata: metadata.clone(),
            clock: Arc::clone(&clock),
            random: Arc::clone(&random),
            sealer: Arc::new(Sealer::new(&Secret::new([7; 32]), Arc::clone(&random))),
            root: RootCredentials {
                access_key: "root".to_owned(),
                secret_key: Secret::new(secret_of("root")),
            },
        };
        let gateway = Gateway::new(GatewaySettings::default(), deps);
        let deps = lakeport_object::Deps {
            metadata: metadata.clone(),
            shards: Arc::new(MemShards::new(&[])),
            write_ids: WriteIds::new(metadata.clone(), NodeId(1), 1),
            clock: Arc::clone(&clock),
            random,
        };
        let keys = tempfile::tempdir().unwrap();
        let key_file = lakeport_kms::KeyFile::open(Ok(keys.path().join("keys")), None).unwrap();
        let kms = Some(Arc::new(lakeport_kms::Kms::new(key_file, None, std::time::Duration::ZERO)));
        let engine = Engine::new(
            lakeport_object::Settings { kms, ..lakeport_object::Settings::default() },
            deps,
        );
        let threads = lakeport_table_read::Settings { threads: 1, ..Default::default() };
        let healer = Healer::new(
            lakeport_heal::Settings::default(),
            engine.clone(),
            metadata.clone(),
            Arc::clone(&clock),
            Arc::new(lakeport_heal::Everything),
        );
        let index_voters = Arc::new(std::sync::Mutex::new(vec![1, 2, 3]));
        let tables = TableReader::new(Arc::new(orders()), threads, Handle::current()).unwrap();
        let sharing = Pipeline::new(Arc::clone(&tables), engine.clone(), Arc::clone(&gateway), 2);
        let audit = lakeport_audit::Audit::new(lakeport_audit::Deps {
            gateway: Arc::clone(&gateway),
            node: NodeId(1),
            has_run_before: false,
            homes: Arc::new(Vec::new),
            meta_dirs: Vec::new(),
            memory_bytes: 0,
            peers: None,
            ca_file: None,
        });
        let router = router(AdminSettings {
            replication: replication(&gateway, &engine),
            lifecycle: Arc::new(lakeport_lifecycle::Lifecycle {
                engine: engine.clone(),
                metadata: Arc::clone(gateway.metadata()),
                audit: Box::new(|_, _, _| {}),
                rules_of: |_| Vec::new(),
                imported: Arc::new(NoCatalog),
                day: lakeport_lifecycle::DAY,
                worker: lakeport_lifecycle::Worker::default(),
            }),
            audit: audit.clone(),
            mirrors: lakeport_admin::Mirrors::new(Arc::clone(&gateway), engine.clone()),
            sharing: Arc::clone(&sharing),
            engine: engine.clone(),
            overrides: std::collections::BTreeMap::new(),
            discovery: lakeport_admin::ShareDiscovery::new(
                Arc::clone(&gateway),
                Arc::clone(&sharing),
                engine.clone(),
                Arc::new(audit),
            ),
            gateway,
            tables,
            health: Arc::new(Well),
            healer: healer.clone(),
            jobs: Arc::new(healer),
            drives: Arc::new(Replaced),
            space_usage: Arc::new(|| Box::pin(async { Ok(Default::default()) })),
            drive_space: Arc::new(move || spaces(n_nodes, n_drives)),
            groups: Arc::new(Led(Arc::clone(&index_voters))),
            builds: Arc::new(|_| Box::pin(async { Some(build()) })),
            // Of nine nodes the last one says nothing.
            is_suspect: Arc::new(|node| node == NodeId(9)),
            control_voters: Arc::new(move || (1..=n_nodes.min(3)).map(NodeId).collect()),
            authority: Some(Arc::new(Rotated)),
            backups: Arc::new(crate::backups::Empty),
            sealing_key: Arc::new(crate::backups::Empty),
        });
        Self { router, clock, metadata, engine, index_voters, _keys: keys }
    }

    /// Runs a command of the control plane that can't be refused.
    pub(crate) async fn command(&self, command: command::Kind) {
        let outcome = self.metadata.propose_control(command).await.unwrap();
        assert!(!matches!(outcome, outcome::Kind::Refused(_)), "{outcome:?}");
    }

    pub(crate) async fn map(&self) -> Arc<ClusterMap> {
        let view = self.metadata.control(Freshness::Linearizable).await;
        view.unwrap().map().unwrap().unwrap()
    }

    /// Sends a request signed by `who`, JSON or nothing, and gives status and JSON or nothing.
    pub(crate) async fn ask(
        &self,
        who: &str,
        method: &str,
        path: &str,
        body: &Value,
    ) -> (u16, Value) {
        self.ask_on(who, method, path, body, "").await
    }

    /// The same, based on a revision.
    pub(crate) async fn ask_on(
        &self,
        who: &str,
        method: &str,
        path: &str,
        body: &Value,
        if_match: &str,
    ) -> (u16, Value) {
        let body = match body {
            Value::Null => String::new(),
            body => body.to_string(),
        };
        let path = format!("/_lakeport/admin/v1{path}");
        let now = self.clock.wall();
        let scope = Scope {
            date: amz_date(now)[..8].to_owned(),
            region: "us-east-1".to_owned(),
            service: "s3".to_owned(),
        };
        let key = derive(&secret_of(who), &scope);
        let signed =
            sign_headers(&key, who, &scope, now, method, HOST, &path, &[], body.as_bytes());
        let info = RequestInfo {
            id: RequestId(1),
            remote: [127, 0, 0, 1].into(),
            secure: true,
            ingress: lakeport_gateway::Ingress::Direct,
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", HOST)
            .header("authorization", signed.authorization)
            .header("x-amz-date", signed.amz_date)
            .header("x-amz-content-sha256", signed.content_sha256)
            .header(lakeport_admin_api::CONFIRM_HEADER, "true")
            .extension(info);
        let request = match if_match {
            "" => request,
            revision => request.header("if-match", revision),
        };
        let request = request.body(Body::from(body)).unwrap();
        let answer = self.router.clone().oneshot(request).await.unwrap();
        let status = answer.status().as_u16();
        let body = axum::body::to_bytes(answer.into_body(), usize::MAX).await;
        let body = body.unwrap();
        let body =
            if body.is_empty() { Value::Null } else { serde_json::from_slice(&body).unwrap() };
        (status, body)
    }

    /// Asks for what can't be refused.
    pub(crate) async fn done(&self, who: &str, method: &str, path: &str, body: &Value) -> Value {
        let (status, answer) = self.ask(who, method, path, body).await;
        assert!((200..300).contains(&status), "{method} {path}: {answer}");
        answer
    }
}

/// Secrets are made of the access keys they belong to.
pub(crate) fn secret_of(access_key: &str) -> String {
    format!("{access_key}-secret")
}

/// The id of a drive; a node's are counted from 1.
pub(crate) fn drive_id(node: u64, drive: u64) -> DriveId {
    DriveId(Uuid::from_u128(u128::from(node << 8 | drive)))
}

fn drive_ids(n_nodes: u64, n_drives: u64) -> impl Iterator<Item = (u64, DriveId)> {
    (1..=n_nodes).flat_map(move |node| (1..=n_drives).map(move |n| (node, drive_id(node, n))))
}

fn spaces(n_nodes: u64, n_drives: u64) -> Vec<DriveSpace> {
    let spaces = drive_ids(n_nodes, n_drives).map(|(_, drive)| DriveSpace {
        file_system: None,
        drive,
        used_bytes: GIB,
        free_bytes: TIB,
    });
    spaces.collect()
}

fn bytes_of(drive: DriveId) -> Bytes {
    Bytes::copy_from_slice(drive.0.as_bytes())
}

fn initialize(n_nodes: u64, n_drives: u64) -> Initialize {
    let drives: Vec<(u64, DriveId)> = drive_ids(n_nodes, n_drives).collect();
    let nodes = (1..=n_nodes).map(|node_id| NodeRow {
        node_id,
        feature_level: FEATURE_LEVEL,
        metadata_copies: Some(MetadataCopies {
            drive_ids: (drives.iter().filter(|(node, _)| *node == node_id))
                .map(|(_, drive)| bytes_of(*drive))
                .collect(),
            ..MetadataCopies::default()
        }),
        ..NodeRow::default()
    });
    let rows = drives.iter().map(|(node, drive)| DriveRow {
        drive_id: bytes_of(*drive),
        node_id: *node,
        pool_id: 1,
        capacity_bytes: TIB,
        label: format!("/mnt/{drive}"),
        ..DriveRow::default()
    });
    Initialize {
        cluster_id: Bytes::from_static(&[1; 16]),
        feature_level: FEATURE_LEVEL,
        nodes: nodes.collect(),
        pools: vec![PoolRow { pool_id: 1, name: "all".to_owned(), ..PoolRow::default() }],
        drives: rows.collect(),
        placement_groups: placement_groups(n_nodes, &drives),
        index_groups: vec![IndexGroupRow {
            index_group: 1,
            voters: (1..=n_nodes.min(3)).collect(),
            ..IndexGroupRow::default()
        }],
        ..Initialize::default()
    }
}

fn placement_groups(n_nodes: u64, drives: &[(u64, DriveId)]) -> Vec<PlacementGroupRow> {
    let (data, parity) = if n_nodes < 4 { (1, 0) } else { (2, 2) };
    let geometry = Geometry::new(data, parity).unwrap();
    let places = drives.iter().map(|(node, drive)| DriveLocation {
        drive: *drive,
        node: NodeId(*node),
        zone: lakeport_types::Zone::NONE,
        capacity_bytes: TIB,
    });
    let places: Vec<DriveLocation> = places.collect();
    let n_groups = group_count(drives.len(), geometry.width());
    let groups = build_groups(&places, geometry, 1, n_groups).unwrap();
    let groups = (0..).zip(groups).map(|(placement_group, drives)| {
        let positions = drives
            .into_iter()
            .map(|drive| Position { drive_id: bytes_of(drive), ..Position::default() });
        PlacementGroupRow {
            placement_group,
            pool_id: 1,
            storage_class: "STANDARD".to_owned(),
            layout_generation: 1,
            data: u32::from(data),
            parity: u32::from(parity),
            most_per_node: 1,
            positions: positions.collect(),
            ..PlacementGroupRow::default()
        }
    });
    groups.collect()
}

/// An empty Delta table at `orders` in the bucket `lake`.
fn orders() -> MemoryTableStore {
    let schema = json!({"type": "struct", "fields": [
        {"name": "n", "type": "long", "nullable": true, "metadata": {}},
    ]});
    let protocol = json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}});
    let metadata = json!({"metaData": {
        "id": "5fba94ed-9794-4965-ba6e-6ee3c0d22af9",
        "format": {"provider": "parquet", "options": {}},
        "schemaString": schema.to_string(),
        "partitionColumns": [],
        "configuration": {},
        "createdTime": 1_700_000_000_000_u64,
    }});
    let store = MemoryTableStore::new();
    store.put(
        "lake",
        "orders/_delta_log/00000000000000000000.json",
        format!("{protocol}\n{metadata}"),
        TimestampMs(1_700_000_000_000),
    );
    store
}

struct NoCatalog;

#[async_trait::async_trait]
impl lakeport_lifecycle::ImportedFiles for NoCatalog {
    async fn in_bucket(&self, name: &str) -> Result<lakeport_lifecycle::Imports, String> {
        Err(format!("there is no catalog for {name}"))
    }
}

fn replication(
    gateway: &Arc<Gateway>,
    engine: &lakeport_object::Engine,
) -> Arc<lakeport_replication::Replication> {
    lakeport_replication::Replication::new(lakeport_replication::Deps {
        gateway: Arc::clone(gateway),
        engine: engine.clone(),
        node: NodeId(1),
        peers: None,
        leader: Box::new(|| Some(NodeId(1))),
        ca_file: None,
        region: String::new(),
    })
}

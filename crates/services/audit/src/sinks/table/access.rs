//! How the sink reaches the catalog and the store: within the process, so none of it is recorded.

use super::columns::{TIME_ID, schema, upgrade};
use axum::Router;
use http::{Method, StatusCode};
use lakeport_gateway::Gateway;
use lakeport_iceberg_format::{METADATA_BYTES_MAX, TableMetadata};
use lakeport_object::Engine;
use lakeport_settings::audit::AuditTable;
use lakeport_settings::maintenance::Job;
use lakeport_table_store::EngineTableStore;
use lakeport_table_write::FileIo;
use serde_json::{Value, json};
use std::sync::Arc;
use tower::ServiceExt;

const BASE: &str = "/_iceberg/v1";
/// The table property that marks an audit table, with the version of its layout.
const MARK: (&str, &str) = ("lakeport.audit.format", "1");
/// The ID and name of the partition field.
const DAY_FIELD: (i32, &str) = (1_000, "event_day");

#[derive(Clone)]
pub struct TableAccess {
    /// Signs requests to the catalog.
    pub gateway: Arc<Gateway>,
    /// The catalog's routes. Commits are validated like any client's.
    pub catalog: Router,
    pub engine: Engine,
}

struct Refusal {
    status: StatusCode,
    message: String,
}

impl From<Refusal> for String {
    fn from(refusal: Refusal) -> Self {
        refusal.message
    }
}

fn path_of(table: &AuditTable) -> String {
    format!("{BASE}/{}/namespaces/{}/tables/{}", table.warehouse, table.namespace, table.name)
}

impl TableAccess {
    /// A GET without a body, and a POST with one.
    async fn call(&self, path: &str, body: Option<&Value>) -> Result<Value, Refusal> {
        let failed =
            |message: String| Refusal { status: StatusCode::INTERNAL_SERVER_ERROR, message };
        let request = match body {
            Some(body) => {
                self.gateway.own_request(Method::POST, path, body.to_string().into_bytes())
            }
            None => self.gateway.own_request(Method::GET, path, Vec::new()),
        };
        let request = request.map_err(|error| failed(error.to_string()))?;
        let Ok(response) = self.catalog.clone().oneshot(request).await;
        let status = response.status();
        let body = axum::body::to_bytes(response.into_body(), 2 * METADATA_BYTES_MAX).await;
        let body = body.map_err(|error| failed(error.to_string()))?;
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        if status.is_success() {
            return Ok(body);
        }
        let message = body["error"]["message"].as_str().unwrap_or(status.as_str()).to_owned();
        Err(Refusal { status, message })
    }

    /// The table's metadata. The table is created if it is missing, and so are its namespace and warehouse.
    pub(super) async fn load(&self, table: &AuditTable) -> Result<TableMetadata, String> {
        let mut loaded = match self.call(&path_of(table), None).await {
            Err(refusal) if refusal.status == StatusCode::NOT_FOUND => self.create(table).await?,
            loaded => loaded?,
        };
        let mut metadata = loaded["metadata"].take();
        if metadata["properties"][MARK.0] != MARK.1 {
            return Err(format!(
                "{table} exists and is not an audit table: set audit.table to a new name"
            ));
        }
        if let Some(commit) = upgrade(&metadata) {
            // After a conflict another node has added the columns, or the next round does.
            self.commit(table, &commit).await?;
            metadata = self.call(&path_of(table), None).await?["metadata"].take();
        }
        TableMetadata::parse(metadata.to_string().as_bytes())
            .map_err(|error| format!("{table}: {error}"))
    }

    async fn create(&self, table: &AuditTable) -> Result<Value, String> {
        let namespaces = format!("{BASE}/{}/namespaces", table.warehouse);
        let day = json!({ "source-id": TIME_ID, "field-id": DAY_FIELD.0, "name": DAY_FIELD.1, "transform": "day" });
        let new_table = json!({
            "name": table.name,
            "schema": schema(),
            "partition-spec": { "spec-id": 0, "fields": [day] },
            "properties": {
                (MARK.0): MARK.1,
                "format-version": "2",
                // There is a commit for each node and interval. Maintenance merges their files, and deletes expired ones.
                "write.metadata.delete-after-commit.enabled": "true",
                "write.metadata.previous-versions-max": "20",
                (Job::Compaction.setting()): "enabled targetFileSizeMB=64",
                (Job::Snapshots.setting()): "enabled maxSnapshotAgeHours=1",
                (Job::Files.setting()): "enabled unreferencedDays=1 noncurrentDays=1",
            },
        });
        let steps = [
            (format!("{BASE}/warehouses"), json!({ "name": table.warehouse })),
            (namespaces.clone(), json!({ "namespace": [table.namespace] })),
            (format!("{namespaces}/{}/tables", table.namespace), new_table),
        ];
        let mut conflict = String::new();
        for (path, body) in steps {
            match self.call(&path, Some(&body)).await {
                Ok(_) => {}
                // It exists; or, for a warehouse, a bucket of its name does.
                Err(refusal) if refusal.status == StatusCode::CONFLICT => {
                    conflict = format!(" ({})", refusal.message)
                }
                Err(refusal) => {
                    return Err(format!("{table} can't be created: {}{conflict}", refusal.message));
                }
            }
        }
        Ok(self.call(&path_of(table), None).await?)
    }

    /// Sends a commit; `false` if another writer came first.
    pub(super) async fn commit(&self, table: &AuditTable, request: &Value) -> Result<bool, String> {
        match self.call(&path_of(table), Some(request)).await {
            Ok(_) => Ok(true),
            Err(refusal) if refusal.status == StatusCode::CONFLICT => Ok(false),
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// For the files of one commit.
    pub(super) fn files(&self) -> FileIo {
        let store = EngineTableStore::new(self.engine.clone()).owned_by("root");
        FileIo::new(Arc::new(store))
    }
}

//! The table behind a URL or credentials.

use lakeport_gateway::Gateway;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, SharedTable};
use lakeport_sharing_history::Reader;
use lakeport_types::{ErrorClass, HasClass, TimestampMs};
use uuid::Uuid;

/// The table that a URL or credentials are for.
#[derive(Clone)]
pub struct Granted {
    pub view: ControlView,
    pub share: Uuid,
    pub table: SharedTable,
    pub is_for_iceberg: bool,
    /// When the recipient got the share; zero for the store's own work.
    pub since: TimestampMs,
    /// The recipient whose chain of Iceberg snapshots may have listed the file.
    pub chain_of: Option<Reader>,
}

impl Granted {
    /// Finds the table behind a URL. The grant itself is checked already.
    pub async fn find(gateway: &Gateway, id: Uuid) -> Result<Self, ErrorClass> {
        for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
            let view = gateway.metadata().control(freshness).await;
            let view = view.map_err(|error| error.class())?;
            let found = view.table_by_id(id).map_err(|e| e.class())?;
            let Some(found) = found else {
                continue;
            };
            let table = view.table(found.share, &found.schema, &found.name);
            if let Some(table) = table.map_err(|error| error.class())? {
                return Ok(Self {
                    view,
                    share: found.share,
                    table,
                    is_for_iceberg: false,
                    since: TimestampMs(0),
                    chain_of: None,
                });
            }
        }
        Err(ErrorClass::NotFound)
    }
}

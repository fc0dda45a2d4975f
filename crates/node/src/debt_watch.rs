//! Asks again and again which writes lack shards, so that the health of this node promises no more than these can
//! lose.

use crate::health::NodeHealth;
use lakeport_admin::Debts;
use lakeport_metadata::{Freshness, MetadataClient, MetadataError};
use std::sync::Arc;

/// Watches until the future is dropped. Each look is one small question to each index group; debts are mostly paid within
/// seconds, and probes come as often.
pub(crate) async fn watch_debts(metadata: Arc<dyn MetadataClient>, health: Arc<NodeHealth>) {
    loop {
        let asked = ask(&*metadata).await;
        if let Err(error) = &asked {
            tracing::debug!(%error, "could not query the heal backlog");
        }
        health.set_debts(asked.ok().flatten());
        tokio::time::sleep(health.until_next_look()).await;
    }
}

/// `None` before the store is founded.
async fn ask(metadata: &dyn MetadataClient) -> Result<Option<Debts>, MetadataError> {
    let view = metadata.control(Freshness::Confirmed).await?;
    match view.map()? {
        Some(map) => Debts::ask(metadata, &map).await.map(Some),
        None => Ok(None),
    }
}

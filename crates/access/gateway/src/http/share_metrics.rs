//! Requests, bytes and latency of each share, from the events that the audit log gets too.

use crate::audit::{Event, Kind};
use crate::gateway::Gateway;
use lakeport_metadata::Freshness;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::Arc;
use uuid::Uuid;

/// The label of shares beyond the limit. A share's name can't have a space.
const OTHER_SHARES: &str = "other shares";

/// The shares that have a label of their own. A label is kept until the process ends, as its series are.
#[derive(Default)]
pub(crate) struct ShareLabels(RwLock<HashMap<Uuid, Arc<str>>>);

impl Gateway {
    /// `None` if the share does not exist, or can't be looked up now.
    pub(crate) async fn share_label(&self, share: Uuid) -> Option<Arc<str>> {
        let labels = &self.share_labels.0;
        let limit = self.settings.metrics_max_shares;
        let known = |labels: &HashMap<Uuid, Arc<str>>| {
            let label = labels.get(&share).cloned();
            label.or_else(|| (labels.len() >= limit).then(|| OTHER_SHARES.into()))
        };
        if let Some(label) = known(&labels.read()) {
            return Some(label);
        }
        let view = self.metadata.control(Freshness::Confirmed).await.ok()?;
        let name = view.share_by_id(share).ok()??.name;
        let mut labels = labels.write();
        known(&labels).or_else(|| Some(Arc::clone(labels.entry(share).or_insert(name.into()))))
    }
}

/// Counts a recipient's request whose response has ended.
pub(crate) fn count(share: &Arc<str>, kind: Kind, event: &Event) {
    let kind = match kind {
        Kind::Query => "query",
        Kind::Metadata => "metadata",
        Kind::Read => "read",
        Kind::Admin | Kind::Login | Kind::Table | Kind::Access | Kind::Lock | Kind::Lifecycle => {
            return;
        }
    };
    let outcome = match event.status {
        _ if event.is_denied() => "denied",
        Some(429) => "throttled",
        Some(500..) => "server_error",
        Some(400..) => "client_error",
        _ if event.is_complete => "success",
        _ => "aborted",
    };
    let share = || metrics::SharedString::from_shared(Arc::clone(share));
    metrics::counter!("lakeport_share_requests_total", "share" => share(), "kind" => kind, "outcome" => outcome).increment(1);
    metrics::counter!("lakeport_share_response_bytes_total", "share" => share(), "kind" => kind)
        .increment(event.bytes);
    if outcome == "success" {
        metrics::histogram!("lakeport_share_request_duration_seconds", "share" => share(), "kind" => kind).record(event.latency);
    }
}

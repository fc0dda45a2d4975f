//! Health routes, for balancers and orchestrators: no authentication, no detail about data.
//!
//! `live`: the process answers. `ready`: it can serve now (control state confirmed, no drive out of its reach alone,
//! not draining). `cluster`: whether everything can be read and written, and what can still be lost; with
//! `?maintenance=true` whether this node may be stopped now, or with `&zone=NAME` a whole zone, 412 where it may not;
//! and with `?jobs=true` also the
//! background jobs of all nodes. Paths under `/_lakeport/health/`
//! and, for the probes of today, `/minio/health/`.

use async_trait::async_trait;
use axum::Json;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, Uri};
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Clone, Debug, Default, Serialize)]
pub struct HealthReport {
    /// Whether requests are served now.
    pub ready: bool,
    /// Whether reads and writes have their quorum.
    pub cluster_ok: bool,
    /// Why not, in an operator's words; empty when all is well.
    pub reasons: Vec<String>,
    /// Advice, and what automatic rebuilds wait for. A notice is not a problem by itself.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<String>,
    /// Whether a doubtful clock has paused irreversible actions.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub clock_paused: bool,
    /// Further drives that may be lost without losing data; `None` is unknown, never "fine".
    pub can_lose_drives: Option<u32>,
    /// The same for whole disks, which several drives may share.
    pub can_lose_disks: Option<u32>,
    /// Or further nodes; `None` is unknown, and 0 all that a node alone can say.
    pub can_lose_nodes: Option<u32>,
    /// Age of the confirmed control state in milliseconds; `None` before the first.
    pub control_age_ms: Option<u64>,
    /// `None` unless a node has a zone label.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zones: Option<ZoneReport>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ZoneReport {
    /// The labels in use.
    pub names: Vec<String>,
    /// Everything would stay readable.
    pub can_lose_for_reads: bool,
    /// Writes would continue too.
    pub can_lose_for_writes: bool,
    /// Why not, and what would help.
    pub reasons: Vec<String>,
}

impl ZoneReport {
    /// Withdraws the promise unless the store's tolerance `is_known`.
    pub fn if_known(mut self, is_known: bool) -> Self {
        if !is_known && self.can_lose_for_reads {
            (self.can_lose_for_reads, self.can_lose_for_writes) = (false, false);
            let reason = "it is not known now whether a zone can be lost";
            self.reasons.push(reason.to_owned());
        }
        self
    }
}

/// Asked on every probe.
#[async_trait]
pub trait Health: Send + Sync + 'static {
    /// The state now. Must not block.
    fn report(&self) -> HealthReport;

    /// The background jobs of all nodes, as the admin API declares them. Must not block.
    fn background_jobs(&self) -> Value {
        Value::Null
    }

    /// What stands against stopping this node now, in an operator's words; nothing when all would stay
    /// readable and writable. What is not known stands against it. Takes a few seconds at most.
    async fn against_stopping(&self) -> Vec<String>;

    /// The same for stopping all nodes of a zone at once.
    async fn against_stopping_zone(&self, zone: &str) -> Vec<String> {
        vec![format!("no node is in zone '{zone}'")]
    }
}

/// Replaces reasons that the client may not see.
fn withhold(reasons: &mut Vec<String>) {
    if !reasons.is_empty() {
        *reasons =
            vec!["the reasons are withheld from anonymous requests through a proxy".to_owned()];
    }
}

/// Answers a health path, or `None` when it is not one. Reasons and notices are included only if `has_details`.
pub(crate) async fn answer(
    health: &dyn Health,
    uri: &Uri,
    has_details: impl Future<Output = bool>,
) -> Option<Response> {
    let path = uri.path();
    let probe =
        path.strip_prefix("/_lakeport/health/").or_else(|| path.strip_prefix("/minio/health/"))?;
    let has_details = has_details.await;
    let report = || {
        let mut report = health.report();
        if !has_details {
            withhold(&mut report.reasons);
            report.zones.iter_mut().for_each(|zones| withhold(&mut zones.reasons));
            report.notices.clear();
        }
        report
    };
    let status = |ok: bool| {
        if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
    };
    Some(match probe {
        "live" => StatusCode::OK.into_response(),
        "ready" => {
            let report = report();
            (status(report.ready), Json(report)).into_response()
        }
        "cluster" if has_parameter(uri, "maintenance=true") => {
            let mut parameters = uri.query().unwrap_or_default().split('&');
            let mut reasons = match parameters.find_map(|p| p.strip_prefix("zone=")) {
                Some(zone) => health.against_stopping_zone(zone).await,
                None => health.against_stopping().await,
            };
            if !has_details {
                withhold(&mut reasons);
            }
            let status =
                if reasons.is_empty() { StatusCode::OK } else { StatusCode::PRECONDITION_FAILED };
            let report = json!({ "can_stop": reasons.is_empty(), "reasons": reasons });
            (status, Json(report)).into_response()
        }
        "cluster" if has_parameter(uri, "jobs=true") => {
            let report = report();
            let mut body = json!(report);
            body["background_jobs"] = health.background_jobs();
            (status(report.cluster_ok), Json(body)).into_response()
        }
        "cluster" => {
            let report = report();
            (status(report.cluster_ok), Json(report)).into_response()
        }
        _ => StatusCode::NOT_FOUND.into_response(),
    })
}

fn has_parameter(uri: &Uri, wanted: &str) -> bool {
    let mut parameters = uri.query().unwrap_or_default().split('&');
    parameters.any(|parameter| parameter == wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node that serves, and may be stopped or not.
    struct Node(bool);

    #[async_trait]
    impl Health for Node {
        fn report(&self) -> HealthReport {
            HealthReport { ready: true, cluster_ok: true, ..HealthReport::default() }
        }

        async fn against_stopping(&self) -> Vec<String> {
            if self.0 { Vec::new() } else { vec!["it is the last one".to_owned()] }
        }
    }

    #[tokio::test]
    async fn withheld_reasons_do_not_change_the_status() {
        let uri = "/_lakeport/health/cluster?maintenance=true".parse().unwrap();
        let response = answer(&Node(false), &uri, async { false }).await.unwrap();
        assert_eq!(response.status(), StatusCode::PRECONDITION_FAILED);
        let body = axum::body::to_bytes(response.into_body(), 1_000).await.unwrap();
        assert!(!String::from_utf8_lossy(&body).contains("last one"));
    }

    #[tokio::test]
    async fn probes() {
        let check = async |may_stop, uri: &str, expected: Option<u16>| {
            let answer = answer(&Node(may_stop), &uri.parse().unwrap(), async { true }).await;
            assert_eq!(answer.map(|a| a.status().as_u16()), expected, "{uri}");
        };
        check(false, "/_lakeport/health/live", Some(200)).await;
        check(false, "/_lakeport/health/ready", Some(200)).await;
        check(false, "/_lakeport/health/cluster", Some(200)).await;
        check(false, "/_lakeport/health/cluster?maintenance=false", Some(200)).await;
        for cluster in ["/_lakeport/health/cluster", "/minio/health/cluster"] {
            let uri = format!("{cluster}?x=y&maintenance=true");
            check(true, &uri, Some(200)).await;
            check(false, &uri, Some(412)).await;
            check(true, &format!("{uri}&zone=a"), Some(412)).await;
        }
        check(true, "/_lakeport/health/other", Some(404)).await;
        check(true, "/_lakeport/metrics", None).await;
    }
}

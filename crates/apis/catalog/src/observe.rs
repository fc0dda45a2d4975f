//! Metrics of requests.

use http::StatusCode;
use std::time::Instant;

pub(crate) struct Observed {
    route: &'static str,
    began: Instant,
}

impl Observed {
    pub(crate) fn begin(route: &'static str) -> Self {
        Self { route, began: Instant::now() }
    }

    pub(crate) fn end(self, status: StatusCode) {
        metrics::counter!("lakeport_catalog_requests_total",
            "route" => self.route, "code" => status.as_u16().to_string())
        .increment(1);
        metrics::histogram!("lakeport_catalog_request_duration_seconds", "route" => self.route)
            .record(self.began.elapsed());
    }
}

/// Counts a change by its result: `applied`, `unchanged`, `repeated`, `refused`, `lost` (a race) or
/// `unknown`.
pub(crate) fn change(result: &'static str) {
    metrics::counter!("lakeport_catalog_changes_total", "result" => result).increment(1);
}

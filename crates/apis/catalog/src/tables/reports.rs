//! What clients report of their scans and commits. It is counted, and not kept.

use super::answer;
use crate::body::Body;
use crate::error::Error;
use crate::request::CatalogRequest;
use crate::rights::Name;
use axum::response::Response;
use http::StatusCode;
use lakeport_iam::Action as A;

/// Longest report that is read: a filter over thousands of values fits in.
pub(crate) const REPORT_BYTES_MAX: usize = 1024 * 1024;

/// `POST …/tables/{table}/metrics`
pub(crate) async fn report_metrics(req: CatalogRequest) -> Result<Response, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    let name = Name::table(&levels, req.param("table"));
    req.entry(&view, &warehouse, &name, A::TableMetrics).await?;
    count_report(&req)
}

/// Counts a report of whoever may make one.
pub(crate) fn count_report(req: &CatalogRequest) -> Result<Response, Error> {
    if req.body.len() > REPORT_BYTES_MAX {
        return Err(Error::invalid("a metrics report is limited to 1 MiB"));
    }
    let kind = match Body::parse(&req.body)?.text("report-type")? {
        "scan-report" => "scan",
        "commit-report" => "commit",
        // The protocol lets further kinds come.
        _ => "other",
    };
    metrics::counter!("lakeport_catalog_reports_total", "kind" => kind).increment(1);
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

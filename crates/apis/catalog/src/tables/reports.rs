//! The scan and commit reports of clients, which are counted but not stored.

use super::answer;
use crate::body::Body;
use crate::error::Error;
use crate::request::CatalogRequest;
use crate::rights::Name;
use axum::response::Response;
use http::StatusCode;
use lakeport_iam::Action as A;

/// The size limit of a report, which fits a filter over thousands of values.
pub const REPORT_BYTES_MAX: usize = 1024 * 1024;

/// `POST …/tables/{table}/metrics`
pub(crate) async fn report_metrics(req: CatalogRequest) -> Result<Response, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    let name = Name::table(&levels, req.param("table"));
    req.table(&view, &warehouse, &name, A::TableMetrics).await?;
    count_report(&req)
}

/// The request must already be authorised.
pub fn count_report(req: &CatalogRequest) -> Result<Response, Error> {
    if req.body.len() > REPORT_BYTES_MAX {
        return Err(Error::invalid("a metrics report is limited to 1 MiB"));
    }
    let kind = match Body::parse(&req.body)?.text("report-type")? {
        "scan-report" => "scan",
        "commit-report" => "commit",
        // The specification allows further report types.
        _ => "other",
    };
    metrics::counter!("lakeport_catalog_reports_total", "kind" => kind).increment(1);
    Ok(answer::empty(StatusCode::NO_CONTENT))
}

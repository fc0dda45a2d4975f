//! Version and metadata of a table.

use crate::api::{FoundTable, SharingApi};
use crate::capabilities::Capabilities;
use crate::error::Error;
use crate::ndjson::{TableFacts, head_lines};
use crate::query::{bound, parse_timestamp};
use crate::wire::{TABLE_VERSION, ndjson, parameter};
use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, HeaderValue};
use lakeport_diagnostics::clients::Quirk;
use lakeport_table_read::{At, Error as TableError};
use lakeport_types::{ErrorClass, HasClass};
use std::sync::Arc;
use std::time::Duration;

/// Longest scan for a table's size. The Spark connector waits 320 seconds for a response.
const COUNTING_MAX: Duration = Duration::from_secs(120);
/// The same for Power BI, which does not use the size and waits 100 seconds.
const POWER_BI_COUNTING_MAX: Duration = Duration::from_secs(5);

/// `GET …/version` and the older `HEAD …`: the version stands in the header.
pub(crate) async fn version(
    api: &Arc<SharingApi>,
    found: &FoundTable,
    query: Option<&str>,
) -> Result<Response, Error> {
    let version = match parameter(query, "startingTimestamp") {
        None => api.latest_version(&found.table).await?,
        Some(text) => {
            found.need_history("'startingTimestamp'")?;
            let timestamp = parse_timestamp(&text)?;
            api.check_since(found, timestamp).await?;
            api.version_from(&found.table, timestamp).await?
        }
    };
    found.check_start(version)?;
    api.pipeline.history.streams.renew_promise(found.for_history()).await?;
    let mut response = Response::new(Body::empty());
    response.headers_mut().insert(TABLE_VERSION, HeaderValue::from(found.number_of(version)));
    Ok(response)
}

/// `GET …/metadata`: two lines. They include the table's size, without which Spark's planner fails in the delta format.
pub(crate) async fn metadata(
    api: &Arc<SharingApi>,
    found: &FoundTable,
    headers: &HeaderMap,
    query: Option<&str>,
) -> Result<Response, Error> {
    let capabilities = Capabilities::parse(headers)?;
    let at = found.at(bound(query, "version", "timestamp")?.unwrap_or(At::Latest))?;
    match at {
        At::Version(version) => {
            found.need_history("'version'")?;
            found.check_start(version)?;
        }
        At::Timestamp(_) => found.need_history("'timestamp'")?,
        At::Latest => {}
    }
    let open = || async {
        let source = api.open(&found.table, at).await?;
        found.check_start(source.version())?;
        let view = source.view(None).await.map_err(|error| found.explain(error))?;
        let format = api.format_for(&capabilities, found, &view).await?;
        let limit = if capabilities.client.has(Quirk::IgnoresSize) {
            POWER_BI_COUNTING_MAX
        } else {
            COUNTING_MAX
        };
        let counted = tokio::time::timeout(limit, view.count()).await;
        Ok::<_, Error>((Arc::clone(view.snapshot()), format, counted))
    };
    let (snapshot, format, counted) = match open().await? {
        // A cached snapshot may name log files that were cleaned up since. The failed scan has evicted it.
        (_, _, Ok(Err(TableError::InvalidLog { .. }))) => open().await?,
        opened => opened,
    };
    // A table whose files can't be listed still has metadata, and a query reports the cause.
    match counted {
        Ok(Ok(_)) => {}
        Ok(Err(error)) if error.class() != ErrorClass::InvalidInput => {
            return Err(found.explain(error));
        }
        Ok(Err(error)) => tracing::warn!(%error, "metadata is sent without the table's size"),
        Err(_) => tracing::warn!("the scan timed out; metadata is sent without the table's size"),
    }
    let facts = TableFacts::of(&snapshot, at, format, &capabilities);
    let lines = head_lines(&snapshot, facts, &capabilities, format, &found.table)?;
    Ok(ndjson(found.number_of(snapshot.version), &capabilities, format, false)
        .map(|()| Body::from(lines)))
}

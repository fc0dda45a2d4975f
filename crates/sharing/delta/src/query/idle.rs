//! Answers a request for changes whose range has no commit, such as a daily load on a day without one.

use super::read::Read;
use crate::error::Error;
use crate::ndjson::EndStreamAction;
use crate::wire::ndjson;
use axum::body::Body;
use axum::response::Response;
use futures::future::BoxFuture;
use lakeport_gateway::audit;
use lakeport_table_read::{At, ChangesOf, Error as TableError};

impl Read<'_> {
    /// Returns the protocol and the metadata of the latest version, without a file, if the request is for such a range.
    pub(super) fn respond_if_idle(&self) -> BoxFuture<'_, Result<Option<Response>, Error>> {
        Box::pin(async move {
            let Some(changes) = self.changes.as_ref().filter(|_| self.request.page_token.is_none())
            else {
                return Ok(None);
            };
            if let (At::Version(start), At::Version(end)) = (changes.start, changes.end)
                && start <= end
            {
                return Ok(None);
            }
            let (latest, (start, end)) = Box::pin(self.bounds(changes)).await?;
            if start <= end {
                return Ok(None);
            }
            let found = self.found;
            let version = latest.version();
            found.check_start(version)?;
            let head = self.head_of_changes(changes, &self.capabilities, &latest, version);
            let head = Box::pin(head).await?;
            let is_feed = changes.wanted == ChangesOf::Rows;
            let has_feed = self.is_iceberg()
                || head.view.source().metadata.is_on("delta.enableChangeDataFeed");
            if is_feed && !has_feed {
                return Err(found.explain(TableError::NoChangeData { version }));
            }
            head.view.audit_columns();
            // Without this, usage would count the query as one whose files are unknown.
            audit::listing();
            // The client will ask for the later changes.
            let history = &self.api.pipeline.history;
            history.reads.promise_changes(&found.view, &found.table, found.reader, end).await?;
            history.streams.record_position(found.for_history(), end, is_feed).await;

            let echo_end = self.capabilities.end_stream_action;
            let mut lines = head.lines;
            if echo_end || self.request.max_files.is_some() {
                EndStreamAction::default().write(&mut lines);
            }
            let number = found.number_of(version);
            let response = ndjson(number, &self.capabilities, head.format, echo_end);
            Ok(Some(response.map(|()| Body::from(lines))))
        })
    }
}

//! Records an opened query in the share's history, and begins its response.

use super::body::{Lines as _, Prepared};
use super::pages::{self, Page, PageToken};
use super::read::{Opened, Read};
use super::request::QueryRequest;
use super::selection::Selection;
use super::streaming::{FILES_OF_FIRST_CHUNK, History, Streaming};
use super::tokens::digest;
use crate::capabilities::Format;
use crate::error::Error;
use crate::ndjson::{FileLines, StateLines, Versioned};
use crate::wire::ndjson;
use lakeport_diagnostics::clients::Quirk;
use lakeport_gateway::audit::{self, Purpose};
use lakeport_table_read::{At, ChangesOf};
use std::sync::Arc;

impl Read<'_> {
    /// Checks that a page continues the one before it.
    fn page(&self, opened: &Opened, token: Option<&PageToken>) -> Result<Option<Page>, Error> {
        let Some(listing) = opened.files.digest() else {
            return Ok(None);
        };
        let content = digest(&[&listing.to_be_bytes(), &opened.head.lines[..]].concat());
        if token.is_some_and(|token| token.content != content) {
            return Err(pages::refused(
                "can't be continued, because the table's metadata or the client's reader features \
                 have changed",
            ));
        }
        let n_left = self.request.max_files.and_then(|n| usize::try_from(n).ok());
        Ok(Some(Page {
            n_left: n_left.unwrap_or(usize::MAX),
            next: None,
            token: PageToken {
                pin: opened.pin,
                request: self.digest(),
                expires_ms: token.map_or_else(
                    || self.expiry_ms(&opened.pin, self.now_ms()),
                    |token| token.expires_ms,
                ),
                format: opened.head.format,
                facts: opened.head.facts,
                position: Default::default(),
                rows_left: None,
                content,
            },
            cipher: self.page_cipher(),
        }))
    }

    pub(super) async fn stream(
        &self,
        opened: Opened,
        token: Option<&PageToken>,
    ) -> Result<Prepared, Error> {
        let page = self.page(&opened, token)?;
        let Opened { pin, mut head, files } = opened;
        head.view.audit_columns();
        if token.is_some() {
            audit::purpose(Purpose::NextPage);
        }
        let api = self.api;
        let found = self.found;
        let request = &self.request;
        let first = pin.first_version();
        let last = pin.last_version();
        let is_named = self.start() != At::Latest;
        let recorded = api.pipeline.tables.record_listing(
            found.for_history(),
            &mut head.view,
            first,
            last,
            is_named,
        );
        recorded.await.map_err(|error| found.explain(error))?;
        let publications = found.view.publications(&found.table, first..=last)?;
        let format = head.format;
        let snapshot = Arc::clone(head.view.snapshot());
        let urls = api.urls_for(self.caller, found, &snapshot.table, pin.last_version());
        let versioned = (request.at() != At::Latest).then_some(
            Versioned { version: snapshot.version, timestamp: snapshot.timestamp }
                .published(&publications),
        );
        // Changes also list files of the version before them.
        let omits_bounds = is_named
            && first.saturating_sub(self.changes.is_some().into())
                < found.table.timeline.erased_below;
        let lines = FileLines {
            omits_bounds,
            urls: urls.await?,
            misreads_pairs: self.capabilities.client.has(Quirk::MisreadsVectorChanges)
                && head.has_changed_vectors,
            format,
            versioned,
            offset: found.table.offset,
        };
        // Hints are for snapshots only, and would tell whether a file had an erased value.
        let hints = (self.changes.is_none() && !omits_bounds).then_some(request);
        let rows_left = token.map_or(hints.and_then(QueryRequest::row_limit), |t| t.rows_left);
        let selection =
            Selection::new(files, head.view, &found.share, &found.table, hints, rows_left, page);
        let echo_end = self.capabilities.end_stream_action;
        let mut lines = Streaming::new(api, head.lines, selection, lines);
        lines.history = self.changes.as_ref().map(|changes| History {
            state: StateLines::of(format, &found.table),
            with_metadata: changes.with_metadata,
            with_protocols: changes.with_protocols,
            // Spark discards the metadata with its last batch when such a feed resumes. A later page does not know which metadata is in force.
            repeated: (!self.capabilities.client.has(Quirk::KeepsNoPosition)
                && (format, changes.wanted, changes.with_metadata)
                    == (Format::Delta, ChangesOf::Rows, true)
                && token.is_none())
            .then(|| (first, snapshot.metadata.clone())),
            publications,
        });
        lines.wants_end = echo_end
            || request.include_refresh_token
            || request.max_files.is_some()
            || token.is_some();
        lines.refresh_token = (request.include_refresh_token && token.is_none())
            .then(|| api.refresh_token(found, self.client, &pin.table));
        let first = lines.next(FILES_OF_FIRST_CHUNK).await?;
        Ok(Prepared {
            head: ndjson(
                found.number_of(pin.first_version()),
                &self.capabilities,
                format,
                echo_end,
            ),
            lines: Box::new(lines),
            reports_errors: echo_end && !self.capabilities.client.has(Quirk::IgnoresErrorLine),
            first,
        })
    }
}

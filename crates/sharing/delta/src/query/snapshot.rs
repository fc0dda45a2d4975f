//! Finds the version that a query of a snapshot is about, and what the client is told of it before its files.

use super::pages::PageToken;
use super::pin::Pin;
use super::read::{Head, Read};
use crate::capabilities::{Capabilities, Format};
use crate::error::Error;
use crate::ndjson::{TableFacts, head_lines};
use lakeport_sharing_pipeline::SourceTable;
use lakeport_table_read::{At, Error as TableError};

impl Read<'_> {
    pub(super) async fn open_snapshot(&self) -> Result<(SourceTable, Pin), Error> {
        let api = self.api;
        let found = self.found;
        let (snapshot, pinned) = match &self.request.refresh_token {
            Some(token) => api.open_pinned(found, self.client, token).await?,
            None => {
                let snapshot = api.open(&found.table, self.request.at()).await?;
                let pinned = api.pin(&snapshot);
                (snapshot, pinned)
            }
        };
        found.check_start(snapshot.version())?;
        if self.request.at() != At::Latest {
            let checked = snapshot.check_not_overwritten(self.client).await;
            checked.map_err(|error| found.explain(error))?;
        }
        let pin = self.pin(&snapshot, pinned, None);
        Ok((snapshot, pin))
    }

    pub(super) async fn head_of_snapshot(
        &self,
        capabilities: &Capabilities,
        subject: &SourceTable,
        page: Option<&PageToken>,
    ) -> Result<Head, Error> {
        let api = self.api;
        let found = self.found;
        let view = subject.view(None).await.map_err(|error| found.explain(error))?;
        let format = api.format_for(capabilities, found, &view).await?;
        let request = &self.request;
        let has_hints =
            !request.predicate_hints.is_empty() || request.json_predicate_hints.is_some();
        if page.is_none() && !has_hints && request.row_limit().is_none() {
            view.check_copies().await.map_err(|error| found.explain(error))?;
        }
        if format == Format::Delta {
            view.check_distinct_files().await.map_err(|error| match error {
                // It names no file, so the recipient of a restricted table can get its remedy too.
                TableError::Unsupported { .. } => error.into(),
                other => found.explain(other),
            })?;
        }
        let facts = match page {
            Some(page) => page.facts,
            None => TableFacts::of(view.snapshot(), self.request.at(), format, capabilities),
        };
        Ok(Head {
            lines: head_lines(view.snapshot(), facts, capabilities, format, &found.table)?,
            has_changed_vectors: false,
            view,
            format,
            facts,
        })
    }

    /// The size of a small table is known once its first files have been read.
    pub(super) fn add_totals(&self, head: &mut Head) -> Result<(), Error> {
        let snapshot = head.view.snapshot();
        let table = &self.found.table;
        let facts = TableFacts::of(snapshot, self.request.at(), head.format, &self.capabilities);
        if facts != head.facts {
            head.lines = head_lines(snapshot, facts, &self.capabilities, head.format, table)?;
            head.facts = facts;
        }
        Ok(())
    }
}

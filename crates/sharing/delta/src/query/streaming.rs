//! Writes the lines of a response, chunk after chunk.

use super::body::{Counted, Lines};
use super::held::Held;
use super::selection::{Chosen, Selected, Selection};
use crate::api::SharingApi;
use crate::capabilities::Format;
use crate::error::Error;
use crate::ndjson::{EndStreamAction, FileLines, StateLines, TableFacts};
use async_trait::async_trait;
use lakeport_gateway::Grant;
use lakeport_gateway::audit::{self, Listing};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::Publications;
use lakeport_table_read::{Change, Changed, FileRow, TableMetadata};
use std::sync::Arc;

/// Files of the first chunk: a client waits for its first line no longer than these take to sign.
pub(super) const FILES_OF_FIRST_CHUNK: usize = 16;
/// Bytes of a line, about, for the size of buffers.
const LINE_BYTES: usize = 1_200;

/// What a client is told of commits that changed the protocol or the metadata.
pub(super) struct History {
    pub(super) state: StateLines,
    pub(super) with_metadata: bool,
    pub(super) with_protocols: bool,
    pub(super) publications: Publications,
    /// For a client that needs metadata in every version: the last version that has it, and what it is.
    pub(super) repeated: Option<(u64, TableMetadata)>,
}

impl History {
    fn repeat_metadata(&mut self, out: &mut Vec<u8>, through: u64) -> Result<(), Error> {
        while let Some((version, metadata)) =
            self.repeated.as_mut().filter(|(last, _)| *last < through)
        {
            *version += 1;
            self.state.metadata(out, metadata, TableFacts::of_version(Some(*version)))?;
        }
        Ok(())
    }
}

/// A response under way.
pub(super) struct Streaming {
    /// What the next chunk begins with.
    start: Vec<u8>,
    api: Arc<SharingApi>,
    selection: Selection,
    held: Held,
    /// Of the first URL.
    expiry_ms: Option<u64>,
    lines: FileLines,
    pub(super) history: Option<History>,
    pub(super) wants_end: bool,
    pub(super) refresh_token: Option<String>,
    listing: Listing,
}

#[async_trait]
impl Lines for Streaming {
    async fn next(&mut self, n_files: usize) -> Result<Option<Vec<u8>>, Error> {
        let selected = self.select(n_files).await?;
        let mut out = std::mem::take(&mut self.start);
        let is_waiting = matches!(selected, Selected::Waiting);
        match selected {
            Selected::Files(chosen) => self.write_files(&mut out, &chosen)?,
            Selected::State(change) => self.write_state(&mut out, &change)?,
            Selected::Waiting => {}
        }
        if self.selection.is_over() && self.held.is_empty() {
            if std::mem::take(&mut self.wants_end) {
                let end = EndStreamAction {
                    refresh_token: self.refresh_token.take(),
                    next_page_token: self.selection.next_page_token(),
                    min_url_expiration_timestamp: self.expiry_ms,
                    ..EndStreamAction::default()
                };
                end.write(&mut out);
            }
            return Ok((!out.is_empty()).then_some(out));
        }
        // Spaces keep the connection alive while files are rewritten. Clients fail on a blank line, and Spark compares the
        // first lines of pages as text. So spaces begin the next line if one is certain, and otherwise trail the last.
        if self.selection.view.may_replace_files() {
            if !self.wants_end {
                self.start.extend(out.pop());
            }
            out.extend(is_waiting.then_some(b' '));
        }
        Ok(Some(out))
    }

    fn grant(&self) -> Grant {
        self.lines.urls.signing.grant
    }

    fn counted(&self) -> Counted {
        Counted {
            format: self.lines.format,
            n_listed: self.listing.sums().n_files,
            n_pruned: self.selection.n_pruned,
        }
    }
}

/// As [`FileRow::n_rows`]. Writers put `numRecords` first, which saves parsing the bounds of every column.
fn n_rows(row: &FileRow<'_>) -> Option<u64> {
    let first = || {
        let rest = row.stats()?.strip_prefix(r#"{"numRecords":"#)?;
        rest[..rest.find([',', '}'])?].parse().ok()
    };
    first().filter(|_| row.deletion_vector().is_none()).or_else(|| row.n_rows())
}

impl Streaming {
    pub(super) fn new(
        api: &Arc<SharingApi>,
        head: Vec<u8>,
        selection: Selection,
        lines: FileLines,
    ) -> Self {
        Self {
            start: head,
            api: Arc::clone(api),
            held: Held::new(&api.held_memory),
            expiry_ms: None,
            selection,
            lines,
            history: None,
            wants_end: false,
            refresh_token: None,
            listing: audit::listing(),
        }
    }

    async fn select(&mut self, n_files: usize) -> Result<Selected, Error> {
        if !self.selection.view.is_plain() {
            return self.selection.next(n_files).await;
        }
        let (selected, has_waited) = self.held.next(&mut self.selection).await?;
        if has_waited {
            let view = self.api.view(Freshness::Confirmed).await?;
            self.lines.urls.renew(self.api.gateway.url_signer(&view)?);
        }
        Ok(selected)
    }

    fn write_files(&mut self, out: &mut Vec<u8>, chosen: &[Chosen]) -> Result<(), Error> {
        let snapshot = Arc::clone(self.selection.view.snapshot());
        out.reserve(chosen.iter().flat_map(Chosen::rows).count() * LINE_BYTES);
        for files in chosen {
            if let (Some((versioned, _)), Some(history)) = (files.commit, &mut self.history) {
                history.repeat_metadata(out, versioned.version)?;
                self.lines.versioned = Some(versioned.published(&history.publications));
            }
            let action = files.commit.map(|(_, action)| action);
            for (row, label) in files.rows().zip(files.labels()) {
                self.lines.write(out, &snapshot.table, action, &row, label)?;
                self.expiry_ms.get_or_insert(self.lines.urls.expiry_ms());
            }
        }
        // Last, because a chunk that fails is not sent.
        let rows = chosen.iter().flat_map(Chosen::rows);
        self.listing.add(rows.map(|row| (row.size(), n_rows(&row))));
        Ok(())
    }

    fn write_state(&mut self, out: &mut Vec<u8>, change: &Change) -> Result<(), Error> {
        let Some(history) = &mut self.history else {
            return Ok(());
        };
        history.repeat_metadata(out, change.version.saturating_sub(1))?;
        let state = &history.state;
        let version = change.version;
        match &change.what {
            // The older format has one protocol only.
            Changed::Protocol(protocol)
                if history.with_protocols && state.format == Format::Delta =>
            {
                state.protocol(out, protocol, Some(version));
            }
            Changed::Metadata(metadata) if history.with_metadata => {
                state.metadata(out, metadata, TableFacts::of_version(Some(version)))?;
                if let Some(repeated) = &mut history.repeated {
                    *repeated = (version, TableMetadata::clone(metadata));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

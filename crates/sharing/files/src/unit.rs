//! The smallest part of a rewritten file that a node can write again and verify.

use crate::entry::Written;
use crate::job::Job;
use crate::patched::WriteRowGroups;
use crate::row_groups::RowGroups;
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_object::blake3_etag;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::REWRITE_DEADLINE;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::mpsc;

/// A whole copy, a run of row groups of a patch, or the tail of a patch.
#[derive(Clone)]
pub(crate) struct Unit {
    /// Its place in the file.
    pub(crate) bytes: Range<u64>,
    /// The rows of a run. Any other unit takes a rewrite of the whole file.
    pub(crate) rows: Option<Range<u64>>,
    /// The [`Digest`] of all that its rewrite produces.
    pub(crate) hash: String,
}

impl Unit {
    pub(crate) fn of_run(run: &RowGroups) -> Self {
        Self { bytes: run.bytes.clone(), rows: Some(run.rows.clone()), hash: run.hash.clone() }
    }

    pub(crate) fn of_file(bytes: Range<u64>, etag: &str) -> Self {
        Self { bytes, rows: None, hash: etag.to_owned() }
    }

    /// Returns the position in the file of the first byte that its rewrite produces.
    pub(crate) fn origin(&self) -> u64 {
        if self.rows.is_some() { self.bytes.start } else { 0 }
    }
}

/// Hashes the bytes of a rewrite.
pub(crate) struct Digest {
    hasher: Box<blake3::Hasher>,
    is_whole_file: bool,
}

impl Digest {
    /// `rows` are those of [`Unit::rows`].
    pub(crate) fn new(rows: Option<&Range<u64>>) -> Self {
        Self { hasher: Box::default(), is_whole_file: rows.is_none() }
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
    }

    /// Returns the ETag of a whole file, or the hash of a run.
    pub(crate) fn finish(self) -> String {
        let hash = self.hasher.finalize();
        if self.is_whole_file { blake3_etag(&hash) } else { hash.to_hex().to_string() }
    }
}

impl Job {
    /// Works like [`Self::start`], but with `rows` writes only those row groups of a patch.
    pub(crate) fn start_unit(
        self: &Arc<Self>,
        rows: Option<&Range<u64>>,
    ) -> (BoxFuture<'_, Result<Option<Written>, Error>>, mpsc::Receiver<Bytes>) {
        let Some(rows) = rows.cloned() else {
            return self.start();
        };
        let (sink, pieces) = mpsc::channel(1);
        let rewrite = async move {
            self.on_file(WriteRowGroups { rows }).stream(REWRITE_DEADLINE, sink).await?;
            Ok(Some(Written::default()))
        };
        (Box::pin(rewrite), pieces)
    }
}

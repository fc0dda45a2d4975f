//! Chains after an erasure. A stream's position is an append and a number of files, so that number outlives the files.
//!
//! **Invariant:** a reader that needs a file of such an append fails, and one that has read them all goes on.

use super::chain::{PREFIX, SnapshotChain};
use super::links::Append;
use super::{KEPT, Listing};
use crate::reads::Reader;
use crate::rewriter::Rewriter;
use lakeport_iceberg_format::ManifestCounts;
use lakeport_metadata::control::SharedTable;
use lakeport_proto::control::{AppendSize, ReaderRow};
use lakeport_table_read::Error;
use lakeport_table_write::AddedManifests;
use serde_json::Value;

/// Ends the name of a manifest that can't be read. Clients report only that name.
pub(super) const ERASED: &str = "rows-were-erased-reload-the-table-with-a-new-checkpoint.avro";
/// Several streams of one recipient can be at different appends.
const SIZES_MAX: usize = 32;

impl SnapshotChain {
    pub(super) fn precedes_erasure(&self, append: Append) -> bool {
        append.after.unwrap_or(append.version) < self.table.timeline.erased_below
    }

    fn size_of(&self, id: i64) -> Option<u64> {
        self.append_sizes.iter().find(|size| size.snapshot_id == id).map(|size| size.n_files)
    }

    /// Records how many files an append has. Fails if they were erased before that, since no position in it is known to be its end.
    pub(super) async fn record_size(&self, append: Append) -> Result<(), Error> {
        if !append.has_files || append.is_state || self.size_of(append.id).is_some() {
            return Ok(());
        }
        let manifests = &self.listing(append, KEPT).await?.manifests;
        if manifests.iter().any(|listed| listed.manifest.path.ends_with(ERASED)) {
            return Err(Error::FilesDeleted { version: append.version });
        }
        let size = AppendSize {
            snapshot_id: append.id,
            n_files: manifests.iter().filter_map(|listed| listed.manifest.n_live_files).sum(),
        };
        let edit = |row: &mut ReaderRow| {
            if !row.append_sizes.contains(&size) {
                row.append_sizes.drain(..row.append_sizes.len().saturating_sub(SIZES_MAX - 1));
                row.append_sizes.push(size);
            }
        };
        if !self.view.is_read_only()
            && let Err(error) =
                self.rewriter.update_reader(&self.table, self.reader.of_streams(), edit).await
        {
            tracing::warn!(%error, "failed to record a stream of a shared table");
        }
        Ok(())
    }

    /// A missing manifest with all files of the append, and an empty one at its end, which is all that a finished reader opens.
    pub(super) async fn erased_listing(&self, append: Append) -> Result<Listing, Error> {
        let view = self.open(self.head.0).await?.view(None).await?;
        let (bytes, mut end) =
            AddedManifests::new(view.snapshot(), append.id, append.sync())?.empty()?;
        let mut missing = end.clone();
        let mut listing = Listing::new();
        let name = format!("{PREFIX}{}-end.avro", append.id);
        let n_files = self.size_of(append.id).unwrap_or(1).cast_signed();
        missing.counts = Some(ManifestCounts { files: [n_files, 0, 0], rows: [n_files, 0, 0] });
        missing.manifest.path = self.uri(append, &format!("{PREFIX}{}-{ERASED}", append.id));
        end.manifest.path = self.uri(append, &name);
        listing.manifests.extend((n_files > 0).then_some(missing).into_iter().chain([end]));
        listing.generated.insert(name, bytes.into());
        Ok(listing)
    }

    /// Without these counts, Spark would open every manifest to find the end of an append.
    pub(super) fn add_sizes(&self, metadata: &mut Value) {
        let snapshots =
            metadata["snapshots"].as_array_mut().filter(|_| self.table.timeline.erased_below > 0);
        for snapshot in snapshots.into_iter().flatten() {
            if let Some(n_files) = snapshot["snapshot-id"].as_i64().and_then(|id| self.size_of(id))
            {
                snapshot["summary"]["added-data-files"] = n_files.to_string().into();
            }
        }
    }
}

impl Rewriter {
    /// Lets a recipient's chain begin after the last erasure, so that the reader which has just failed can reload.
    pub(crate) async fn drop_erased_links(
        &self,
        table: &SharedTable,
        reader: Reader,
    ) -> Result<(), Error> {
        let edit = |row: &mut ReaderRow| {
            if let Some(chain) = &mut row.chain {
                chain.links.retain(|link| link.version >= table.timeline.erased_below);
            }
        };
        self.update_reader(table, reader.of_streams(), edit).await.map(drop)
    }
}

//! Chains after an erasure. A stream's position is an append and a number of files, so that number outlives the files.
//!
//! **Invariant:** a reader that needs a file of such an append fails, and one that has read them all goes on.

use super::links::Append;
use super::state::{PREFIX, SnapshotChain};
use crate::converted::AddedManifests;
use crate::listings::Listing;
use lakeport_iceberg_format::ManifestCounts;
use lakeport_table_read::Error;
use serde_json::Value;

/// The name suffix of a manifest that can't be read. Clients report only that name.
pub(super) const ERASED: &str = "rows-were-erased-reload-the-table-with-a-new-checkpoint.avro";

/// The files that an append claims if nobody has counted them. No append has so many, so no position is taken for its end.
const UNKNOWN_SIZE: u64 = 4_000_000;

impl SnapshotChain {
    pub(super) fn precedes_erasure(&self, append: Append) -> bool {
        append.after.unwrap_or(append.version) < self.table.timeline.erased_below
    }

    pub(super) fn size_of(&self, id: i64) -> Option<u64> {
        self.append_sizes.iter().find(|size| size.snapshot_id == id).map(|size| size.n_files)
    }

    /// Lists a missing manifest with all files of the append, and an empty one at its end, which is all that a finished reader opens.
    pub(super) async fn erased_listing(&self, append: Append) -> Result<Listing, Error> {
        let view = self.open(self.head.version).await?.view(None).await?;
        let (bytes, mut end) =
            AddedManifests::new(view.snapshot(), append.id, append.sync())?.empty()?;
        let mut missing = end.clone();
        let mut listing = Listing::new();
        let name = format!("{PREFIX}{}-end.avro", append.id);
        let n_files = self.size_of(append.id).unwrap_or(UNKNOWN_SIZE).cast_signed();
        missing.counts = Some(ManifestCounts { files: [n_files, 0, 0], rows: [n_files, 0, 0] });
        missing.manifest.path = self.uri(append, &format!("{PREFIX}{}-{ERASED}", append.id));
        end.manifest.path = self.uri(append, &name);
        listing.manifests.extend((n_files > 0).then_some(missing).into_iter().chain([end]));
        listing.generated.insert(name, bytes.into());
        Ok(listing)
    }

    /// Adds the file counts of appends to the metadata. Without them, Spark would open every manifest to find the end of an append.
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

//! Generates the manifests of a chain's appends. They are never stored, and every node makes the
//! same bytes.

use super::chain::{PREFIX, SnapshotChain, Source, removes_rows, rows_in_scope};
use super::links::Append;
use super::{Listing, check_size};
use crate::files::{SourceBatch, SourceItem};
use crate::internal;
use crate::view::{ChangesView, TableView};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_iceberg_format::{
    FileError, ListedManifest, ManifestCopier, ManifestReader, TableMetadata, read_listed_manifests,
};
use lakeport_table_read::low_level::{Cancel, MANIFESTS_MAX, SHOW_DEADLINE, explain, split_uri};
use lakeport_table_read::{At, ChangesOf, Error, FileAction};
use lakeport_table_write::{AddedManifests, CopyLayout, NameOfFile};
use std::sync::Arc;
use std::time::Duration;

/// Files that are added between two checks of the manifests' size.
const FILES_AT_ONCE: usize = 1_024;

type Manifests = Vec<(Vec<u8>, ListedManifest)>;
/// A source file, as a row of a batch.
type Slot = (Arc<SourceBatch>, usize);

impl Append {
    /// The Avro sync marker of its files.
    pub(super) fn sync(self) -> [u8; 16] {
        let hash = blake3::hash(&self.id.to_le_bytes());
        std::array::from_fn(|at| hash.as_bytes()[at])
    }
}

impl Listing {
    fn add_own_files(&mut self, bytes: &[u8], listed: &ListedManifest) -> Result<(), FileError> {
        let mut reader = ManifestReader::open(bytes, &listed.manifest)?;
        while let Some(entries) = reader.next_block()? {
            for entry in entries {
                let key = split_uri(entry?.file.path).map(|(_, key)| key);
                self.own_files.extend(key.map(|key| blake3::hash(key.as_bytes())));
            }
        }
        Ok(())
    }
}

impl SnapshotChain {
    pub(super) async fn listing(
        &self,
        append: Append,
        age_max: Duration,
    ) -> Result<Arc<Listing>, Error> {
        if !append.has_files {
            return Ok(Arc::new(Listing::new()));
        }
        let key = self.rewriter.cache.gateway.file_names().rotated_key().unwrap_or_default();
        let hash = blake3::hash(self.uri(append, &format!("{} {key}", append.id)).as_bytes());
        let id = std::array::from_fn(|at| hash.as_bytes()[at]);
        self.rewriter.cached_listing(id, age_max, || Box::pin(self.clone().list(append))).await
    }

    async fn list(self, append: Append) -> Result<Listing, Error> {
        let mut listing = Listing::new();
        let manifests = match &self.source {
            Source::Delta(_) => self.of_delta(append).await?,
            Source::Iceberg(metadata) => self.of_iceberg(append, metadata).await?,
            Source::Copies(..) => self.of_copies(append, &mut listing).await?,
        };
        let reader = Arc::clone(&self.rewriter.reader);
        let name = move |_: &Cancel| {
            for (bytes, mut listed) in manifests {
                let name =
                    format!("{PREFIX}{}-{}.avro", append.id, &blake3::hash(&bytes).to_hex()[..32]);
                listed.manifest.path = self.uri(append, &name);
                if !self.table.is_filtered() {
                    listing.add_own_files(&bytes, &listed).map_err(internal)?;
                }
                listing.manifests.push(listed);
                listing.generated.insert(name, bytes.into());
            }
            Ok(listing)
        };
        reader.run_blocking(SHOW_DEADLINE, name).await
    }

    /// The source files that an append may have rows of, sorted by version and path.
    async fn slots(&self, append: Append) -> Result<(TableView, Vec<Slot>), Error> {
        let (wanted, client) = (ChangesOf::Files, self.reader.recipient);
        let mut source = self.open(append.version).await?;
        if let Some(after) = append.after {
            source = source.commits((after + 1, append.version), wanted, client).await?;
        }
        let view = source.view(Some(ChangesView { wanted, with_metadata: false, client })).await?;
        let (mut files, scope) = (source.files(client, false).await?, self.scope(view.source())?);
        let (mut slots, mut bytes) = (Vec::<Slot>::new(), 0);
        while let Some(item) = files.next(&view).await? {
            let SourceItem::Files(mut batch, _) = item else {
                continue;
            };
            let rows = rows_in_scope(scope.as_ref(), &batch)?;
            if rows.is_empty() {
                continue;
            }
            if batch.commit.is_some_and(|(_, action)| action != FileAction::Add) {
                return Err(removes_rows(batch.version));
            }
            batch.files = batch.files.take(&rows)?;
            for row in batch.files.rows() {
                bytes += row.path().len() + row.stats().map_or(0, str::len);
            }
            check_size(bytes)?;
            let batch: Arc<SourceBatch> = batch.into();
            slots.extend((0..rows.len()).map(|at| (Arc::clone(&batch), at)));
        }
        slots.sort_by_cached_key(|(batch, at)| {
            (batch.version, batch.files.row(*at).path().to_owned())
        });
        Ok((view, slots))
    }

    async fn of_delta(&self, append: Append) -> Result<Manifests, Error> {
        let ((view, slots), reader) = (self.slots(append).await?, &self.rewriter.reader);
        let files = reader.files_in(view.source().table.clone());
        let names = Arc::clone(self.rewriter.cache.gateway.file_names());
        let (bucket, folder) =
            (files.table.bucket.clone(), self.folder().unwrap_or_default().to_owned());
        let name_of: NameOfFile = Arc::new(move |key: &str| {
            Some(format!("s3://{bucket}/{}", names.name_of(&bucket, &folder, key)?))
        });
        let write = move |cancel: &Cancel| {
            let mut added = AddedManifests::new(view.source(), append.id, append.sync())?;
            for slots in slots.chunks(FILES_AT_ONCE) {
                let rows: Vec<_> = slots.iter().map(|(batch, at)| batch.files.row(*at)).collect();
                added.add_files(&files.until(cancel), &name_of, &rows)?;
                check_size(added.bytes())?;
            }
            Ok(added.finish())
        };
        reader.run_blocking(SHOW_DEADLINE, write).await
    }

    async fn of_copies(&self, append: Append, listing: &mut Listing) -> Result<Manifests, Error> {
        let (view, slots) = self.slots(append).await?;
        let (empty, no_metrics) = CopyLayout::empty_file(&view.snapshot().metadata)?;
        let (empty, mut files, mut bytes) = (Bytes::from(empty), Vec::new(), 0);
        let copy = |at: usize| view.files(SourceBatch::clone(&slots[at].0), vec![slots[at].1]);
        let mut copies =
            stream::iter(0..slots.len()).map(copy).buffered(self.rewriter.files_at_once());
        while let Some((copy, _)) = copies.try_next().await? {
            let file = match copy.rows().next() {
                Some(row) => listing.add_copy(&row, |name| self.uri(append, name))?,
                // It may have rows on another day, and the files after it must keep their positions.
                None if self.table.day().is_some() => {
                    let name = format!("{PREFIX}{}-empty-{}.parquet", append.id, files.len());
                    listing.generated.insert(name.clone(), empty.clone());
                    (self.uri(append, &name), empty.len() as u64, no_metrics.clone())
                }
                None => continue,
            };
            bytes += file.0.len() + file.2.len();
            check_size(bytes + listing.path_bytes)?;
            files.push(file);
        }
        let snapshot = Arc::clone(view.snapshot());
        let write = move |_: &Cancel| {
            let mut added = AddedManifests::new(&snapshot, append.id, append.sync())?;
            files.into_iter().try_for_each(|file| added.add_copy(file))?;
            Ok(added.finish())
        };
        self.rewriter.reader.run_blocking(SHOW_DEADLINE, write).await
    }

    /// Copies entries in the order of the source's manifests, which never change.
    async fn of_iceberg(&self, append: Append, table: &TableMetadata) -> Result<Manifests, Error> {
        let Append { id, after, version, .. } = append;
        let mut snapshots = match after {
            Some(after) => self.snapshots_between(table, after, version).await?,
            None => self.snapshot_of(table, version).await?.into_iter().collect(),
        };
        snapshots.retain(|snapshot| after.is_none() || snapshot.operation() == Some("append"));
        let state = self.rewriter.state_of(&self.table, At::Version(version)).await?;
        // A manifest's header has a schema, which must not be an unpublished one.
        let table =
            table.as_of(state.snapshot_id, state.schema_id).ok_or(Error::Expired { version })?;
        let mut copier = ManifestCopier::new(&table, id, true, append.sync());
        let files = self.rewriter.reader.files_in(state.table_ref()?);
        let write = move |cancel: &Cancel| {
            let (files, mut done) = (files.until(cancel), Manifests::new());
            for snapshot in snapshots {
                let list = snapshot.manifest_list().ok_or_else(|| removes_rows(version))?;
                let all = read_listed_manifests(files.open(list)?, MANIFESTS_MAX);
                let added_by = after.map(|_| snapshot.id);
                for listed in all.map_err(|error| explain(list, error))? {
                    let (manifest, path) = (&listed.manifest, &listed.manifest.path);
                    let is_earlier =
                        added_by.zip(manifest.added_snapshot_id).is_some_and(|(a, b)| a != b);
                    if manifest.is_empty() || is_earlier {
                        continue;
                    }
                    if manifest.has_deletes {
                        return Err(removes_rows(version));
                    }
                    while !copier
                        .copy(files.open(path)?, &listed, added_by)
                        .map_err(|e| explain(path, e))?
                    {
                        done.extend(copier.finish());
                        check_size(done.iter().map(|(bytes, _)| bytes.len()).sum())?;
                    }
                }
            }
            done.extend(copier.finish());
            Ok(done)
        };
        self.rewriter.reader.run_blocking(SHOW_DEADLINE, write).await
    }
}

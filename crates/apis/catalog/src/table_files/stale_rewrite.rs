//! Refuses an engine's compaction that would bring deleted rows back.
//!
//! An engine gives its new files the sequence number at which it read the old ones, and relies on
//! later equality deletes to apply to them. Maintenance may have converted those to positions in
//! the old files meanwhile. Iceberg's Java library does not notice that, because it looks for new
//! deletes only in `overwrite` and `delete` snapshots.

use super::{MANIFESTS_MAX, Site, Target, on_own_thread};
use crate::error::{Error, Kind};
use lakeport_iceberg_format::{
    Entry, EntryStatus, ManifestFile, ManifestReader, Snapshot, TableUpdate, read_manifest_list,
};
use lakeport_table_write::CONVERTED_DELETES;
use std::collections::HashSet;

/// What a snapshot does to data files.
#[derive(Default)]
struct Rewrite {
    removed: HashSet<String>,
    /// The lowest data sequence number of the added files.
    read_at: i64,
    /// A removed file with converted deletes from after that.
    stale: Option<String>,
}

impl Target<'_> {
    /// Checks the `replace` snapshots of a client's commit. Missing and invalid manifests are the
    /// client's responsibility, as in all other commits.
    pub(crate) async fn check_rewrites(&self, updates: &[TableUpdate]) -> Result<(), Error> {
        // The nearest ancestor that the table already has.
        let mut base: Option<&Snapshot> = None;
        for update in updates {
            let TableUpdate::AddSnapshot(snapshot) = update else {
                continue;
            };
            base = snapshot.parent_id.and_then(|id| self.table?.snapshot(id).or(base));
            let with_deletes = base.filter(|base| base.summary("total-delete-files") != Some("0"));
            let (Some(base), Some("replace")) = (with_deletes, snapshot.operation()) else {
                continue;
            };
            let bucket = self.api.bucket(self.warehouse).await?;
            let owner = &self.warehouse.row.owner;
            let site =
                Site { engine: &self.api.engine, bucket: &bucket, location: self.location, owner };
            match stale_file(site, base, snapshot).await {
                Ok(Some(file)) => {
                    let message = format!(
                        "Cannot commit: maintenance has converted the deletes of {file} since this rewrite read it. \
                         Run the rewrite again, or disable icebergCompaction for a table that an engine compacts"
                    );
                    return Err(Error::new(Kind::CommitFailed, message));
                }
                Err(error) if error.kind == Kind::NotNow => return Err(error),
                Ok(None) | Err(_) => {}
            }
        }
        Ok(())
    }
}

async fn stale_file(
    site: Site<'_>,
    base: &Snapshot,
    new: &Snapshot,
) -> Result<Option<String>, Error> {
    let id = Some(new.id);
    let mut rewrite = Rewrite { read_at: i64::MAX, ..Rewrite::default() };
    for manifest in manifests(site, new).await? {
        if !manifest.has_deletes && manifest.added_snapshot_id == id {
            rewrite = fold(site, manifest, rewrite, |rewrite, entry| match entry.status {
                EntryStatus::Added => rewrite.read_at = rewrite.read_at.min(entry.sequence_number),
                EntryStatus::Deleted => rewrite.removed.extend([entry.file.path.to_owned()]),
                EntryStatus::Existing => {}
            })
            .await?;
        }
    }
    for manifest in manifests(site, base).await? {
        if manifest.has_deletes && manifest.sequence_number > rewrite.read_at {
            rewrite = fold(site, manifest, rewrite, |rewrite, entry| {
                let file = &entry.file;
                // Older writers drop `referenced_data_file` from a manifest that they merge. The
                // path is also the only bound of a converted file.
                let bound = file.lower_bounds.first().and_then(|(_, low)| str::from_utf8(low).ok());
                if let Some(data) = file.referenced_data_file.or(bound)
                    && entry.is_live()
                    && entry.sequence_number > rewrite.read_at
                    && file.path.contains(CONVERTED_DELETES)
                    && rewrite.removed.contains(data)
                {
                    rewrite.stale = Some(data.to_owned());
                }
            })
            .await?;
        }
    }
    Ok(rewrite.stale)
}

async fn manifests(site: Site<'_>, snapshot: &Snapshot) -> Result<Vec<ManifestFile>, Error> {
    let Some(path) = snapshot.manifest_list() else {
        return Ok(Vec::new());
    };
    let bytes = site.read_manifest(path).await?;
    on_own_thread(path, move || read_manifest_list(&bytes[..], MANIFESTS_MAX)).await
}

async fn fold(
    site: Site<'_>,
    manifest: ManifestFile,
    mut rewrite: Rewrite,
    each: fn(&mut Rewrite, &Entry<'_>),
) -> Result<Rewrite, Error> {
    let path = manifest.path.clone();
    let bytes = site.read_manifest(&manifest.path).await?;
    let scan = move || {
        let mut reader = ManifestReader::open(&bytes[..], &manifest)?;
        while let Some(entry) = reader.next_entry()? {
            each(&mut rewrite, &entry);
        }
        Ok(rewrite)
    };
    on_own_thread(&path, scan).await
}

//! Computes the files that a table references: its metadata, and everything reachable from any
//! snapshot.
//!
//! Paths are normalised before they are compared, because some clients percent-encode keys, double
//! a slash, or drop what follows a question mark. A file counts as needed if any client could
//! resolve a referenced path to it.

use super::site::Site;
use super::walk::fingerprint;
use crate::error::{Error, Kind};
use crate::location::key_in;
use lakeport_iceberg_format::{Entry, FileError, ManifestFile, Snapshot, TableMetadata};
use lakeport_proto::control::DeltaVersionRow;
use percent_encoding::percent_decode_str;
use std::collections::HashSet;
use std::sync::Arc;

/// The most files that one table can reference, including manifests and those of old snapshots.
/// They take 150 MB of memory, and a node processes one table at a time.
pub(crate) const FILES_MAX: usize = 14_000_000;

/// The most manifests in one snapshot. Writers start merging them at a hundred.
pub const MANIFESTS_MAX: usize = 100_000;

/// The referenced files of a table that have been collected so far.
pub struct Needed<'a> {
    site: Site<'a>,
    names: Arc<Names>,
    files: HashSet<u64>,
}

/// Resolves the paths in a table's metadata to fingerprints.
struct Names {
    bucket: String,
    folder: String,
}

impl Names {
    /// Returns the fingerprint of a referenced path. Collisions are rare, and only keep a file.
    fn of_path(&self, path: &str) -> u64 {
        match key_in(&self.bucket, path) {
            Some(key) => name_of(key),
            // The file is in another bucket or store, which is never swept for this table.
            None if path.contains("://") => name_of(path),
            None => name_of(&format!("{}/{path}", self.folder)),
        }
    }
}

/// Returns the fingerprint of a key, after normalising it.
pub fn name_of(key: &str) -> u64 {
    let plain = key.split(['?', '#']).next().unwrap_or_default();
    let mut name: Vec<u8> = percent_decode_str(plain).collect();
    name.dedup_by(|one, before| *one == b'/' && *before == b'/');
    fingerprint(&name)
}

impl<'a> Needed<'a> {
    pub fn new(site: Site<'a>) -> Self {
        Self {
            site,
            names: Arc::new(Names {
                bucket: site.location.bucket().to_owned(),
                folder: site.location.key().to_owned(),
            }),
            files: HashSet::new(),
        }
    }

    /// Whether a file with this key is needed.
    pub fn has(&self, key: &str) -> bool {
        self.files.contains(&name_of(key))
    }

    /// Adds the files that one version of the metadata references. Manifests that an earlier call
    /// has read are skipped. After an error the set is incomplete.
    pub async fn add(&mut self, file: &str, table: &TableMetadata) -> Result<(), Error> {
        self.note(file)?;
        for earlier in table.metadata_log() {
            self.note(&earlier.file)?;
        }
        let of_columns = table.statistics().iter();
        for statistics in of_columns.chain(table.partition_statistics()) {
            self.note(statistics.path())?;
        }
        for snapshot in table.snapshots() {
            self.add_snapshot(snapshot).await?;
        }
        Ok(())
    }

    /// Adds the metadata files of those versions that recipients of a share may still ask for.
    /// Fails if there are too many files.
    pub fn add_versions(
        &mut self,
        versions: &[(u64, DeltaVersionRow)],
        table: &TableMetadata,
    ) -> Result<(), Error> {
        let there: HashSet<i64> = table.snapshots().iter().map(|s| s.id).collect();
        let is_there = |row: &DeltaVersionRow| row.snapshot_id.is_none_or(|id| there.contains(&id));
        for (_, row) in versions.iter().filter(|(_, row)| is_there(row)) {
            self.note(&row.metadata_location)?;
        }
        Ok(())
    }

    async fn add_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        if let Some(list) = snapshot.manifest_list()
            && !self.note(list)?
        {
            return Ok(());
        }
        for manifest in self.site.manifests(snapshot).await? {
            self.add_manifest(manifest).await?;
        }
        Ok(())
    }

    async fn add_manifest(&mut self, manifest: ManifestFile) -> Result<(), Error> {
        if !self.note(&manifest.path)? {
            return Ok(());
        }
        let names = Arc::clone(&self.names);
        let live = move |entry: &Entry<'_>| entry.is_live().then(|| names.of_path(entry.file.path));
        let files = self.site.pick_entries(manifest, live).await?;
        self.files.extend(files);
        self.check_number()
    }

    /// Adds a file, and returns whether it is new.
    fn note(&mut self, path: &str) -> Result<bool, Error> {
        let is_new = self.files.insert(self.names.of_path(path));
        self.check_number().map(|()| is_new)
    }

    fn check_number(&self) -> Result<(), Error> {
        match self.files.len() {
            0..=FILES_MAX => Ok(()),
            _ => Err(Error::invalid(format!("the table has more than {FILES_MAX} files"))),
        }
    }
}

/// Parses a file on a blocking thread, because a manifest may take a second and must not stall
/// requests.
pub async fn on_own_thread<T: Send + 'static>(
    path: &str,
    read: impl FnOnce() -> Result<T, FileError> + Send + 'static,
) -> Result<T, Error> {
    match tokio::task::spawn_blocking(read).await {
        Ok(read) => read.map_err(|error| Error::invalid(format!("{path}: {error}"))),
        Err(error) => {
            let message = format!("{path} can't be read: {error}");
            Err(Error::new(Kind::Internal, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_file_however_it_is_written() {
        let names = Names { bucket: "lake".to_owned(), folder: "a/t".to_owned() };
        let file = name_of("a/t/d=x y/1.parquet");
        for path in [
            "s3://lake/a/t/d=x y/1.parquet",
            "s3a://lake/a/t/d=x y/1.parquet",
            "s3://lake/a/t/d=x%20y/1.parquet",
            "s3://lake/a//t/d=x y/1.parquet",
            "s3://lake/a/t/d=x y/1.parquet?x",
            "d=x y/1.parquet",
        ] {
            assert_eq!(names.of_path(path), file, "{path}");
        }
        for path in [
            "s3://other/a/t/d=x y/1.parquet",
            "s3://lake/a/t/d=x y/2.parquet",
            "s3://lakes/a/t/d=x y/1.parquet",
        ] {
            assert_ne!(names.of_path(path), file, "{path}");
        }
    }
}

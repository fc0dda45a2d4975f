//! Reads the manifests of a table, and the files that they name.

use super::needed::{MANIFESTS_MAX, on_own_thread};
use super::site::Site;
use crate::error::{Error, Kind};
use lakeport_iceberg_format::{
    Entry, ManifestFile, ManifestReader, Snapshot, count_manifests, read_manifest_list,
};

impl Site<'_> {
    /// Counts the manifests of a snapshot. It stops soon after [`MANIFESTS_MAX`].
    pub async fn count_manifests(&self, snapshot: &Snapshot) -> Result<usize, Error> {
        let Some(list) = snapshot.manifest_list() else {
            return Ok(snapshot.manifests().len());
        };
        let bytes = self.read_manifest(list).await?;
        on_own_thread(list, move || count_manifests(&*bytes, MANIFESTS_MAX)).await
    }

    /// Lists the manifests of a snapshot.
    pub async fn manifests(&self, snapshot: &Snapshot) -> Result<Vec<ManifestFile>, Error> {
        let Some(list) = snapshot.manifest_list() else {
            let paths = snapshot.manifests().into_iter();
            return Ok(paths.map(ManifestFile::without_list).collect());
        };
        let bytes = self.read_manifest(list).await?;
        on_own_thread(list, move || read_manifest_list(&*bytes, MANIFESTS_MAX)).await
    }

    /// Reads a manifest, and collects what `pick` returns for its entries.
    pub async fn pick_entries<T: Send + 'static>(
        &self,
        manifest: ManifestFile,
        pick: impl Fn(&Entry<'_>) -> Option<T> + Send + 'static,
    ) -> Result<Vec<T>, Error> {
        let path = &manifest.path;
        if manifest.is_encrypted {
            return Err(Error::invalid(format!("{path} is encrypted")));
        }
        let bytes = self.read_manifest(path).await?;
        pick_entries(bytes, manifest, pick).await
    }
}

/// Parses a manifest on a blocking thread, and collects what `pick` returns for its entries.
pub(crate) async fn pick_entries<T: Send + 'static>(
    bytes: impl AsRef<[u8]> + Send + 'static,
    manifest: ManifestFile,
    pick: impl Fn(&Entry<'_>) -> Option<T> + Send + 'static,
) -> Result<Vec<T>, Error> {
    let path = manifest.path.clone();
    let read = move || {
        let mut reader = ManifestReader::open(bytes.as_ref(), &manifest)?;
        let mut picked = Vec::new();
        while let Some(entry) = reader.next_entry()? {
            picked.extend(pick(&entry));
        }
        Ok(picked)
    };
    on_own_thread(&path, read).await
}

/// Maps the error for a file that is missing, damaged or encrypted with a key that the server lacks
/// to `None`. Callers must treat its references as unknown, never as empty.
pub fn if_readable<T>(read: Result<T, Error>) -> Result<Option<T>, Error> {
    match read {
        Ok(read) => Ok(Some(read)),
        Err(error) if error.kind == Kind::NotNow => Err(error),
        Err(error) => {
            tracing::info!(%error, "skipping an unreadable metadata file");
            Ok(None)
        }
    }
}

/// Hashes a name to 64 bits, so that millions of names fit in memory.
pub fn fingerprint(name: &[u8]) -> u64 {
    let hash = blake3::hash(name);
    let start = hash.as_bytes().first_chunk().copied();
    start.map_or(0, u64::from_le_bytes)
}

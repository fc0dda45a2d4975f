//! Ends the use of what is cached of a table when a master key is revoked, since logs and manifests have the table's statistics.
//!
//! A version has one *sample* file for each kind of encryption among the files that it is read from, and is served only while a byte
//! of each can be read. A table without encryption has no sample. A derived version looks up only its new commits.

use crate::error::Error;
use crate::reader::TableReader;
use crate::snapshot::{Source, TableSnapshot};
use crate::store::{ReadOnlyStore, StoreError};
use futures::{StreamExt, stream};
use lakeport_kms::SourceEncryption;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// How long a key counts as usable after a read. The node's own cache of keys lasts longer.
const TRUSTED_FOR: Duration = Duration::from_secs(1);
const LOOKUPS_AT_ONCE: usize = 16;

/// What is known about the encryption of one version.
#[derive(Default)]
pub(crate) struct KeyCheck {
    /// What was known of the version that this one is derived from.
    inherited: Samples,
    own: OnceCell<Samples>,
}

#[derive(Clone, Default)]
struct Samples {
    /// The files of all versions below this one were looked up.
    below: u64,
    files: Vec<Arc<Sample>>,
}

/// The earliest file with some encryption.
struct Sample {
    version: u64,
    key: String,
    encryption: SourceEncryption,
    read_at: Mutex<Option<Instant>>,
}

impl KeyCheck {
    /// Returns the check of another version that has the same checkpoint.
    pub(crate) fn for_version(&self, version: u64) -> Arc<Self> {
        let mut inherited = self.own.get().unwrap_or(&self.inherited).clone();
        inherited.below = inherited.below.min(version + 1);
        inherited.files.retain(|sample| sample.version <= version);
        Arc::new(Self { inherited, own: OnceCell::new() })
    }
}

impl TableReader {
    /// Fails as a read of a version's log or manifests would if those can't be decrypted.
    pub(crate) async fn check_keys(&self, snapshot: &TableSnapshot) -> Result<(), Error> {
        if self.store.is_remote() {
            return Ok(());
        }
        let find = || Box::pin(self.find_samples(snapshot));
        for sample in &snapshot.key_check.own.get_or_try_init(find).await?.files {
            let read_at = *sample.read_at.lock();
            if read_at.is_some_and(|at| at.elapsed() < TRUSTED_FOR) {
                continue;
            }
            let began = Instant::now();
            let store = self.store_of_samples(snapshot);
            match store.read(&snapshot.table.bucket, &sample.key, Some(0..1)).await.map(drop) {
                Ok(()) | Err(StoreError::NotFound { .. } | StoreError::Range { .. }) => {}
                Err(error) => return Err(error.into()),
            }
            *sample.read_at.lock() = Some(began);
        }
        Ok(())
    }

    fn store_of_samples(&self, snapshot: &TableSnapshot) -> ReadOnlyStore {
        match &snapshot.source {
            Source::Log(_) => self.store.with_view(snapshot.table.log_view),
            Source::Iceberg(..) => self.store.for_files(snapshot.table.files_view),
        }
    }

    /// Returns the versions and keys of the files to look up, from version `first` on. An Iceberg snapshot may have thousands
    /// of manifests and inherits nothing, so its first and its last one stand for all.
    fn files_to_look_up(&self, snapshot: &TableSnapshot, first: u64) -> Vec<(u64, String)> {
        let table = &snapshot.table;
        match &snapshot.source {
            Source::Log(log) => {
                let files = log.basis.files(first..=log.version);
                files.map(|(at, name)| (at, table.key(&format!("_delta_log/{name}")))).collect()
            }
            Source::Iceberg(iceberg, state) => {
                let files = self.files_in(table.clone());
                let ends = iceberg.manifests.first().into_iter().chain(iceberg.manifests.last());
                let uris = ends.map(|one| one.path.as_str()).chain([&*state.metadata_location]);
                let keys = uris.filter_map(|uri| files.key(uri).ok());
                keys.map(|key| (snapshot.version, key.to_owned())).collect()
            }
        }
    }

    async fn find_samples(&self, snapshot: &TableSnapshot) -> Result<Samples, Error> {
        let mut samples = snapshot.key_check.inherited.clone();
        let store = &self.store_of_samples(snapshot);
        let look_up = |(version, key): (u64, String)| async move {
            let found = store.encryption(&snapshot.table.bucket, &key).await;
            found.map(|encryption| Sample { version, key, encryption, read_at: Mutex::default() })
        };
        let files = stream::iter(self.files_to_look_up(snapshot, samples.below));
        let mut lookups = files.map(look_up).buffered(LOOKUPS_AT_ONCE);
        while let Some(found) = lookups.next().await {
            let found = match found {
                Err(StoreError::NotFound { .. }) => continue,
                found => found?,
            };
            if found.encryption != SourceEncryption::default()
                && samples.files.iter().all(|known| known.encryption != found.encryption)
            {
                samples.files.push(Arc::new(found));
            }
        }
        samples.below = snapshot.version + 1;
        Ok(samples)
    }
}

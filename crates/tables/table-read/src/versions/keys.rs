//! Ends the use of what is cached of an encrypted log when its master key is revoked, since the log has the table's statistics.

use crate::error::Error;
use crate::log_files::commit_name;
use crate::reader::TableReader;
use crate::snapshot::TableSnapshot;
use crate::store::{ReadOnlyStore, StoreError};
use lakeport_kms::SourceEncryption;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// How long a key counts as usable after a read. The node's own cache of keys lasts longer.
const TRUSTED_FOR: Duration = Duration::from_secs(1);

/// What is known about the encryption of one version's log.
#[derive(Default)]
pub(crate) struct KeyCheck {
    /// The keys of its first and its last log file, if they are encrypted. They differ in their master key if the bucket's has changed.
    encrypted: OnceCell<Vec<String>>,
    /// When they were last read.
    read_at: Mutex<Option<Instant>>,
}

async fn encrypted_among(
    store: &ReadOnlyStore,
    bucket: &str,
    keys: [String; 2],
) -> Result<Vec<String>, StoreError> {
    let mut encrypted = Vec::new();
    for key in keys {
        match store.encryption(bucket, &key).await {
            Ok(found) if found != SourceEncryption::default() => encrypted.push(key),
            Ok(_) | Err(StoreError::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(encrypted)
}

impl TableReader {
    /// Fails as a read of a Delta version's log would if that can't be decrypted. A log without encryption costs two lookups, once.
    pub(crate) async fn check_keys(&self, snapshot: &TableSnapshot) -> Result<(), Error> {
        let log = snapshot.log()?;
        let check = &*log.key_check;
        let table = &snapshot.table;
        let store = self.store.with_view(table.log_view);
        let find = || {
            let names = [log.basis.first_file_name(), commit_name(log.version)];
            let keys = names.map(|name| table.key(&format!("_delta_log/{name}")));
            encrypted_among(&store, &table.bucket, keys)
        };
        let encrypted = check.encrypted.get_or_try_init(find).await?;
        let read_at = *check.read_at.lock();
        if encrypted.is_empty() || read_at.is_some_and(|at| at.elapsed() < TRUSTED_FOR) {
            return Ok(());
        }
        let began = Instant::now();
        for key in encrypted {
            match store.read(&table.bucket, key, Some(0..1)).await.map(drop) {
                Ok(()) | Err(StoreError::NotFound { .. } | StoreError::Range { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        *check.read_at.lock() = Some(began);
        Ok(())
    }

    /// Runs [`Self::check_keys`] unless the version is the latest.
    pub(crate) async fn check_keys_of_past(&self, snapshot: &TableSnapshot) -> Result<(), Error> {
        if snapshot.log()?.head.is_some() { Ok(()) } else { self.check_keys(snapshot).await }
    }
}

//! The inputs whose encryption the new files of a Delta table take.

use crate::delta_commit::OldFile;
use lakeport_table_read::{
    Error, SourceEncryption, StoreError, TableReader, TableRef, TableSnapshot, TableStore,
    VectorLocation, commit_path,
};
use std::sync::Arc;

/// That of the last commit. A new commit is no less protected, whatever it adds.
pub(crate) async fn of_last_commit(
    store: &dyn TableStore,
    snapshot: &TableSnapshot,
) -> Result<SourceEncryption, StoreError> {
    let key = snapshot.table.key(&commit_path(snapshot.version));
    store.encryption_of(&snapshot.table.bucket, &[key]).await
}

/// That of all commits and checkpoints from which a version is read.
pub async fn of_log(
    store: &dyn TableStore,
    snapshot: &TableSnapshot,
) -> Result<SourceEncryption, Error> {
    let table = &snapshot.table;
    let names = snapshot.log()?.file_names();
    let mut keys = Vec::with_capacity(names.len());
    for name in names {
        keys.push(table.key(&format!("_delta_log/{name}")));
    }
    Ok(store.encryption_of(&table.bucket, &keys).await?)
}

/// That of data files and their deletion vectors.
pub async fn of_files(
    store: &dyn TableStore,
    table: &TableRef,
    files: &[OldFile],
) -> Result<SourceEncryption, Error> {
    let mut keys = Vec::with_capacity(files.len());
    for file in files {
        keys.push(table.resolve(&file.path)?);
        if let Some(vector) = &file.vector
            && let VectorLocation::Object(key) = table.resolve_vector(&vector.as_row())?
        {
            keys.push(key);
        }
    }
    Ok(store.encryption_of(&table.bucket, &keys).await?)
}

/// That of the last commit and of one of the newest data files, for rows that are appended.
pub async fn of_newest_files(
    store: &dyn TableStore,
    reader: &Arc<TableReader>,
    snapshot: &Arc<TableSnapshot>,
) -> Result<SourceEncryption, Error> {
    let table = &snapshot.table;
    let mut keys = Vec::new();
    let mut source = of_last_commit(store, snapshot).await?;
    // The log is replayed from its end.
    let mut files = reader.files(snapshot).await?;
    while keys.is_empty()
        && let Some(batch) = files.next().await
    {
        keys.extend(batch?.rows().find_map(|row| table.resolve(row.path()).ok()));
    }
    source.merge(store.encryption_of(&table.bucket, &keys).await?);
    Ok(source)
}

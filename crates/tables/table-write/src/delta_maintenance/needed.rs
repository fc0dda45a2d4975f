//! Which objects a table needs.

use super::{DeltaMaintenance, MaintenanceError, STEP_DEADLINE};
use lakeport_table_read::low_level::Cancel;
use lakeport_table_read::{
    DeletionVector, Error, ListFrom, TableRef, TableSnapshot, VectorLocation,
};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Where files with changed rows are.
const CHANGES: &str = "_change_data/";

/// Stands for a key: a million of them take some 30 MB. Should two have the same, one of them stays.
type Id = [u8; 16];

/// The objects that a table needs, but for its log, and those of which it is known that it doesn't.
#[derive(Default)]
pub(super) struct Needed {
    /// Those of the last version, and whether each was seen.
    live: HashMap<Id, bool>,
    /// Those that earlier versions have, which may still be read.
    earlier: HashSet<Id>,
    /// Those that the table had, and that went too long ago for that.
    gone: HashSet<Id>,
}

fn id_of(key: &str) -> Id {
    let mut id = Id::default();
    id.copy_from_slice(&blake3::hash(key.as_bytes()).as_bytes()[..16]);
    id
}

impl Needed {
    /// Adds a file of the last version, and the file of its deletion vector.
    fn add_live(
        &mut self,
        table: &TableRef,
        path: &str,
        vector: Option<DeletionVector<'_>>,
    ) -> Result<(), Error> {
        let ids = ids(table, path, vector)?;
        self.live.extend(ids.map(|id| (id, false)));
        self.add_unescaped(table, path);
        Ok(())
    }

    /// Adds one that the table had.
    fn add_earlier(
        &mut self,
        table: &TableRef,
        path: &str,
        vector: Option<DeletionVector<'_>>,
    ) -> Result<(), Error> {
        self.earlier.extend(ids(table, path, vector)?);
        self.add_unescaped(table, path);
        Ok(())
    }

    /// Adds one that the table had and that nobody reads any more. What lies elsewhere is none of its files now.
    fn add_gone(&mut self, table: &TableRef, path: &str, vector: Option<DeletionVector<'_>>) {
        self.gone.extend(ids(table, path, vector).into_iter().flatten());
    }

    /// Some writers don't escape paths as the protocol has it, and then the path is the key itself.
    fn add_unescaped(&mut self, table: &TableRef, path: &str) {
        if path.contains('%') {
            self.earlier.insert(id_of(&table.key(path)));
        }
    }

    /// Whether an object is needed.
    pub(super) fn has(&self, key: &str) -> bool {
        let id = id_of(key);
        self.live.contains_key(&id) || self.earlier.contains(&id)
    }

    /// The same of an object that is there. Those of the last version are ticked off, and stay needed: a
    /// list may have a key twice.
    pub(super) fn has_seen(&mut self, key: &str) -> bool {
        let id = id_of(key);
        match self.live.get_mut(&id) {
            Some(is_seen) => {
                *is_seen = true;
                true
            }
            None => self.earlier.contains(&id),
        }
    }

    /// Whether the table had an object, and it was removed long enough ago. So it is none that somebody has just
    /// written and is about to commit.
    pub(super) fn is_gone(&self, key: &str) -> bool {
        self.gone.contains(&id_of(key))
    }

    /// How many objects of the last version were not ticked off.
    pub(super) fn n_unseen(&self) -> usize {
        self.live.values().filter(|is_seen| !**is_seen).count()
    }
}

fn ids(
    table: &TableRef,
    path: &str,
    vector: Option<DeletionVector<'_>>,
) -> Result<impl Iterator<Item = Id>, Error> {
    let file = id_of(&table.resolve(path)?);
    let location = vector.map(|vector| table.resolve_vector(&vector));
    let vector = match location.transpose()? {
        Some(VectorLocation::Object(key)) => Some(id_of(&key)),
        _ => None,
    };
    Ok(std::iter::once(file).chain(vector))
}

impl DeltaMaintenance {
    /// What the version needs, what the log has as removed since `cutoff_ms`, and the changed rows of versions since
    /// then. Of older versions the files of these are known as gone if they were committed since `known_ms`.
    pub(super) async fn needed(
        &self,
        snapshot: &Arc<TableSnapshot>,
        cutoff_ms: i64,
        known_ms: i64,
    ) -> Result<Needed, MaintenanceError> {
        let mut needed = Needed::default();
        let mut files = self.reader.files(snapshot).await?;
        while let Some(batch) = files.next().await {
            for row in batch?.rows() {
                needed.add_live(&self.table, row.path(), row.deletion_vector())?;
            }
        }
        drop(files);
        let log = snapshot.log()?.clone();
        let table = self.table.clone();
        let has_changes = self.has_changes().await?;
        let add_earlier = move |cancel: &Cancel| {
            let scanned = log.scan_removed(|file| {
                // Whose time is not known may be young.
                let is_young = file.removed_ms.unwrap_or(i64::MAX - 1) >= cutoff_ms;
                if is_young {
                    return needed.add_earlier(&table, file.path, file.vector);
                }
                needed.add_gone(&table, file.path, file.vector);
                Ok(())
            });
            scanned?;
            if has_changes {
                // No version removes them: they go with the one that has written them down.
                let since_ms = cutoff_ms.min(known_ms);
                log.scan_change_files(since_ms, cancel, |path, committed_ms| {
                    if committed_ms >= cutoff_ms {
                        return needed.add_earlier(&table, path, None);
                    }
                    needed.add_gone(&table, path, None);
                    Ok(())
                })?;
            }
            Ok(needed)
        };
        Ok(self.reader.run_blocking(STEP_DEADLINE, add_earlier).await?)
    }

    /// Whether any version wrote changed rows down: only then all commits must be read.
    async fn has_changes(&self) -> Result<bool, MaintenanceError> {
        let request = ListFrom {
            bucket: &self.table.bucket,
            prefix: &self.table.key(CHANGES),
            is_recursive: true,
            after: "",
            max: 1,
        };
        let page = self.store.list(&request).await?;
        Ok(!page.objects.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_paths_and_vectors() {
        let table = TableRef::new("lake", "t");
        let vector = DeletionVector {
            is_virtual: false,
            storage_type: "p",
            path_or_inline: "s3://lake/t/x.bin",
            offset: Some(1),
            size_in_bytes: 0,
            cardinality: 0,
        };
        let mut needed = Needed::default();
        needed.add_live(&table, "p=a%20b/1", Some(vector)).unwrap();
        needed.add_earlier(&table, "2", None).unwrap();
        needed.add_gone(&table, "4", None);
        needed.add_gone(&table, "../elsewhere", None);
        // Also as somebody may have written it who does not escape.
        for key in ["t/p=a b/1", "t/x.bin", "t/2", "t/p=a%20b/1"] {
            assert!(needed.has(key), "{key}");
        }
        assert!(!needed.has("t/3") && !needed.has("2"));
        assert!(!needed.has("t/4") && needed.is_gone("t/4") && !needed.is_gone("t/3"));
        assert_eq!(needed.n_unseen(), 2);
        assert!(needed.has_seen("t/p=a b/1") && needed.has_seen("t/2"));
        assert!(needed.has_seen("t/x.bin") && !needed.has_seen("t/3"));
        assert_eq!(needed.n_unseen(), 0);
        assert!(needed.has_seen("t/x.bin"), "gone when it is listed again");
        assert!(needed.add_live(&table, "../elsewhere", None).is_err());
    }
}

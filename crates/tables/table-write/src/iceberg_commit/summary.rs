//! The summary of a snapshot: what it changes, and the table's totals after it.

use lakeport_iceberg_format::{
    DataFile, DeletedAs, FileContent, ListedManifest, ManifestCounts, NewDataFile, Snapshot,
};
use std::collections::{BTreeMap, HashSet};

/// What a snapshot does to the rows of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotOperation {
    /// It only adds data files.
    Append,
    /// It replaces data files, delete files or manifests, and changes no row.
    Replace,
    /// It only removes files.
    Delete,
    /// It removes rows and adds others.
    Overwrite,
}

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// By their names in the summary.
    counts: BTreeMap<&'static str, u64>,
    /// Spec ids and partitions.
    pub(super) partitions: HashSet<(i32, Vec<u8>)>,
}

impl Changes {
    fn count(&mut self, name: &'static str, n: u64) {
        let count = self.counts.entry(name).or_default();
        *count = count.saturating_add(n);
    }

    pub(super) fn get(&self, name: &str) -> u64 {
        self.counts.get(name).copied().unwrap_or(0)
    }

    pub(super) fn add(&mut self, file: &NewDataFile) {
        self.count("added-data-files", 1);
        self.count("added-records", file.n_records.unsigned_abs());
        self.count("added-files-size", file.size.unsigned_abs());
    }

    pub(super) fn add_deletes(&mut self, file: &NewDataFile, vector: Option<DeletedAs>) {
        self.count("added-delete-files", 1);
        self.count(if vector.is_some() { "added-dvs" } else { "added-position-delete-files" }, 1);
        self.count("added-position-deletes", file.n_records.unsigned_abs());
        self.count("added-files-size", vector.map_or(file.size.unsigned_abs(), |blob| blob.len));
    }

    pub(super) fn remove(&mut self, file: &DataFile<'_>) {
        let (files, rows) = match (file.content, file.vector) {
            (FileContent::Data, _) => ("deleted-data-files", "deleted-records"),
            (FileContent::PositionDeletes, Some(_)) => ("removed-dvs", "removed-position-deletes"),
            (FileContent::PositionDeletes, None) => {
                ("removed-position-delete-files", "removed-position-deletes")
            }
            (FileContent::EqualityDeletes, _) => {
                ("removed-equality-delete-files", "removed-equality-deletes")
            }
        };
        self.count(files, 1);
        self.count(rows, file.n_records);
        if !matches!(file.content, FileContent::Data) {
            self.count("removed-delete-files", 1);
        }
        // Deletion vectors share a file, of which each counts its part.
        let bytes = file.vector.map_or(file.size, |vector| vector.len);
        self.count("removed-files-size", bytes);
    }

    /// The summary of the snapshot that has `manifests`. Totals of files and records are counted from these. The others
    /// continue those of the parent, and are left out if it has none, or if they can't be right.
    pub(super) fn summary(
        &self,
        operation: SnapshotOperation,
        parent: Option<&Snapshot>,
        manifests: &[ListedManifest],
    ) -> BTreeMap<&'static str, String> {
        let mut counts = self.counts.clone();
        counts.insert("changed-partition-count", self.partitions.len() as u64);
        let live = |has_deletes: bool, of: fn(&ManifestCounts) -> [i64; 3]| {
            let listed = manifests.iter();
            let listed = listed.filter(|listed| listed.manifest.has_deletes == has_deletes);
            let counts = listed.filter_map(|listed| listed.counts.as_ref().map(of));
            let live = counts.flat_map(|[added, existing, _]| [added, existing]);
            live.map(i64::unsigned_abs).fold(0, u64::saturating_add)
        };
        let n_delete_files = live(true, |counts| counts.files);
        counts.insert("total-data-files", live(false, |counts| counts.files));
        counts.insert("total-records", live(false, |counts| counts.rows));
        counts.insert("total-delete-files", n_delete_files);
        let continued = |total: &str, added: u64, removed: &str| {
            let before = parent.map_or(Some(0), |p| p.summary(total)?.parse::<u64>().ok());
            before?.checked_add(added)?.checked_sub(self.get(removed))
        };
        let total = "total-files-size";
        let added = self.get("added-files-size");
        counts.extend(continued(total, added, "removed-files-size").map(|n| (total, n)));
        for (total, added, removed) in [
            (
                "total-position-deletes",
                self.get("added-position-deletes"),
                "removed-position-deletes",
            ),
            ("total-equality-deletes", 0, "removed-equality-deletes"),
        ] {
            let none = (n_delete_files == 0).then_some(0);
            counts.extend(none.or(continued(total, added, removed)).map(|n| (total, n)));
        }
        let operation = match operation {
            SnapshotOperation::Append => "append",
            SnapshotOperation::Replace => "replace",
            SnapshotOperation::Delete => "delete",
            SnapshotOperation::Overwrite => "overwrite",
        };
        let counts = counts.into_iter().map(|(name, n)| (name, n.to_string()));
        counts.chain([("operation", operation.into())]).collect()
    }
}

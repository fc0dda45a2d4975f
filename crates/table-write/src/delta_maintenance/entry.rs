//! The entry of the log that puts new files in the place of old ones.

use super::plan::{Group, OldFile, Partition};
use bytes::Bytes;
use serde_json::{Value, json};
use uuid::Uuid;

/// Files of a partition, and the one that holds their rows now.
pub(super) struct Replaced {
    pub(super) group: Group,
    /// `None` when all rows of them were deleted.
    pub(super) new: Option<NewDataFile>,
}

/// A data file that no version of the table has yet.
pub(super) struct NewDataFile {
    /// As the log will have it.
    pub(super) path: String,
    pub(super) key: String,
    pub(super) size: u64,
    /// JSON.
    pub(super) stats: String,
}

/// A version that has the same rows as the one before it.
pub(super) struct Entry<'a> {
    /// The version before.
    pub(super) read_version: u64,
    pub(super) now_ms: i64,
    /// The time of the version, where the table wants it in the entry.
    pub(super) in_commit_ms: Option<i64>,
    /// Tells this entry from any other one.
    pub(super) id: Uuid,
    pub(super) target_bytes: u64,
    pub(super) replaced: &'a [Replaced],
}

impl Entry<'_> {
    /// Its lines. What was committed comes first, as readers of in-commit timestamps want it.
    pub(super) fn to_bytes(&self) -> Bytes {
        let mut lines = vec![self.info()];
        for Replaced { group, new } in self.replaced {
            let removed = group.files.iter();
            lines.extend(removed.map(|file| self.remove(file, &group.partition)));
            lines.extend(new.iter().map(|file| self.add(file, &group.partition)));
        }
        let lines = lines.iter().map(|line| format!("{line}\n"));
        lines.collect::<String>().into()
    }

    fn info(&self) -> Value {
        let removed = self.replaced.iter().map(|replaced| &replaced.group);
        let added = self
            .replaced
            .iter()
            .filter_map(|replaced| replaced.new.as_ref());
        let mut info = json!({
            "timestamp": self.now_ms,
            "operation": "OPTIMIZE",
            "operationParameters": {
                "predicate": "[]",
                "targetSize": self.target_bytes.to_string(),
            },
            "operationMetrics": {
                "numRemovedFiles": removed.clone().map(|g| g.files.len()).sum::<usize>().to_string(),
                "numRemovedBytes": removed.map(Group::bytes).sum::<u64>().to_string(),
                "numAddedFiles": added.clone().count().to_string(),
                "numAddedBytes": added.map(|file| file.size).sum::<u64>().to_string(),
            },
            "readVersion": self.read_version,
            "isolationLevel": "SnapshotIsolation",
            "isBlindAppend": false,
            "engineInfo": concat!("Lakeport/", env!("CARGO_PKG_VERSION")),
            "txnId": self.id,
        });
        if let Some(time) = self.in_commit_ms {
            info["inCommitTimestamp"] = time.into();
        }
        json!({ "commitInfo": info })
    }

    fn remove(&self, file: &OldFile, partition: &Partition) -> Value {
        let mut remove = json!({
            "path": file.path,
            "deletionTimestamp": self.now_ms,
            "dataChange": false,
            "extendedFileMetadata": true,
            "partitionValues": partition,
            "size": file.size,
        });
        if !file.tags.is_empty() {
            remove["tags"] = json!(file.tags);
        }
        if let Some(vector) = &file.vector {
            remove["deletionVector"] = json!(vector);
        }
        json!({ "remove": remove })
    }

    fn add(&self, file: &NewDataFile, partition: &Partition) -> Value {
        json!({ "add": {
            "path": file.path,
            "partitionValues": partition,
            "size": file.size,
            "modificationTime": self.now_ms,
            "dataChange": false,
            "stats": file.stats,
        }})
    }
}

#[cfg(test)]
mod tests {
    use super::super::plan::OldVector;
    use super::*;

    #[test]
    fn the_lines_of_an_entry() {
        let partition: Partition = [("p".to_owned(), None)].into();
        let vector = OldVector {
            storage_type: "u".to_owned(),
            path_or_inline_dv: "ab".to_owned(),
            offset: Some(1),
            size_in_bytes: 34,
            cardinality: 2,
        };
        let old = OldFile {
            path: "p=a%20b/x".to_owned(),
            size: 7,
            vector: Some(vector),
            ..OldFile::default()
        };
        let new = NewDataFile {
            path: "p=a%20b/y".to_owned(),
            key: "t/p=a b/y".to_owned(),
            size: 5,
            stats: "{\"numRecords\":1}".to_owned(),
        };
        let files = vec![old];
        let replaced = [Replaced {
            group: Group { partition, files },
            new: Some(new),
        }];
        let entry = Entry {
            read_version: 3,
            now_ms: 1_000,
            in_commit_ms: Some(1_001),
            id: Uuid::from_u128(7),
            target_bytes: 9,
            replaced: &replaced,
        };
        let bytes = entry.to_bytes();
        let lines = std::str::from_utf8(&bytes).unwrap().lines();
        let lines: Vec<Value> = lines.map(|l| serde_json::from_str(l).unwrap()).collect();
        assert_eq!(lines.len(), 3);
        assert_eq!(lines[0]["commitInfo"]["inCommitTimestamp"], 1_001);
        assert_eq!(
            lines[0]["commitInfo"]["operationMetrics"]["numRemovedBytes"],
            "7"
        );
        assert_eq!(
            lines[1]["remove"],
            json!({
                "path": "p=a%20b/x", "deletionTimestamp": 1_000, "dataChange": false,
                "extendedFileMetadata": true, "partitionValues": { "p": null }, "size": 7,
                "deletionVector": { "storageType": "u", "pathOrInlineDv": "ab", "offset": 1,
                                    "sizeInBytes": 34, "cardinality": 2 },
            })
        );
        assert_eq!(
            lines[2]["add"],
            json!({
                "path": "p=a%20b/y", "partitionValues": { "p": null }, "size": 5,
                "modificationTime": 1_000, "dataChange": false, "stats": "{\"numRecords\":1}",
            })
        );
    }
}

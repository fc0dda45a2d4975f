//! Removes from a table's metadata files what they say about the rows of deleted data files.
//!
//! A file keeps its actions, so that a stream can list its last batch again. It also keeps its length, because engines cache
//! that and other files record it.

mod checkpoint;

pub(crate) use checkpoint::RedactCheckpoint;

use lakeport_table_read::low_level::Files;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The size of the largest file that is redacted. A checkpoint of this size has millions of files. The node holds the new
/// file in memory, and also the old one unless that is Parquet.
const FILE_BYTES_MAX: u64 = 512 << 20;

/// The errors of the store come as a [`lakeport_table_read::StoreError`].
pub type RedactError = Box<dyn std::error::Error + Send + Sync>;
/// Whether a data file is gone, by its path in the metadata. It also gets the file's partition, empty if it has none.
type IsErased<'a> = &'a mut dyn FnMut(&str, &[u8]) -> bool;

/// A kind of file that can have statistics of data files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataFile {
    /// A commit, compacted commits, or a checkpoint in JSON.
    DeltaActions,
    DeltaCheckpoint,
    /// A part of a checkpoint, which records its size.
    DeltaSidecar,
    /// It can list all files of its version. Readers do without it, so it is deleted instead.
    DeltaChecksum,
    IcebergManifest,
}

impl MetadataFile {
    /// By a path relative to the table's location.
    pub fn of(path: &str) -> Option<Self> {
        match (path.strip_prefix("_delta_log/"), path.rsplit('.').next()?) {
            (Some(_), "json") => Some(Self::DeltaActions),
            (Some(_), "crc") => Some(Self::DeltaChecksum),
            (Some(name), "parquet") if name.starts_with("_sidecars/") => Some(Self::DeltaSidecar),
            (Some(_), "parquet") => Some(Self::DeltaCheckpoint),
            (None, "avro") if !path.starts_with("data/") => Some(Self::IcebergManifest),
            _ => None,
        }
    }

    /// Returns the object with this key without predicates, and without the bounds of erased files; `None` if it has
    /// neither. Blocks.
    pub fn redact(
        self,
        files: &Files,
        key: &str,
        is_erased: IsErased<'_>,
    ) -> Result<Option<Vec<u8>>, RedactError> {
        let read = || files.wait(files.store.read_all(&files.table.bucket, key, FILE_BYTES_MAX));
        match self {
            Self::DeltaActions => actions(&read()?, is_erased),
            Self::DeltaCheckpoint | Self::DeltaSidecar => {
                checkpoint::redact(files, key, self == Self::DeltaCheckpoint, is_erased)
            }
            Self::DeltaChecksum => {
                let mut checksum: Value = serde_json::from_slice(&read()?).unwrap_or_default();
                let files = checksum.get_mut("allFiles").and_then(Value::as_array_mut);
                Ok(files
                    .into_iter()
                    .flatten()
                    .any(|file| redact_file(file, is_erased))
                    .then(Vec::new))
            }
            Self::IcebergManifest => {
                Ok(lakeport_iceberg_format::redact_manifest(&read()?, is_erased)?)
            }
        }
    }
}

fn partition_of<'a>(values: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> String {
    let values: BTreeMap<_, _> = values.filter_map(|(name, value)| Some((name, value?))).collect();
    values.into_iter().flat_map(|(name, value)| [name, "=", value, "/"]).collect()
}

/// The number of records stays, since a file with a deletion vector must have it.
fn redact_file(file: &mut Value, is_erased: IsErased<'_>) -> bool {
    let values = file["partitionValues"].as_object().into_iter().flatten();
    let partition = partition_of(values.map(|(name, value)| (name.as_str(), value.as_str())));
    if file["path"].as_str().is_some_and(|path| is_erased(path, partition.as_bytes()))
        && let Some(stats) = file["stats"].as_str().filter(|stats| stats.contains("Values"))
    {
        let n_records = serde_json::from_str::<Value>(stats)
            .ok()
            .and_then(|stats| stats["numRecords"].as_u64());
        file["stats"] = n_records.map(|n| json!({ "numRecords": n }).to_string()).into();
        return true;
    }
    false
}

fn actions(bytes: &[u8], is_erased: IsErased<'_>) -> Result<Option<Vec<u8>>, RedactError> {
    let mut lines = Vec::new();
    for line in bytes.split(|byte| *byte == b'\n') {
        let mut action: Value =
            if line.trim_ascii().is_empty() { Value::Null } else { serde_json::from_slice(line)? };
        let mut is_changed = false;
        for kind in ["add", "remove", "cdc"] {
            is_changed |= action.get_mut(kind).is_some_and(|file| redact_file(file, is_erased));
        }
        if let Some(Value::Object(parameters)) =
            action.pointer_mut("/commitInfo/operationParameters")
        {
            let n_before = parameters.len();
            parameters.retain(|name, value| {
                *value == "[]"
                    || !["predicate", "replacewhere"]
                        .iter()
                        .any(|word| name.to_lowercase().contains(word))
            });
            is_changed |= parameters.len() < n_before;
        }
        let mut new = if is_changed { action.to_string().into_bytes() } else { line.to_vec() };
        new.resize(new.len().max(line.len()), b' ');
        lines.push(new);
    }
    Ok(Some(lines.join(&b'\n')).filter(|new| new != bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_commit_loses_its_predicates_and_the_bounds_of_erased_files() {
        let add = |path: &str, name: &str| json!({"add": {"path": path, "stats": json!({"numRecords": 1, "minValues": {"name": name}}).to_string()}});
        let info = json!({"commitInfo": {"operationParameters": {"mergePredicate": "name = 'mia'", "mode": "Append"}}});
        let old = Bytes::from(format!("{info}\n{}\n{}\n", add("gone", "mia"), add("live", "ben")));
        let redact = |bytes: &Bytes| super::actions(bytes, &mut |path, _| path == "gone").unwrap();
        let new = Bytes::from(redact(&old).unwrap());
        let actions: Vec<Value> =
            serde_json::Deserializer::from_slice(&new).into_iter().map(Result::unwrap).collect();
        assert_eq!(actions[0], json!({"commitInfo": {"operationParameters": {"mode": "Append"}}}));
        assert_eq!(
            actions[1..],
            [json!({"add": {"path": "gone", "stats": r#"{"numRecords":1}"#}}), add("live", "ben")]
        );
        assert_eq!((new.len(), redact(&new)), (old.len(), None));
    }
}

//! An unpartitioned Iceberg table of the copies that a recipient gets. The same input gives the same bytes.

use super::added::{AddedManifests, CopiedFile};
use super::manifests::Totals;
use super::metadata::metadata;
use super::table::ConvertedTable;
use crate::merging::{Mergeable, merged_runs};
use bytes::Bytes;
use lakeport_iceberg_format::ListedManifest;
use lakeport_sharing_policy::internal;
use lakeport_table_read::low_level::explain;
use lakeport_table_read::{Error, TableSnapshot};
use std::collections::HashMap;

/// How many files are the unit of [`merged_runs`]. A full manifest then has 4,096.
const BLOCK_FILES: usize = 16;

/// The manifests of a version that later ones may list too, by a hash of all that decides their bytes.
#[derive(Default)]
pub(crate) struct Runs(HashMap<blake3::Hash, Vec<(Bytes, ListedManifest)>>);

impl Runs {
    pub(crate) fn n_bytes(&self) -> usize {
        self.0.values().flatten().map(|(bytes, _)| 256 + bytes.len()).sum()
    }
}

/// Splits files into the runs that become manifests. Appending files changes only the last runs.
fn runs_of(files: &[CopiedFile]) -> impl Iterator<Item = &[CopiedFile]> {
    let blocks = (0..).zip(files.chunks(BLOCK_FILES)).map(|(commit, block)| {
        let n_bytes = block.iter().map(CopiedFile::n_text_bytes).sum::<usize>() as u64;
        Mergeable { commit, n_bytes, kind: 0 }
    });
    let last_full = (files.len() / BLOCK_FILES).saturating_sub(1) as u64;
    let runs = merged_runs(&Vec::from_iter(blocks), last_full).into_iter();
    runs.map(|run| &files[run.start * BLOCK_FILES..files.len().min(run.end * BLOCK_FILES)])
}

fn hash_of_run(table: &ConvertedTable, files: &[CopiedFile]) -> blake3::Hash {
    let mut input = table.schema.as_bytes().to_vec();
    for file in files {
        for number in [file.size, file.uri.len() as u64, file.metrics.len() as u64] {
            input.extend_from_slice(&number.to_le_bytes());
        }
        input.extend_from_slice(file.uri.as_bytes());
        input.extend_from_slice(file.metrics.as_bytes());
    }
    blake3::hash(&input)
}

fn encode(
    mut added: AddedManifests,
    files: &[CopiedFile],
) -> Result<Vec<(Bytes, ListedManifest)>, Error> {
    files.iter().try_for_each(|file| added.add_copy(file))?;
    Ok(added.finish().into_iter().map(|(bytes, listed)| (bytes.into(), listed)).collect())
}

pub(crate) struct CopiedTable {
    /// The table metadata, as JSON text.
    pub(crate) metadata: String,
    /// The manifests and their list, by name.
    pub(crate) manifests: HashMap<String, Bytes>,
    pub(crate) runs: Runs,
}

fn table_at(view: &TableSnapshot, location: &str, id: [u8; 16]) -> Result<ConvertedTable, Error> {
    let mut table = ConvertedTable::with_identity(view, &hex::encode(id))?;
    // Engines cache by UUID, and one source can be shared under several rules.
    let own = blake3::hash(location.as_bytes());
    table.uuid = uuid::Uuid::from_slice(&own.as_bytes()[..16]).map_err(internal)?;
    Ok(table)
}

fn metadata_of(table: &ConvertedTable, location: &str, list: &str) -> Result<String, Error> {
    let mut metadata = metadata(table, location, list, Totals::default())?;
    // The files have field ids, so they need no name mapping.
    metadata["properties"] = serde_json::json!({});
    if let Some(summary) = metadata["snapshots"][0]["summary"].as_object_mut() {
        let unknown = ["total-data-files", "total-records", "total-files-size"];
        summary.retain(|name, _| !unknown.contains(&name.as_str()));
    }
    Ok(metadata.to_string())
}

fn list_name(id: [u8; 16]) -> String {
    format!("snap-{}.avro", hex::encode(id))
}

impl CopiedTable {
    /// The metadata that [`Self::new`] gives for this `id`. It needs no copy.
    pub(crate) fn metadata_only(
        view: &TableSnapshot,
        id: [u8; 16],
        location: &str,
        uri_of: impl Fn(&str) -> String,
    ) -> Result<String, Error> {
        metadata_of(&table_at(view, location, id)?, location, &uri_of(&list_name(id)))
    }

    /// Lists `files` in their order. `id` identifies the snapshot and names its manifest list, and `uri_of` gives a manifest's
    /// URI for its name. With `earlier`, the files are split into runs, and only those that it lacks are encoded.
    pub(crate) fn new(
        view: &TableSnapshot,
        files: &[CopiedFile],
        earlier: Option<&Runs>,
        id: [u8; 16],
        location: &str,
        uri_of: impl Fn(&str) -> String,
    ) -> Result<Self, Error> {
        let table = table_at(view, location, id)?;
        let mut runs = Runs::default();
        let mut all = Vec::new();
        let mut hasher = blake3::Hasher::new();
        if let Some(earlier) = earlier {
            // PyIceberg caches a manifest's snapshot id by its path, so each snapshot has its own names.
            hasher.update(&id);
            for run in runs_of(files) {
                let hash = hash_of_run(&table, run);
                let manifests = if let Some(known) = earlier.0.get(&hash) {
                    known.clone()
                } else {
                    let sync = std::array::from_fn(|at| hash.as_bytes()[at]);
                    encode(AddedManifests::of(table.clone(), sync).inheriting_snapshot_id(), run)?
                };
                all.extend_from_slice(&manifests);
                runs.0.insert(hash, manifests);
            }
        } else {
            all = encode(AddedManifests::of(table.clone(), id), files)?;
        }
        let mut manifests = HashMap::new();
        let mut listed = Vec::new();
        for (bytes, mut manifest) in all {
            let name = format!("{}.avro", &hasher.clone().update(&bytes).finalize().to_hex()[..32]);
            manifest.manifest.path = uri_of(&name);
            manifest.manifest.added_snapshot_id = Some(table.snapshot_id);
            manifests.insert(name, bytes);
            listed.push(manifest);
        }
        let list = table.manifest_list().write(&listed, id);
        let list = list.map_err(|error| explain("a manifest list", error))?;
        manifests.insert(list_name(id), list.into());
        let metadata = metadata_of(&table, location, &uri_of(&list_name(id)))?;
        Ok(Self { metadata, manifests, runs })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn appended_files_change_only_the_last_runs() {
        let file = |n: u64| CopiedFile { uri: String::new(), size: n, metrics: "{}".to_owned() };
        let files = Vec::from_iter((0..5_000).map(file));
        let mut encoded = HashSet::new();
        for n_files in 0..=files.len() {
            let runs =
                Vec::from_iter(runs_of(&files[..n_files]).map(|run| (run[0].size, run.len())));
            assert!(runs.len() <= 31, "{n_files}");
            assert_eq!(runs.iter().map(|(_, len)| len).sum::<usize>(), n_files);
            encoded.extend(runs);
        }
        let n_entries: usize = encoded.iter().map(|(_, len)| len).sum();
        assert!(n_entries <= 11 * files.len(), "{n_entries}");
    }
}

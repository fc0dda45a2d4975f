//! The inputs whose encryption rewritten data files and their sort runs take.

use super::deleted::target_of;
use super::group::RewriteOptions;
use super::survey::Survey;
use crate::FileIo;
use lakeport_iceberg_format::Snapshot;
use lakeport_table_read::StoreError;
use std::collections::BTreeSet;

/// The writer for the files that replace those at the positions `wanted` of the survey.
pub(super) async fn writer_for(
    store: &FileIo,
    survey: &Survey,
    wanted: &[usize],
    options: &RewriteOptions,
) -> Result<FileIo, StoreError> {
    let (inputs, manifests) = sources(survey, wanted);
    let inputs: Vec<&str> = inputs.iter().map(AsRef::as_ref).collect();
    let example = format!("{}/{}.parquet", options.folder, options.name);
    store.for_data(&example, &inputs, &manifests).await
}

/// The data files with the delete files that apply to them; and their manifests with the manifest list.
fn sources<'a>(survey: &'a Survey, wanted: &[usize]) -> (BTreeSet<Box<str>>, Vec<&'a str>) {
    let mut inputs = BTreeSet::new();
    let mut manifests = BTreeSet::new();
    for file in wanted.iter().filter_map(|at| survey.files.get(*at)) {
        inputs.insert(file.uri.clone());
        manifests.insert(&*file.manifest);
        // A file whose deletes can't be determined is not rewritten.
        if let Ok(deletes) = survey.deletes.of(&target_of(file)) {
            let all = (deletes.vector.iter()).chain(&deletes.positions).chain(&deletes.equalities);
            inputs.extend(all.map(|delete| delete.uri.clone()));
        }
    }
    let snapshot = survey.table.snapshot(survey.snapshot_id);
    manifests.extend(snapshot.and_then(Snapshot::manifest_list));
    (inputs, manifests.into_iter().collect())
}

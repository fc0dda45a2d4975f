//! The metadata file that a recipient is given as `metadata-location`. Some engines read it and
//! ignore the response.
//!
//! The file is not stored: any node generates it from the table's own metadata. Its name contains a
//! keyed hash of the shared table, its generation and that source, so a recipient can read only
//! what the catalog has returned under the current terms of the share. Format:
//! `docs/internals/formats/current-snapshots.md`.

use crate::delta::{Audience, DeltaTable, Record};
use crate::delta_version::DeltaSource;
use crate::endpoint::Endpoint;
use crate::errors::{explain, no_such_file};
use crate::forms::FileForms;
use crate::request::serves_own_manifests;
use crate::{current, published, streams};
use bytes::Bytes;
use lakeport_catalog::extension::{Error, Loaded, Warehouse, file_of};
use lakeport_diagnostics::clients::{Client, Quirk};
use lakeport_gateway::{GENERATED_FOLDER, Grant, split_generated};
use lakeport_iceberg_format::TableMetadata;
use lakeport_metadata::control::ControlView;
use lakeport_table_read::At;
use serde_json::Value;
use std::sync::Arc;
use uuid::Uuid;

/// A metadata file of one version of a shared table.
pub(crate) struct MetadataFile<'a> {
    pub(crate) api: &'a Endpoint,
    pub(crate) forms: &'a FileForms,
    pub(crate) version: u64,
}

impl MetadataFile<'_> {
    /// Returns the file's URL in the table's `location`. `source` identifies what it is generated
    /// from.
    pub(crate) fn url(&self, location: &str, source: &str) -> String {
        let location = location.trim_end_matches('/');
        format!("{location}/{GENERATED_FOLDER}/{}", self.name(source))
    }

    /// `VERSION-UUID.metadata.json`, which engines parse. The UUID's first half depends on no
    /// source, so that a wrong name is refused before anything is read.
    fn name(&self, source: &str) -> String {
        let id = Uuid::from_u64_pair(self.hash(""), self.hash(source));
        format!("{:05}-{id}.metadata.json", self.version)
    }

    fn hash(&self, source: &str) -> u64 {
        let key = self.api.gateway.sealer().derive("shared metadata files");
        let id = self.forms.table.id;
        let generation = self.forms.table.generation;
        let text = format!("{id} {generation} {} {source}", self.version);
        let hash = blake3::keyed_hash(key.expose(), text.as_bytes());
        let [a, b, c, d, e, f, g, h, ..] = *hash.as_bytes();
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }

    async fn generate(&self, view: &ControlView, name: &str) -> Result<String, Error> {
        let api = self.api;
        let shared = &self.forms.table;
        if let Some(table) = DeltaTable::of(&shared.source, Audience::Recipients) {
            let metadata = self.record(&table, name).await?.metadata_for(shared, false);
            return Ok(metadata.map_err(|_| no_such_file())?.to_string());
        }
        let (warehouse, row) = view.entry_for_recipients(shared)?.ok_or_else(no_such_file)?;
        let warehouse = Warehouse::of(warehouse)?;
        let mut loaded = published::table(api, view, shared, &warehouse, &row).await?;
        if let Some(state) = published::state(api, view, shared, At::Version(self.version)).await? {
            if self.name(&published::identity(&state)) != name {
                return Err(no_such_file());
            }
            loaded = published::metadata(&loaded, &state)?;
        } else if self.name(file_of(&row)) != name {
            // There was a commit since the client loaded the table.
            let mut earlier = loaded.metadata.metadata_log().iter().rev();
            let entry = earlier.find(|entry| self.name(&entry.file) == name);
            let file = entry.ok_or_else(no_such_file)?.file.to_string();
            loaded = api.catalog.earlier_table(&warehouse, &row, &file).await?;
        }
        for_recipients(api, view, self.forms, &warehouse, &loaded, false).await
    }

    /// Finds the conversion of a Delta table whose metadata file has this name.
    pub(crate) async fn record(&self, table: &DeltaTable, name: &str) -> Result<Record, Error> {
        let api = self.api;
        let source = DeltaSource::open(api, table.clone(), self.forms).await?;
        let version = source.version(api, self.version).await?;
        let is_named = |record: &Record| self.name(&record.identity()) == name;
        let bucket = table.handle(&api.catalog).await?;
        let stored = version.stored_record(api, &bucket).await?;
        let record = match stored.filter(is_named) {
            Some(record) => record,
            None => version.conversion(api).await?.record.clone(),
        };
        Some(record).filter(is_named).ok_or_else(no_such_file)
    }
}

/// Generates the metadata file that has this key.
pub(crate) async fn generate(
    api: &Endpoint,
    view: &ControlView,
    grant: &Grant,
    forms: &FileForms,
    key: &str,
) -> Result<Bytes, Error> {
    let (_, name) = split_generated(key).ok_or_else(no_such_file)?;
    let (version, id) = parse_name(name).ok_or_else(no_such_file)?;
    let file = MetadataFile { api, forms, version };
    if id.as_u64_pair().0 != file.hash("") {
        return Err(no_such_file());
    }
    let render = async {
        let json = file.generate(view, name).await?;
        match streams::of_grant(api, view, grant, forms, At::Version(version)).await? {
            Some(chain) => chain.add_to_file(json.as_bytes()).map_err(explain),
            None => Ok(json.into()),
        }
    };
    // The chain is the recipient's own, and an erasure changes it.
    let erased_below = forms.table.timeline.erased_below;
    let identity = format!("{} {:?} {erased_below} {key}", grant.token_id, forms.defects);
    api.catalog.shared_file(identity, Box::pin(render)).await
}

/// Whether a client would read wrong rows with metadata that was loaded for another, because the
/// files of a Delta table then lack their partition columns.
pub(crate) fn is_misread(forms: &FileForms, json: &[u8], user_agent: &str) -> bool {
    Client::of(user_agent).has(Quirk::IgnoresPartitionValues)
        && !forms.defects.ignores_partition_values
        && forms.table.source.is_delta()
        && serde_json::from_slice::<Value>(json)
            .is_ok_and(|table| table["partition-specs"][0]["fields"][0].is_object())
}

/// Returns the version and the id in the name of a metadata file.
pub(crate) fn parse_name(name: &str) -> Option<(u64, Uuid)> {
    let (version, id) = name.strip_suffix(".metadata.json")?.split_once('-')?;
    version.parse().ok().zip(Uuid::parse_str(id).ok())
}

/// Renders an Iceberg table's metadata for recipients. With `only_refs`, it has only the snapshot
/// that `main` refers to.
pub(crate) async fn for_recipients(
    api: &Endpoint,
    view: &ControlView,
    forms: &FileForms,
    warehouse: &Warehouse,
    loaded: &Arc<Loaded<TableMetadata>>,
    only_refs: bool,
) -> Result<String, Error> {
    let table = &loaded.metadata;
    // Recipients of Delta Sharing are refused such a table too.
    if !table.encryption_keys().is_empty() || table.properties().contains_key("encryption.key-id") {
        return Err(Error::invalid("the table is encrypted, and can't be shared"));
    }
    let has_history = serves_own_manifests(view, &forms.table);
    // The chain adds the snapshots that a share which holds commits back has shown.
    let has_all_versions = forms.table.has_all_versions();
    let render = move |whole: &TableMetadata| {
        let filtered = whole.for_readers(has_all_versions);
        if only_refs { filtered.with_referenced_snapshots().to_json() } else { filtered.to_json() }
    };
    let json = api.catalog.process_metadata(loaded, render).await?;
    if has_history {
        return Ok(json);
    }
    Box::pin(current::metadata(api, view, forms, warehouse, table, &json)).await
}

//! Serves the Delta tables of the catalog to its own users, as read-only Iceberg tables.
//!
//! They get what a recipient of the whole table with all its history would get, from a folder of their own. No share has that
//! table, so nothing is recorded or retained for them. Their credentials are ordinary ones, which say nothing of the client or the
//! version. So the key of each generated file does ([`Generation`]). Format: `docs/internals/formats/delta-as-iceberg.md`.

use crate::client::Defects;
use crate::delta::{Audience, DeltaTable, Generation, generated_version};
use crate::delta_version::{DeltaForm, DeltaSource, column_names};
use crate::endpoint::Endpoint;
use crate::errors::{class_of, no_such_file};
use crate::forms::{FileForms, SourceVersion};
use crate::metadata_file::{MetadataFile, is_misread, parse_name};
use crate::names::Names;
use crate::replacements::{etag_of, replacement_name};
use crate::restricted::IcebergCopies;
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_catalog::extension::{
    CatalogRequest, ConvertedMetadata, DeltaConverter, Error, Kind, Warehouse,
};
use lakeport_catalog::protocol::if_readable;
use lakeport_diagnostics::clients::Quirk;
use lakeport_gateway::{GeneratedFile, is_generated_metadata, split_entry_file, split_generated};
use lakeport_metadata::control::{ControlView, SharedTable, TableSource};
use lakeport_proto::control::EntryRow;
use lakeport_sharing_pipeline::Granted;
use lakeport_table_read::{At, Error as TableError, StoreError};
use lakeport_types::{ErrorClass, TimestampMs};
use serde_json::Value;
use std::sync::Arc;
use uuid::Uuid;

/// The location of a table that is served from copies, inside its converted folder.
const COPIES: &str = "copies";

/// How many of the latest versions are searched for a replacement whose entry is lost, if its key names no version.
const SEARCHED_VERSIONS: usize = 5;

/// A Delta table of the catalog, as one kind of client reads it.
struct CatalogTable<'a> {
    api: &'a Endpoint,
    view: &'a ControlView,
    table: DeltaTable,
    forms: FileForms,
}

fn unreadable(error: &TableError) -> Error {
    Audience::Users.unreadable(error)
}

fn is_lost<T>(file: &Result<T, TableError>) -> bool {
    matches!(file, Err(TableError::Store(StoreError::NotFound { .. })))
}

impl<'a> CatalogTable<'a> {
    /// The table is for a client without defects.
    fn new(
        api: &'a Endpoint,
        view: &'a ControlView,
        warehouse: &str,
        row: &EntryRow,
    ) -> Result<Self, Error> {
        let source = TableSource::of_entry(warehouse, row);
        let table = DeltaTable::of(&source, Audience::Users).ok_or_else(no_such_file)?;
        let id = Uuid::from_slice(&row.uuid).unwrap_or_default();
        let mut terms =
            SharedTable { history: true, ..SharedTable::new(id, "", &row.name, source) };
        // A table without a timeline gets its variants as structs.
        terms.timeline.epoch = 1;
        let listings = Arc::clone(&api.listings);
        let defects = Defects::default();
        let forms = FileForms { listings, share: Uuid::nil(), table: terms, defects };
        Ok(Self { api, view, table, forms })
    }

    /// Gives metadata the UUID of the entry, which outlasts renames and does not depend on the form of the files. Its location
    /// becomes the table's folder, because `DuckDB` uses vended credentials only below that. Engines are told to delete no file
    /// there, because they don't know those of other versions.
    fn finish(&self, mut metadata: Value) -> Bytes {
        metadata["table-uuid"] = self.forms.table.id.to_string().into();
        metadata["location"] = self.forms.table.source.folder().into();
        metadata["properties"]["gc.enabled"] = "false".into();
        metadata.to_string().into()
    }

    fn metadata_file(&self, version: u64) -> MetadataFile<'_> {
        MetadataFile { api: self.api, forms: &self.forms, version }
    }

    fn names_of_copies(&self) -> Result<Names, Error> {
        let location = self.table.converted_folder()?.join(COPIES)?.url();
        let mut names = Names::new(self.api.gateway.sealer(), &self.forms.table, Uuid::nil(), 0);
        names.location = location;
        Ok(names)
    }

    async fn copies(&self, version: u64) -> Result<IcebergCopies, Error> {
        let names = self.names_of_copies()?;
        let open = async {
            let table = self.forms.resolve_for_copies(self.view).await?;
            IcebergCopies::open(self.api, table, Uuid::nil(), At::Version(version), Some(false))
                .await
        };
        Ok(open.await.map_err(|error| unreadable(&error))?.with_names(names))
    }

    async fn metadata_of_copies(&self, copies: &IcebergCopies) -> Result<(String, Value), Error> {
        let (file, json) = copies.metadata().await.map_err(|error| unreadable(&error))?;
        let metadata = serde_json::from_slice(&json);
        let metadata = metadata.map_err(|error| Error::new(Kind::Internal, error.to_string()))?;
        Ok((file, metadata))
    }

    async fn download(&self, path: &str, is_copy: bool) -> Result<GeneratedFile, TableError> {
        let granted = Granted {
            view: self.view.clone(),
            share: self.forms.share,
            table: self.forms.table.clone(),
            is_for_iceberg: is_copy,
            since: TimestampMs(0),
            chain_of: None,
        };
        let file = Box::pin(self.api.pipeline.downloads.download(granted, path)).await?;
        Ok(GeneratedFile::Copy { file, etag: etag_of(path).unwrap_or_default().to_owned() })
    }

    /// Generates a file of a table that is served from copies.
    async fn file_of_copies(&self, key: &str) -> Result<GeneratedFile, Error> {
        let (load, name) = self.names_of_copies()?.parse(key).ok_or_else(no_such_file)?;
        if etag_of(name).is_some() {
            let mut file = self.download(name, true).await;
            for age_max in IcebergCopies::AGES_OF_SEARCH {
                if is_lost(&file) {
                    let path = self.copies(load.version).await?.path_of(None, name, age_max).await;
                    let path = path.map_err(|error| unreadable(&error))?;
                    file = self.download(&path.ok_or_else(no_such_file)?, true).await;
                }
            }
            return file.map_err(|error| unreadable(&error));
        }
        let copies = self.copies(load.version).await?;
        let bytes = if is_generated_metadata(key) {
            let (file, metadata) = self.metadata_of_copies(&copies).await?;
            file.ends_with(name).then(|| self.finish(metadata))
        } else {
            copies.generated(key, name).await.map_err(|error| unreadable(&error))?
        };
        self.respond(bytes.ok_or_else(no_such_file)?)
    }

    /// Serves the splice or the copy with this name. `version` lists it, if that is known.
    async fn replacement(&self, name: &str, version: Option<u64>) -> Result<GeneratedFile, Error> {
        let mut file = self.download(name, false).await;
        // The cache lacks its entry. A listing has that, or writes it again.
        if is_lost(&file) {
            let source = DeltaSource::open(self.api, self.table.clone(), &self.forms).await?;
            let latest = (0..=source.latest.version).rev().take(SEARCHED_VERSIONS);
            for number in version.map_or_else(|| latest.collect(), |version| vec![version]) {
                let Some(snapshot) = if_readable(source.snapshot(self.api, number).await)? else {
                    continue;
                };
                let version = SourceVersion::of_delta(&snapshot);
                let listed = self.forms.replacements(&version).await;
                let listed = listed.map_err(|error| unreadable(&error))?;
                let Some(path) = listed.path_of(name) else {
                    continue;
                };
                file = self.download(path, false).await;
                if is_lost(&file) {
                    let listed = self.forms.relist(&version).await;
                    let listed = listed.map_err(|error| unreadable(&error))?;
                    let path = listed.path_of(name).ok_or_else(no_such_file)?;
                    file = self.download(path, false).await;
                }
                break;
            }
        }
        file.map_err(|error| unreadable(&error))
    }

    /// Generates a file of a converted version.
    async fn converted_file(
        &self,
        generation: Generation,
        key: &str,
    ) -> Result<GeneratedFile, Error> {
        if let Some(name) = replacement_name(key) {
            return Box::pin(self.replacement(name, generation.version)).await;
        }
        if !is_generated_metadata(key) {
            let number = generated_version(key).ok_or_else(no_such_file)?;
            let source = DeltaSource::open(self.api, self.table.clone(), &self.forms).await?;
            let conversion = source.version(self.api, number).await?.conversion(self.api).await?;
            return self.respond(conversion.file(key).ok_or_else(no_such_file)?);
        }
        let (_, name) = split_generated(key).ok_or_else(no_such_file)?;
        let (version, _) = parse_name(name).ok_or_else(no_such_file)?;
        let record = self.metadata_file(version).record(&self.table, name).await?;
        let metadata = record.metadata_for(&self.forms.table, false);
        self.respond(self.finish(metadata.map_err(|_| no_such_file())?))
    }

    fn respond(&self, bytes: Bytes) -> Result<GeneratedFile, Error> {
        self.api.generated.response(bytes).map(GeneratedFile::Metadata)
    }
}

/// Generates the file with this key in the converted folder of the table in `row`. Fails with [`ErrorClass::InvalidInput`] if this
/// client would misread it.
pub(crate) async fn generate(
    api: &Endpoint,
    view: &ControlView,
    warehouse: &str,
    row: &EntryRow,
    key: &str,
    user_agent: &str,
) -> Result<GeneratedFile, ErrorClass> {
    let class = |error: Error| class_of(&error);
    let mut table = CatalogTable::new(api, view, warehouse, row).map_err(class)?;
    let inside = split_entry_file(key).and_then(|(_, inside)| split_generated(inside));
    let (folder, _) = inside.ok_or(ErrorClass::NotFound)?;
    if folder == COPIES {
        return Box::pin(table.file_of_copies(key)).await.map_err(class);
    }
    let generation = Generation::parse(folder).ok_or(ErrorClass::NotFound)?;
    table.forms.defects = generation.defects;
    let file = Box::pin(table.converted_file(generation, key)).await.map_err(class)?;
    if let GeneratedFile::Metadata(json) = &file
        && is_generated_metadata(key)
        && is_misread(&table.forms, json, user_agent)
    {
        return Err(ErrorClass::InvalidInput);
    }
    Ok(file)
}

#[async_trait]
impl DeltaConverter for Endpoint {
    async fn convert(
        self: Arc<Self>,
        req: &CatalogRequest,
        view: &ControlView,
        warehouse: &Warehouse,
        row: &EntryRow,
    ) -> Result<ConvertedMetadata, Error> {
        let mut table = CatalogTable::new(&self, view, &warehouse.row.name, row)?;
        let defects = Defects::of(req, view, &table.forms.table);
        table.forms.defects = defects;
        let source = DeltaSource::open(&self, table.table.clone(), &table.forms).await?;
        let version = source.latest.version;
        let is_duckdb = req.client_has(Quirk::MisreadsDeltaFiles);
        let (file, metadata) = match Box::pin(source.form(&self, is_duckdb)).await? {
            DeltaForm::Converted(converted) => {
                let generation = Generation { defects, version: Some(version) };
                let location = table.table.generated_location(generation)?.url();
                let file = table.metadata_file(version).url(&location, &converted.identity);
                (file, converted.metadata)
            }
            DeltaForm::Copies(why) => {
                let load = async {
                    let copies = table.copies(version).await?;
                    copies.prepare_for(req).await.map_err(|error| unreadable(&error))?;
                    table.metadata_of_copies(&copies).await
                };
                Box::pin(load).await.map_err(|error| match error.kind {
                    Kind::Invalid => Audience::Users.refused(&why),
                    _ => error,
                })?
            }
        };
        let columns = column_names(&metadata);
        Ok(ConvertedMetadata { version, file, json: table.finish(metadata), columns })
    }
}

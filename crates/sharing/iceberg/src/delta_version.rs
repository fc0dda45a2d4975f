//! Finds the served version of a Delta table, and loads or creates its conversion.

use crate::client::Defects;
use crate::converted::{
    Contents, ConversionOptions, ConvertedTable, Earlier, FileNames, NameOfFile, list_files,
    publisher_of, write_iceberg_metadata,
};
use crate::delta::{
    Audience, Conversion, DeltaTable, Generation, InMemory, NOT_NOW, Record, StoredConversion,
    StoredFolder, refused,
};
use crate::endpoint::Endpoint;
use crate::forms::{FileForms, SourceVersion};
use crate::opened::OpenedFiles;
use crate::replacements::Replacements;
use lakeport_catalog::extension::{Error, Kind, Location};
use lakeport_catalog::protocol::{if_readable, name_of};
use lakeport_fair_queue::Party;
use lakeport_gateway::entry_file_name;
use lakeport_metadata::Freshness;
use lakeport_object::{BucketHandle, ListObjects, ReadView};
use lakeport_table_read::{
    At, Error as TableError, StoreError, TableRef, TableSnapshot, commit_path,
};
use lakeport_table_store::EngineTableStore;
use lakeport_table_write::FileIo;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// How long a client waits for a conversion, which is enough for some ten thousand files. A larger
/// conversion continues in the background, and the client retries.
const CONVERSION_TIMEOUT: Duration = Duration::from_secs(50);

/// The feature level from which versions share manifests. Earlier releases delete a version's manifests with it, and don't know
/// the stored conversions of shares that hold commits back.
const SHARED_MANIFESTS_LEVEL: u32 = 21;

/// How long before its record was written a conversion may have read a footer: its time limit, plus a
/// margin for clock skew.
const FOOTER_AGE_MAX_MS: u64 = 2 * 3_600_000;

const PAGE: u32 = 1_000;

/// A Delta table at its latest or published version.
pub(crate) struct DeltaSource<'a> {
    table: DeltaTable,
    forms: &'a FileForms,
    pub(crate) latest: Arc<TableSnapshot>,
}

/// The way in which a client gets the latest version of an unrestricted Delta table.
pub(crate) enum DeltaForm {
    /// Its own files or their replacements, in its partitions.
    Converted(Converted),
    /// Copies of all files, because the client would misread the stored ones for this reason.
    Copies(String),
}

pub(crate) struct Converted {
    pub(crate) version: u64,
    /// The URL of its record.
    pub(crate) url: String,
    /// The identity of its record.
    pub(crate) identity: String,
    pub(crate) metadata: Value,
}

/// Returns the names of the top-level columns in the metadata of a converted or copied table.
pub(crate) fn column_names(metadata: &Value) -> Vec<String> {
    let fields = metadata["schemas"][0]["fields"].as_array().into_iter().flatten();
    fields.filter_map(|field| field["name"].as_str().map(str::to_owned)).collect()
}

/// One version of a Delta table, with the files that one kind of client gets.
pub(crate) struct DeltaVersion {
    table: DeltaTable,
    defects: Defects,
    snapshot: Arc<TableSnapshot>,
    replacements: Arc<Replacements>,
    converted: ConvertedTable,
    /// The converted table, under the name with which it is stored.
    stored: ConvertedTable,
    location: Location,
    /// The location of this version's record. Unless its share holds commits back, that holds only while it is the latest.
    file: Location,
    is_latest: bool,
    is_held_back: bool,
}

impl OpenedFiles for Contents {
    fn has_file(&self, key: &str) -> bool {
        self.has(name_of(key))
    }
}

/// Binds a conversion to the sealing key, on which the names of its files depend.
async fn with_key(api: &Endpoint, converted: ConvertedTable) -> Result<ConvertedTable, Error> {
    let view = api.gateway.metadata().control(Freshness::Confirmed).await?;
    // Manifests that came from another site depend on its sealing key, which may have the same ID
    // as this one's.
    if view.is_read_only() || view.site()?.epoch > 0 {
        let fingerprint = api.gateway.sealer().derive("sealing key fingerprint");
        return Ok(converted.for_key(&hex::encode(fingerprint.expose())));
    }
    Ok(match api.gateway.file_names().rotated_key() {
        Some(key_id) => converted.for_key(&key_id),
        None => converted,
    })
}

impl<'a> DeltaSource<'a> {
    /// Opens the version that the terms of `forms` publish.
    pub(crate) async fn open(
        api: &Endpoint,
        table: DeltaTable,
        forms: &'a FileForms,
    ) -> Result<Self, Error> {
        let shared = &forms.table;
        let audience = table.audience;
        let versions = &api.pipeline.history.versions;
        let source = TableRef::of_shared(&table.bucket, &table.location, &shared.options);
        let source = source.map_err(|error| audience.unreadable(&error))?;
        let view = api.gateway.metadata().control(Freshness::Confirmed).await?;
        let head =
            versions.head(&view, shared).await.map_err(|error| audience.unreadable(&error))?;
        let source = head.as_ref().map_or(source.clone(), |head| head.locate_in_bucket(source));
        let found = head.as_ref().and_then(|head| head.snapshot_of(&source));
        let at = head.map_or(At::Latest, |head| At::Version(head.version));
        let latest = match found {
            Some(found) => found,
            None => {
                api.reader.open(&source, at).await.map_err(|error| audience.unreadable(&error))?
            }
        };
        if shared
            .published
            .as_ref()
            .is_some_and(|published| published.table_id != latest.metadata.id)
        {
            return Err(refused("it was replaced since its share was published"));
        }
        versions
            .identities
            .check(shared, &latest)
            .await
            .map_err(|error| audience.unreadable(&error))?;
        if latest.version < shared.start_version {
            return Err(refused(&format!(
                "it is shared from version {}, and its latest version is {}",
                shared.start_version, latest.version
            )));
        }
        Ok(Self { table, forms, latest })
    }

    /// Converts the latest version, unless this client needs copies of all its files.
    pub(crate) async fn form(
        &self,
        api: &Arc<Endpoint>,
        is_duckdb: bool,
    ) -> Result<DeltaForm, Error> {
        if let Err(TableError::Unsupported { what }) = ConvertedTable::of(&self.latest) {
            return Ok(DeltaForm::Copies(what));
        }
        let version = self.latest.version;
        let opened = self.version(api, version).await?;
        let url = opened.file.url();
        let record = opened.record(api).await?;
        let identity = record.identity();
        Ok(match record.metadata_for(&self.forms.table, is_duckdb) {
            Ok(metadata) => DeltaForm::Converted(Converted { version, url, identity, metadata }),
            Err(why) => DeltaForm::Copies(why),
        })
    }

    pub(crate) async fn snapshot(
        &self,
        api: &Endpoint,
        version: u64,
    ) -> Result<Arc<TableSnapshot>, Error> {
        if version == self.latest.version {
            return Ok(Arc::clone(&self.latest));
        }
        let opened = api.reader.open(&self.latest.table, At::Version(version)).await;
        opened.map_err(|error| self.table.audience.unreadable(&error))
    }

    /// Opens the latest or an earlier version, and makes the copies that it needs.
    pub(crate) async fn version(
        &self,
        api: &Endpoint,
        version: u64,
    ) -> Result<DeltaVersion, Error> {
        let location = self.table.converted_folder()?;
        let snapshot = self.snapshot(api, version).await?;
        let converted = ConvertedTable::of(&snapshot)
            .map_err(|error| self.table.audience.unreadable(&error))?;
        let converted = with_key(api, converted).await?;
        let replacements = self.forms.replacements(&SourceVersion::of_delta(&snapshot)).await;
        let replacements = replacements.map_err(|error| self.table.audience.unreadable(&error))?;
        let converted = converted.with_replacements(&replacements);
        let is_held_back = self.forms.table.is_held_back();
        let mut stored = converted.clone();
        if is_held_back {
            stored = stored.published_by(&publisher_of(&self.forms.table));
        }
        let file = location.join(&format!("{}.json", stored.name()));
        Ok(DeltaVersion {
            table: self.table.clone(),
            defects: self.forms.defects,
            file: file.map_err(|_| self.table.audience.odd_folder())?,
            is_latest: version == self.latest.version,
            is_held_back,
            stored,
            snapshot,
            replacements,
            converted,
            location,
        })
    }

    /// Returns the files of the first of these versions that names a key.
    pub(crate) async fn naming(
        &self,
        api: &Endpoint,
        versions: &[u64],
        key: &str,
    ) -> Result<Option<Arc<dyn OpenedFiles>>, Error> {
        let mut unwritten = Vec::new();
        for number in versions {
            let Some(version) = if_readable(self.version(api, *number).await)? else {
                continue;
            };
            let bucket = self.table.handle(&api.catalog).await?;
            let record = version.stored_record(api, &bucket).await.ok().flatten();
            let Some(list) = record.as_ref().and_then(Record::manifest_list) else {
                unwritten.push(version);
                continue;
            };
            let files = if_readable(version.folder(api, &bucket).files_of(list).await)?;
            if let Some(files) = files.filter(|files| files.has_file(key)) {
                return Ok(Some(Arc::new(files)));
            }
        }
        if !key.ends_with(".parquet") {
            return Ok(None);
        }
        // Any node may have converted these versions in memory, without storing anything.
        for version in unwritten {
            let files = if_readable(Box::pin(version.files(api)).await)?;
            if let Some(files) = files.filter(|files| files.has_file(key)) {
                return Ok(Some(files));
            }
        }
        Ok(None)
    }
}

impl DeltaVersion {
    fn version(&self) -> u64 {
        self.snapshot.version
    }

    fn folder<'a>(&'a self, api: &'a Endpoint, bucket: &'a BucketHandle) -> StoredFolder<'a> {
        StoredFolder {
            api: &api.catalog,
            cache: &api.converted,
            bucket,
            location: &self.location,
            table: self.snapshot.table.with_views(ReadView::Live, ReadView::Live),
        }
    }

    /// Returns the location of the generated files of its conversion in memory, or else of its stored one.
    fn generated_location(&self, is_in_memory: bool) -> Result<Location, Error> {
        let version = is_in_memory.then(|| self.version());
        self.table.generated_location(Generation { defects: self.defects, version })
    }

    /// Returns the key of its conversion in memory.
    fn cache_key(&self) -> Result<String, Error> {
        let name = self.converted.clone().reproducible().name();
        Ok(format!("{}/{name}", self.generated_location(true)?.url()))
    }

    /// Returns the data files that a conversion of this version lists.
    async fn files(&self, api: &Endpoint) -> Result<Arc<Contents>, Error> {
        let location = &self.generated_location(true)?.url();
        let names =
            FileNames { name_of: &self.name_of(api), replacements: &self.replacements, location };
        let list = list_files(&api.reader, &self.snapshot, &self.converted, names);
        api.converted
            .files(&self.cache_key()?, list)
            .await
            .map_err(|error| self.table.audience.unreadable(&error))
    }

    /// Returns the stored record, if a client has loaded this version.
    pub(crate) async fn stored_record(
        &self,
        api: &Endpoint,
        bucket: &BucketHandle,
    ) -> Result<Option<Record>, Error> {
        if self.is_latest || self.is_held_back {
            return Record::read(&api.catalog, bucket, &self.file).await;
        }
        let folder = format!("{}/", self.location.key());
        let request = ListObjects {
            bucket,
            prefix: format!("{folder}{:020}-", self.version()),
            delimiter: "/".to_owned(),
            after: String::new(),
            max_keys: PAGE,
        };
        let page = api.engine.list_objects(&request).await;
        let mut records = page.map_err(|error| Error::of_file(&error, &folder))?.objects;
        records.sort_by_key(|object| object.commit_order);
        let mut names =
            records.iter().filter_map(|one| one.key.strip_prefix(&folder)?.strip_suffix(".json"));
        let Some(name) = names.rfind(|name| self.converted.has_replacements_of(name)) else {
            return Ok(None);
        };
        // An earlier table in this folder may have left a record of the same version.
        let id = self.snapshot.metadata.id.as_str();
        let file = self.location.join(&format!("{name}.json"))?;
        let record = Record::read(&api.catalog, bucket, &file).await?;
        Ok(record.filter(|record| self.converted.follows(name) || record.table_uuid() == Some(id)))
    }

    /// Returns this version's record. If none is stored, the version is converted and stored, or
    /// else converted in memory.
    async fn record(self, api: &Arc<Endpoint>) -> Result<Record, Error> {
        let bucket = self.table.handle(&api.catalog).await?;
        if let Ok(Some(record)) = Record::read(&api.catalog, &bucket, &self.file).await {
            return Ok(record);
        }
        // The task outlives the request, so that a retry finds the conversion finished.
        let api = Arc::clone(api);
        let work = async move { self.write_or_generate(&api, bucket).await };
        let work = tokio::spawn(Party::current().scope(work));
        match timeout(CONVERSION_TIMEOUT, work).await {
            Ok(Ok(written)) => written,
            Ok(Err(error)) => {
                tracing::error!(%error, "generating Iceberg metadata for a Delta table panicked or was cancelled");
                Err(Error::new(Kind::Internal, "the table can't be read"))
            }
            Err(_) => {
                let message = "Iceberg metadata for this large table is still being generated: try again in a minute";
                Err(Error::new(Kind::NotNow, message))
            }
        }
    }

    async fn write_or_generate(
        &self,
        api: &Endpoint,
        bucket: BucketHandle,
    ) -> Result<Record, Error> {
        let mut failure = None;
        if !api.generated.is_paused(&self.location) && self.can_be_stored(api).await? {
            match Box::pin(self.write(api, bucket)).await {
                Ok(record) => return Ok(record),
                Err(error) => failure = Some(error),
            }
        }
        // If the table caused the failure, and not the write, this fails too.
        let conversion = Box::pin(self.conversion(api)).await?;
        if let Some(failure) = &failure {
            api.generated.pause(&self.location, failure);
        }
        Ok(conversion.record.clone())
    }

    /// A published version outlives its table, whose folder must then stay empty.
    async fn can_be_stored(&self, api: &Endpoint) -> Result<bool, Error> {
        if !self.is_held_back {
            return Ok(true);
        }
        if !shares_manifests(api).await? {
            return Ok(false);
        }
        let live = self.snapshot.table.with_views(ReadView::Live, ReadView::Live);
        let latest = api.reader.open(&live, At::Latest).await;
        Ok(latest.is_ok_and(|latest| latest.metadata.id == self.snapshot.metadata.id))
    }

    /// Converts this version in memory.
    pub(crate) async fn conversion(&self, api: &Endpoint) -> Result<Arc<Conversion>, Error> {
        let version = self.version();
        // A cached conversion must not be served after the log's encryption key was revoked.
        let store = api.reader.table_store();
        let commit = self.commit_key(version);
        let probed = store.read(&self.table.bucket, &commit, Some(0..1)).await;
        if let Err(error @ StoreError::Unavailable { .. }) = probed.map(drop) {
            return Err(self.table.audience.unreadable(&error.into()));
        }
        let key = self.cache_key()?;
        let generated = self.generated_location(true)?;
        let conversions = &api.generated.conversions;
        if conversions.get(&key).is_some_and(|old| old.has_expired()) {
            conversions.remove(&key);
        }
        let convert = async {
            let _permit = api.conversions.acquire(&Party::current(), 1).await;
            let table = self.converted.clone().reproducible();
            let written = Arc::new(InMemory::default());
            let options = ConversionOptions {
                location: self.location.url(),
                generated_location: generated.url(),
                id: Uuid::nil(),
                earlier: Earlier::default(),
                shares_manifests: false,
                name_of: self.name_of(api),
                replacements: Arc::clone(&self.replacements),
                store: Arc::new(FileIo::new(written.clone())),
            };
            let conversion =
                match write_iceberg_metadata(&api.reader, &self.snapshot, table, options).await {
                    Ok(files) => Conversion::of(files, &written, &generated, version).await?,
                    Err(TableError::Unsupported { what }) => Conversion::refused(what),
                    Err(error) => return Err(self.table.audience.unreadable(&error)),
                };
            Ok(Arc::new(conversion))
        };
        conversions.get_or_insert_async(&key, Box::pin(convert)).await
    }

    fn commit_key(&self, version: u64) -> String {
        let key = format!("{}/{}", self.table.location, commit_path(version));
        key.trim_start_matches('/').to_owned()
    }

    fn name_of(&self, api: &Endpoint) -> NameOfFile {
        let bucket = self.table.bucket.clone();
        let folder = self.table.location.clone();
        let name_of: NameOfFile = match self.table.audience {
            Audience::Recipients => Arc::new(api.gateway.file_names().namer(&bucket, &folder)),
            Audience::Users => Arc::new(move |key: &str| entry_file_name(&folder, key)),
        };
        Arc::new(move |key: &str| Some(format!("s3://{bucket}/{}", name_of(key)?)))
    }

    async fn write(&self, api: &Endpoint, bucket: BucketHandle) -> Result<Record, Error> {
        let _permit = api.conversions.acquire(&Party::current(), 1).await;
        // Another request may have converted this version while this one waited.
        if let Some(record) = Record::read(&api.catalog, &bucket, &self.file).await? {
            return Ok(record);
        }
        let began = Instant::now();
        let store = EngineTableStore::new(api.engine.clone()).in_bucket(bucket.clone());
        let store = FileIo::new(Arc::new(store));
        let shares_manifests = shares_manifests(api).await?;
        let base = Box::pin(self.folder(api, &bucket).earlier(&self.stored)).await?;
        let earlier = match &base {
            Some(base) => self.earlier(api, base).await?,
            None => Earlier::default(),
        };
        // The manifests inherit the encryption of their sources: the log and the earlier manifests.
        let commit = self.commit_key(self.version());
        let log = api.reader.table_store().with_view(self.snapshot.table.log_view);
        let of_log = log.encryption_of(&self.table.bucket, std::slice::from_ref(&commit)).await;
        store.add_source(of_log.map_err(|error| self.table.audience.unreadable(&error.into()))?);
        let commit = format!("s3://{}/{commit}", self.table.bucket);
        let earlier_list = base.as_ref().and_then(|base| base.record.manifest_list());
        let inherited = store.inherit(earlier_list.as_slice()).await;
        inherited.map_err(|error| self.table.audience.unreadable(&error.into()))?;
        let options = ConversionOptions {
            location: self.location.url(),
            generated_location: self.generated_location(false)?.url(),
            id: api.catalog.new_uuid(),
            earlier,
            shares_manifests,
            name_of: self.name_of(api),
            replacements: Arc::clone(&self.replacements),
            store: Arc::new(store),
        };
        let converted =
            write_iceberg_metadata(&api.reader, &self.snapshot, self.stored.clone(), options);
        let record = match converted.await {
            Ok(converted) => {
                api.converted.insert(&converted.manifests);
                api.converted.batches.insert(self.batches_key(), Arc::clone(&converted.batches));
                Record::from(converted)
            }
            Err(TableError::Unsupported { what }) => Record::refused(what),
            Err(error) => {
                // If an earlier manifest was damaged, the next attempt finds that out and skips it.
                if let Some(base) = &base {
                    api.converted.remove(&base.manifests);
                }
                return Err(self.table.audience.unreadable(&error));
            }
        };
        // A cleanup that has missed the new list deletes the earlier record before any of its manifests.
        if let Some(base) = base
            && Record::read(&api.catalog, &bucket, &base.file).await? != Some(base.record)
        {
            return Err(Error::new(Kind::NotNow, NOT_NOW));
        }
        tracing::info!(
            table = %self.snapshot.table,
            version = self.snapshot.version,
            refusal = record.refusal,
            elapsed_ms = began.elapsed().as_secs_f64() * 1e3,
            "generated Iceberg metadata for a Delta table"
        );
        record.keep(&api.catalog, &bucket, &self.file, &commit).await
    }

    fn batches_key(&self) -> String {
        format!("{} {}", self.location.url(), self.stored.naming())
    }

    /// Returns what this version takes over from an earlier conversion.
    async fn earlier(&self, api: &Endpoint, base: &StoredConversion) -> Result<Earlier, Error> {
        // A share that holds commits back reads retained objects, so an overwrite of any age matters.
        let read_ms =
            if self.is_held_back { 0 } else { base.written_ms.saturating_sub(FOOTER_AGE_MAX_MS) };
        Ok(Earlier {
            overwritten: self.table.overwritten_since(&api.catalog, read_ms).await?,
            manifests: base.manifests.clone(),
            name_mapping: base
                .record
                .full_mapping()
                .filter(|_| !self.is_held_back)
                .map(str::to_owned),
            batches: api.converted.batches.get(&self.batches_key()).unwrap_or_default(),
        })
    }
}

async fn shares_manifests(api: &Endpoint) -> Result<bool, Error> {
    let view = api.gateway.metadata().control(Freshness::Confirmed).await?;
    Ok(view.has_level(SHARED_MANIFESTS_LEVEL)?)
}

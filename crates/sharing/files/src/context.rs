//! One shared table under one set of rules, and the lookup of its files.

use crate::cache::unavailable;
use crate::footer_checks::CheckPlain;
use crate::plan::Plan;
use crate::resources::Resources;
use crate::source_file::{SourceFile, Vector};
use crate::tasks::{Operation, Work};
use futures::TryStreamExt;
use lakeport_iceberg_format::DeletedRows;
use lakeport_metadata::control::TableSource;
use lakeport_object::{EncryptionTarget, ReadView, Sse};
use lakeport_sharing_policy::{Rules, in_catalog, internal};
use lakeport_table_read::low_level::Files;
use lakeport_table_read::{
    At, Error, IcebergState, StoreError, TableReader, TableRef, TableSnapshot, VirtualVector,
    needs_view,
};
use lakeport_table_store::CatalogTable;
use lakeport_table_write::StoredFile;
use lakeport_types::{BucketName, ErrorClass, HasClass};
use std::sync::Arc;
use std::time::Duration;

/// Time limit for reading one footer.
pub(crate) const FOOTER_DEADLINE: Duration = Duration::from_secs(60);

/// A table with the rules that its files are served under.
pub struct Context {
    pub resources: Arc<Resources>,
    pub reader: Arc<TableReader>,
    pub source: TableSource,
    pub options: Rules,
    /// The locations that its files may be in.
    pub table: TableRef,
}

/// One version of a data file.
pub struct Found {
    pub bucket: String,
    pub object: StoredFile,
    /// The object's commit order.
    pub identity: u64,
    pub(crate) modified_ms: u64,
}

impl Found {
    /// Names it in cached verdicts. The time tells it from an object in an earlier bucket of the same name.
    pub fn name(&self) -> String {
        format!("{} {} {}/{}", self.identity, self.modified_ms, self.bucket, self.object.key)
    }
}

/// Returns the state of an Iceberg table that is planned under these rules. A table without
/// a view is only planned when its files are rewritten.
pub fn state_for_plan(
    found: CatalogTable<'_>,
    options: &Rules,
    at: At,
) -> Result<IcebergState, Error> {
    let found = options.catalog(found);
    let keeps_use =
        (needs_view(options) || options.needs_partitions) && options.arguments.layout.is_any();
    if keeps_use { found.state(at) } else { found.for_rewrite().state(at) }
}

impl Context {
    pub fn new(
        resources: &Arc<Resources>,
        source: &TableSource,
        options: &Rules,
        snapshot: &TableSnapshot,
    ) -> Arc<Self> {
        let mut table = snapshot.table.clone();
        table.files_view = table
            .files_view
            .without_removed_by(lakeport_types::TimestampMs(options.promised.deleted_after_ms));
        Arc::new(Self {
            resources: Arc::clone(resources),
            reader: Arc::clone(&resources.reader),
            source: source.clone(),
            options: options.clone(),
            table,
        })
    }

    pub(crate) async fn iceberg_state(&self, at: At) -> Result<IcebergState, Error> {
        let state = |found: CatalogTable<'_>| state_for_plan(found, &self.options, at);
        in_catalog(&self.resources.cache.gateway, &self.source, state).await
    }

    /// The plan for a version, unless a schema change has closed it.
    pub async fn plan(&self, snapshot: &TableSnapshot) -> Result<Plan, Error> {
        let plan = Plan::of(snapshot, &self.options)?;
        let options = &self.options;
        self.resources.schemas.verify(&self.reader, snapshot, &plan, options).await?;
        Ok(plan)
    }

    /// Returns the [`Resources::id_of`] these parts.
    pub fn hash(&self, parts: &[&[u8]]) -> blake3::Hash {
        self.resources.id_of(self.options.share_history, parts)
    }

    /// The object that recipients get under a data file's name.
    pub async fn find(&self, file: &SourceFile) -> Result<Found, Error> {
        self.find_listed(file, None).await
    }

    /// Finds that object, or else the one with a commit order that was listed earlier, if it is live or retained.
    pub async fn find_listed(
        &self,
        file: &SourceFile,
        identity: Option<u64>,
    ) -> Result<Found, Error> {
        let (bucket, key) = file.locate(&self.table)?;
        let store = self.reader.table_store();
        let facts = match self.options.head.as_ref().and_then(|head| head.files.as_ref()) {
            Some(files) if self.table.files_view != ReadView::Live => {
                files.find(store, &bucket, &key).await?
            }
            // A version that is not promised gets no retained file.
            Some(files) => {
                store.head(&bucket, &key).await?;
                files.find(store, &bucket, &key).await?
            }
            None => {
                let view = identity.map_or(self.table.files_view, ReadView::CommitOrder);
                store.for_files(view).head(&bucket, &key).await?
            }
        };
        // An object that has replaced it may have rows that fail.
        if file
            .decision
            .as_ref()
            .and_then(|decision| decision.confirmed_by)
            .is_some_and(|identity| identity != facts.identity)
        {
            return Err(StoreError::NotFound { key }.into());
        }
        Ok(Found {
            bucket,
            object: StoredFile { key, size: facts.size },
            identity: facts.identity,
            modified_ms: facts.modified.0,
        })
    }

    /// Reads only the object with this commit order, and never one that has replaced it.
    pub(crate) fn files_of(&self, bucket: &str, identity: u64) -> Files {
        let mut table = self.table.whole_bucket(bucket);
        table.files_view = ReadView::CommitOrder(identity);
        self.reader.files_in(table)
    }

    /// Returns the encryption of data that is derived from the object with this commit order, as if it were written beside that.
    pub(crate) async fn encryption_beside(
        &self,
        bucket: &str,
        key: &str,
        identity: u64,
    ) -> Result<Option<Sse>, Error> {
        let engine = &self.resources.cache.engine;
        let store = self.files_of(bucket, identity).store;
        let source = store.encryption(bucket, key).await?;
        let name = BucketName::new(bucket).map_err(internal)?;
        let target = match engine.bucket(&name).await {
            Ok(bucket) => engine.encryption_target(&bucket, key).await,
            Err(error) if error.class() == ErrorClass::NotFound => Ok(EncryptionTarget::default()),
            Err(error) => Err(error),
        };
        let derived = source.derive(&target.map_err(unavailable)?);
        derived.map_err(|conflict| Error::Unsupported { what: conflict.to_string() })
    }

    /// The object of a file, if that has just the shared columns.
    pub async fn plain_object(
        self: &Arc<Self>,
        plan: &Arc<Plan>,
        file: &SourceFile,
    ) -> Result<Option<Found>, Error> {
        if plan.rewrites_all || file.deleted.is_some() || file.only.is_some() {
            return Ok(None);
        }
        let found = self.find(file).await?;
        let checked =
            [plan.checks_layout, plan.is_self_contained, file.is_change_data].map(u8::from);
        let name = self.hash(&[plan.fingerprint.as_bytes(), found.name().as_bytes(), &checked]);
        if let Some(known) = self.resources.checks.plain_files.get(&name) {
            return Ok(known.then_some(found));
        }
        let is_plain = self.examine(plan, file, &found, FOOTER_DEADLINE, CheckPlain).await?;
        self.resources.checks.plain_files.insert(name, is_plain);
        Ok(is_plain.then_some(found))
    }

    /// Runs an operation that reads little of a file, with a permit for a footer. It sees deleted rows too.
    pub(crate) async fn examine<O: Operation>(
        &self,
        plan: &Arc<Plan>,
        file: &SourceFile,
        found: &Found,
        deadline: Duration,
        operation: O,
    ) -> Result<O::Output, Error> {
        let _permit = self.resources.permits.footer().await;
        let work = Work {
            reader: Arc::clone(&self.reader),
            files: self.files_of(&found.bucket, found.identity),
            plan: Arc::clone(plan),
            file: file.clone(),
            object: found.object.clone(),
            selection: Arc::default(),
            operation,
        };
        work.run(deadline).await
    }

    async fn record(&self, location: &VirtualVector, is_iceberg: bool) -> Result<Vec<u8>, Error> {
        let at = match location {
            VirtualVector::Stored { .. } => At::Latest,
            VirtualVector::Gathered { version, .. } => At::Version(*version),
        };
        let object = if is_iceberg {
            let mut state = self.iceberg_state(at).await?;
            if self.table.files_view != ReadView::Live {
                state.earlier.get_or_insert_default();
            }
            self.reader.open_vector(&state, location).await?
        } else {
            self.reader.open_delta_vector(location, self.table.files_view).await?
        };
        // The first byte is the version of the file's format.
        let record = self.reader.read_vector(&object, 1..object.size).await?;
        Ok(record.try_collect::<Vec<_>>().await?.concat())
    }

    pub(crate) async fn rows_of(&self, vector: &Vector) -> Result<DeletedRows, Error> {
        if let Some(ranges) = vector.ranges()? {
            let mut rows = DeletedRows::default();
            ranges.into_iter().flatten().for_each(|position| rows.insert(position));
            return Ok(rows);
        }
        let row = vector.as_row();
        let rows = match self.table.own_record(&row)? {
            Some(location) => {
                DeletedRows::from_blob(&self.record(&location, row.is_virtual).await?)
            }
            None => DeletedRows::from_inline(row.path_or_inline),
        };
        let rows = rows.map_err(|error| Error::invalid_metadata(error.to_string()))?;
        if i64::try_from(rows.len()) != Ok(row.cardinality) {
            let what = "a deletion vector does not have the recorded number of rows".to_owned();
            return Err(Error::InvalidLog { what });
        }
        Ok(rows)
    }
}

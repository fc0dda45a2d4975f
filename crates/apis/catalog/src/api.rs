use crate::change::KeyedAnswers;
use crate::claim::Claims;
use crate::commit_locks::{CommitLockService, CommitLocks, Neighbours};
use crate::error::{Error, Kind};
use crate::files::MetadataFiles;
use crate::place::Place;
use crate::shares::current::{ServedCache, new_cache};
use crate::shares::generated::Generated;
use crate::table_files::{RemovalCheck, SelfContained};
use lakeport_env::Mutant;
use lakeport_gateway::Gateway;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, ReadError};
use lakeport_object::{BucketHandle, Engine};
use lakeport_proto::control::WarehouseRow;
use lakeport_settings::ICEBERG_NAMESPACE_SEPARATOR;
use lakeport_share_rewrite::Rewriter;
use lakeport_table_read::TableReader;
use lakeport_types::TimestampMs;
use std::sync::Arc;
use tokio::sync::Semaphore;
use uuid::{Builder, Uuid};

/// Delta tables that are written down at a time. Each takes one of the threads that read tables for recipients, a minute
/// long for the largest.
const CONVERSIONS_AT_ONCE: usize = 2;

/// What does not change while the process runs.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Memory for the metadata of tables, in bytes. Tables beyond it are read from the store at each
    /// request.
    pub cache_bytes: u64,
}

impl Default for Settings {
    /// Five thousand tables of 10 KB, or fifty of 1 MB.
    fn default() -> Self {
        Self { cache_bytes: 256 * 1024 * 1024 }
    }
}

/// The API: what all its routes stand on.
pub struct CatalogApi {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) engine: Engine,
    pub(crate) files: MetadataFiles,
    /// Memory for request bodies.
    pub(crate) body_bytes: usize,
    /// Reads and writes the rows of tables, for their maintenance.
    pub(crate) reader: Arc<TableReader>,
    /// Finds the published versions of shared tables, and copies restricted ones.
    pub(crate) rewriter: Arc<Rewriter>,
    /// One commit to a table at a time.
    pub(crate) commit_locks: CommitLocks,
    pub(crate) keyed: KeyedAnswers,
    pub(crate) claims: Claims,
    pub(crate) removal: Arc<dyn RemovalCheck>,
    /// What purges and file removals on this node have learned about other tables.
    pub(crate) self_contained: SelfContained,
    /// Delta tables that are written down for clients of Iceberg, at a time.
    pub(crate) conversions: Semaphore,
    /// The files of snapshots of tables that are shared without their history.
    pub(crate) served: ServedCache,
    /// Manifests for recipients that the store could not write.
    pub(crate) generated: Generated,
}

/// A warehouse that is there.
#[derive(Clone, Debug)]
pub struct Warehouse {
    pub id: Uuid,
    /// Its row in control state.
    pub row: WarehouseRow,
}

impl CatalogApi {
    /// An API. Among several nodes, commits to one table take turns.
    pub fn new(
        gateway: Arc<Gateway>,
        engine: Engine,
        rewriter: Arc<Rewriter>,
        settings: Settings,
        neighbours: Option<Neighbours>,
        removal: Arc<dyn RemovalCheck>,
    ) -> Arc<Self> {
        let api = Arc::new(Self {
            served: new_cache(),
            generated: Generated::new(),
            body_bytes: usize::try_from(settings.cache_bytes).unwrap_or(usize::MAX),
            files: MetadataFiles::new(engine.clone(), settings.cache_bytes),
            removal,
            commit_locks: CommitLocks::new(neighbours),
            keyed: KeyedAnswers::new(Arc::clone(gateway.clock())),
            claims: Claims::new(gateway.sealer()),
            self_contained: SelfContained::default(),
            conversions: Semaphore::new(CONVERSIONS_AT_ONCE),
            reader: Arc::clone(rewriter.reader()),
            rewriter,
            engine,
            gateway,
        });
        let files = Arc::downgrade(&api);
        api.gateway.set_current_files(files);
        let locations = Arc::downgrade(&api);
        api.gateway.set_new_locations(locations);
        let policy = Arc::downgrade(&api.gateway);
        api.engine.set_write_policy(policy);
        api
    }

    /// What gives turns to other nodes.
    pub fn commit_lock_service(&self) -> CommitLockService {
        self.commit_locks.service()
    }

    /// Authentication, authorisation, the clock and the metadata client.
    pub fn gateway(&self) -> &Arc<Gateway> {
        &self.gateway
    }

    /// The storage engine.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// The table engine.
    pub fn reader(&self) -> &Arc<TableReader> {
        &self.reader
    }

    /// Deletes files that were written for a change that is known not to have been committed.
    pub async fn discard(&self, bucket: &BucketHandle, files: &[Place], owner: &str) {
        self.files.delete_places(bucket, files, owner).await;
    }

    /// The catalog with everything acknowledged until now. All answers of this API are control state,
    /// so none rests on less.
    pub async fn view(&self) -> Result<ControlView, Error> {
        let metadata = self.gateway.metadata();
        let freshness = match Mutant::StaleCatalog.is_on() {
            true => Freshness::Confirmed,
            false => Freshness::Linearizable,
        };
        Ok(metadata.control(freshness).await?)
    }

    /// The bucket of a warehouse.
    pub async fn bucket(&self, warehouse: &Warehouse) -> Result<BucketHandle, Error> {
        let row = &warehouse.row;
        self.files.bucket(&row.name, row.bucket_id).await
    }

    /// What clients join the levels of a namespace with beside the character that is always good.
    pub(crate) fn separator(&self, view: &ControlView) -> Result<Option<char>, Error> {
        let set = view.setting_value(ICEBERG_NAMESPACE_SEPARATOR.name())?;
        Ok(set.and_then(|text| ICEBERG_NAMESPACE_SEPARATOR.parse(&text).ok()))
    }

    /// This node's wall clock.
    pub fn now(&self) -> TimestampMs {
        self.gateway.clock().wall()
    }

    /// A random UUID.
    pub fn new_uuid(&self) -> Uuid {
        Uuid::from_bytes(self.gateway.random().uuid_bytes())
    }
}

impl Warehouse {
    /// A warehouse by its name.
    ///
    /// # Errors
    /// [`Kind::NoSuchWarehouse`]
    pub(crate) fn find(view: &ControlView, name: &str) -> Result<Self, Error> {
        let row = view.warehouse(name)?.ok_or_else(|| {
            let message = format!("Warehouse does not exist: {name}");
            Error::new(Kind::NoSuchWarehouse, message)
        })?;
        Self::of(row)
    }

    /// The warehouse of a row.
    pub fn of(row: WarehouseRow) -> Result<Self, Error> {
        let id = id_of("warehouse", &row.warehouse_id)?;
        Ok(Self { id, row })
    }

    /// Its name, which is also that of its bucket.
    pub fn name(&self) -> &str {
        &self.row.name
    }

    /// A place that no table ever had. It says nothing of names: they change, and the place stays.
    ///
    /// # Errors
    /// The warehouse's name is none of a bucket.
    pub(crate) fn new_place(&self, uuid: Uuid) -> Result<Place, Error> {
        Place::new(self.name(), &uuid.to_string())
    }

    /// The folder of a namespace, for clients that choose the places of new tables themselves. It is not called
    /// after the namespace: a folder of that name may be a Delta table, and what cleans up there knows no
    /// others.
    pub(crate) fn folder(&self, levels: &[String]) -> Result<Place, Error> {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.id.as_bytes());
        for level in levels {
            hasher.update(&(level.len() as u64).to_le_bytes());
            hasher.update(level.as_bytes());
        }
        let mut bytes = [0; 16];
        hasher.finalize_xof().fill(&mut bytes);
        self.new_place(Builder::from_random_bytes(bytes).into_uuid())
    }
}

/// The id in a row.
pub fn id_of(what: &'static str, id: &[u8]) -> Result<Uuid, Error> {
    let corrupt = |_| ReadError::Corrupt { what, key: id.to_vec() };
    Ok(Uuid::from_slice(id).map_err(corrupt)?)
}

//! Backups of the metadata while the store runs. See `docs/operations/backup.md`.

mod access;
mod api;
mod check;
mod check_tables;
mod coverage;
mod exports;
mod freeze;
mod outside;
mod runs;
mod state;

use crate::health::NodeHealth;
use crate::sealing::SealingKeys;
use crate::setup::{Setup, Store};
use exports::Exports;
use lakeport_backup::{Error, Location, Repository};
use lakeport_catalog::CatalogApi;
use lakeport_cluster::ClusterNode;
use lakeport_env::{Clock, Randomness};
use lakeport_heal::Healer;
use lakeport_jobs::Failure;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ControlView;
use lakeport_object::Engine;
use lakeport_rpc::Peers;
use lakeport_table_write::restore::Catalog;
use std::path::PathBuf;
use std::sync::Arc;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Backups {
    node: Arc<ClusterNode>,
    peers: Option<Arc<Peers>>,
    exports: Arc<Exports>,
    engine: Engine,
    catalog: Arc<dyn Catalog>,
    keys: SealingKeys,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Randomness>,
    ca_file: Option<PathBuf>,
    meta_dirs: Vec<PathBuf>,
    /// For health reports.
    notices: Arc<parking_lot::RwLock<Vec<String>>>,
    problem: Arc<parking_lot::RwLock<Option<String>>>,
    /// Held while this node runs a backup.
    guard: Arc<tokio::sync::Mutex<()>>,
}

impl Backups {
    /// Also lets other nodes read this one's groups, and has the healer keep the garbage that backups need.
    pub(crate) fn new(
        setup: &Setup<'_>,
        store: &Store,
        engine: &Engine,
        health: &NodeHealth,
        healer: &Healer,
        catalog: Arc<CatalogApi>,
    ) -> Self {
        let keys = store.sealing_key.clone();
        catalog.keep_for_backups(Box::new(move |view: &ControlView, revision, written| {
            state::is_in_backup(&keys, view, revision, written)
        }));
        let exports = Arc::new(Exports::new(Arc::clone(&store.node)));
        if let Some((_, links)) = setup.cluster {
            links.services.add(Exports::SERVICE, exports.clone());
        }
        let backups = Self {
            node: Arc::clone(&store.node),
            peers: setup.cluster.map(|(_, links)| Arc::clone(&links.peers)),
            exports,
            engine: engine.clone(),
            catalog,
            keys: store.sealing_key.clone(),
            clock: Arc::clone(setup.clock),
            random: Arc::clone(setup.random),
            ca_file: setup.args.ca_file.clone(),
            meta_dirs: setup.args.meta_dir.clone(),
            notices: Arc::clone(&health.backup_notices),
            problem: Arc::clone(&health.backup_problem),
            guard: Arc::default(),
        };
        let holder = backups.clone();
        healer.hold_garbage(Box::new(move |view: &ControlView| {
            holder.needed_since(view).map_err(Failure::from)
        }));
        backups
    }

    async fn view(&self) -> Result<ControlView, lakeport_metadata::MetadataError> {
        self.node.client().control(Freshness::Linearizable).await
    }

    /// On a thread that may block: the folder may be on a network file system.
    async fn open(&self, location: &Location) -> Result<Repository, Error> {
        let location = location.clone();
        let ca_file = self.ca_file.clone();
        let opening = tokio::task::spawn_blocking(move || {
            let authorities = lakeport_http::read_authorities(ca_file.as_deref());
            Repository::open(&location, &authorities.map_err(Error::failed)?)
        });
        opening.await.map_err(Error::failed)?
    }
}

//! The state that all work on a node's shared files uses.

use crate::cache::Cache;
use crate::checks::Checks;
use crate::delegate::{CALLS_MAX, Cluster};
use crate::entry::FORMAT;
use crate::mapped::MappingCache;
use crate::permits::Permits;
use crate::schema_changes::VerifiedSchemas;
use crate::unstored::Unstored;
use lakeport_gateway::Gateway;
use lakeport_object::Engine;
use lakeport_proto::control::ShareHistory;
use lakeport_table_read::TableReader;
use lakeport_types::Secret;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

/// Keeps the lookups of cached files from waiting for each other on a small node.
const FILES_AT_ONCE_MIN: usize = 16;

/// A node's table reader, caches and permits. There is one per process.
pub struct Resources {
    pub reader: Arc<TableReader>,
    pub cache: Cache,
    pub unstored: Unstored,
    pub permits: Permits,
    /// The other nodes that can take some of the work. Unset on a single node.
    pub cluster: OnceLock<Cluster>,
    pub(crate) checks: Checks,
    pub(crate) mappings: MappingCache,
    pub(crate) schemas: VerifiedSchemas,
}

impl Resources {
    /// Reads tables with `reader`, and keeps rewritten files in `engine`. One recipient may have `n_rewrites` files rewritten
    /// at once, each with a thread of the reader and a worker process.
    pub fn new(
        reader: Arc<TableReader>,
        engine: Engine,
        gateway: Arc<Gateway>,
        n_rewrites: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            mappings: MappingCache::new(reader.cache_bytes() / 4),
            reader,
            cache: Cache::new(engine, gateway),
            unstored: Unstored::new(),
            permits: Permits::new(n_rewrites),
            cluster: OnceLock::new(),
            checks: Checks::new(),
            schemas: VerifiedSchemas::new(),
        })
    }

    /// Returns the number of files of one request that are looked up or wait for their rewrite at once.
    pub fn files_at_once(&self) -> usize {
        (2 * self.permits.n_rewrites * self.cluster.get().map_or(1, Cluster::n_nodes))
            .clamp(FILES_AT_ONCE_MIN, CALLS_MAX)
    }

    /// Drops what this node holds in memory of any copy, before an erasure.
    pub fn forget_copies(&self) {
        self.unstored.clear();
        self.mappings.clear();
        self.cache.n_erasures.fetch_add(1, Relaxed);
    }

    /// Derives a key for `purpose` from the secret of the share history, which no recipient knows and no rotation changes. It
    /// may hide paths and filters, but must not authorise anything: the metadata has that secret unsealed.
    pub(crate) fn lasting_key(
        &self,
        history: Option<ShareHistory>,
        purpose: &str,
    ) -> Secret<[u8; 32]> {
        let Some(history) = history else {
            return self.cache.gateway.sealer().derive(purpose);
        };
        let secret = [history.order_key_low, history.order_key_high].map(u64::to_le_bytes);
        Secret::new(blake3::derive_key(purpose, secret.as_flattened()))
    }

    /// Hashes the parts of an id with a key, so that recipients can't test guesses of paths or filters against it.
    pub fn id_of(&self, history: Option<ShareHistory>, parts: &[&[u8]]) -> blake3::Hash {
        let key = self.lasting_key(history, "lakeport ids of copies");
        let mut hasher = blake3::Hasher::new_keyed(key.expose());
        hasher.update(&FORMAT.to_le_bytes());
        for part in parts {
            hasher.update(&(part.len() as u64).to_le_bytes());
            hasher.update(part);
        }
        hasher.finalize()
    }
}

//! The state that all work on a node's shared files uses.

use crate::cache::Cache;
use crate::checks::Checks;
use crate::entry::FORMAT;
use crate::schema_changes::VerifiedSchemas;
use crate::unstored::Unstored;
use crate::workers::Workers;
use lakeport_gateway::Gateway;
use lakeport_object::Engine;
use lakeport_proto::control::ShareHistory;
use lakeport_table_read::TableReader;
use lakeport_types::Secret;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// A node's table reader, caches and permits. There is one per process.
pub struct Resources {
    pub reader: Arc<TableReader>,
    pub cache: Cache,
    pub unstored: Unstored,
    pub workers: Workers,
    pub(crate) checks: Checks,
    pub(crate) schemas: VerifiedSchemas,
}

impl Resources {
    /// Reads tables with `reader`, and keeps rewritten files in `engine`. The node rewrites `n_rewrites` files at once, each
    /// with a thread of the reader and up to about 150 MiB.
    pub fn new(
        reader: Arc<TableReader>,
        engine: Engine,
        gateway: Arc<Gateway>,
        n_rewrites: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            reader,
            cache: Cache::new(engine, gateway),
            unstored: Unstored::new(),
            workers: Workers::new(n_rewrites),
            checks: Checks::new(),
            schemas: VerifiedSchemas::new(),
        })
    }

    /// Drops what this node holds in memory of any copy, before an erasure.
    pub fn forget_copies(&self) {
        self.unstored.clear();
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

//! The cache of parsed metadata. Concurrent loads share one parse, also of metadata that is too large for the cache.

use super::Loaded;
use crate::error::Error;
use crate::memory::{Charges, Flights, with_account};
use parking_lot::Mutex;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// The number of entries that the cache is initially sized for. It can grow beyond that.
const CACHED_FILES: usize = 10_000;

/// An entry must fit in one shard of the cache, so there are few.
const SHARDS: usize = 2;

/// The URL of a metadata file, and the revision of the row that pointed to it.
type Key = (String, u64);

#[derive(Clone)]
struct ByMemory;

impl<T> Weighter<Key, Arc<Loaded<T>>> for ByMemory {
    fn weight(&self, key: &Key, loaded: &Arc<Loaded<T>>) -> u64 {
        (key.0.len() + size_of::<Loaded<T>>() + loaded.memory_bytes()) as u64
    }
}

pub(super) struct MetadataCache<T> {
    kept: Cache<Key, Arc<Loaded<T>>, ByMemory>,
    loading: Flights<Key, (Arc<Loaded<T>>, Charges)>,
    /// Loaded metadata that is still in use, also if it is not kept.
    in_use: Mutex<HashMap<Key, Weak<Loaded<T>>>>,
}

impl<T> MetadataCache<T> {
    pub(super) fn new(bytes: u64) -> Self {
        let options = OptionsBuilder::new()
            .shards(SHARDS)
            .estimated_items_capacity(CACHED_FILES)
            .weight_capacity(bytes)
            .build()
            .expect("both capacities are set");
        let hasher = DefaultHashBuilder::default();
        Self {
            kept: Cache::with_options(options, ByMemory, hasher, DefaultLifecycle::default()),
            loading: Flights::default(),
            in_use: Mutex::default(),
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.kept.weight()
    }

    pub(super) fn get(&self, name: &str, revision: u64) -> Option<Arc<Loaded<T>>> {
        self.kept.get(&(name.to_owned(), revision))
    }

    pub(super) fn keep(&self, name: &str, revision: u64, loaded: Arc<Loaded<T>>) {
        self.kept.insert((name.to_owned(), revision), loaded);
    }

    /// Runs `load` and caches its result, unless another request does so already.
    pub(super) async fn load(
        &self,
        name: &str,
        revision: u64,
        load: impl Future<Output = Result<Arc<Loaded<T>>, Error>>,
    ) -> Result<Arc<Loaded<T>>, Error> {
        let key = (name.to_owned(), revision);
        let load = with_account(async {
            let loaded = load.await?;
            self.keep(name, revision, Arc::clone(&loaded));
            self.note_use(key.clone(), &loaded);
            Ok((loaded, Charges::current().await))
        });
        // A request that holds charges may have loaded this before. It must not wait for another request's load,
        // which may need its memory.
        if !Charges::current().await.is_empty() {
            let in_use = self.in_use.lock().get(&key).and_then(Weak::upgrade);
            return match in_use {
                Some(loaded) => Ok(loaded),
                None => load.await.map(|(loaded, _)| loaded),
            };
        }
        let shared = self.loading.join(key.clone(), load).await?;
        let (loaded, charges) = shared.get();
        charges.adopt().await;
        Ok(Arc::clone(loaded))
    }

    fn note_use(&self, key: Key, loaded: &Arc<Loaded<T>>) {
        if self.kept.contains_key(&key) {
            return;
        }
        let mut in_use = self.in_use.lock();
        in_use.retain(|_, loaded| loaded.strong_count() > 0);
        in_use.insert(key, Arc::downgrade(loaded));
    }
}

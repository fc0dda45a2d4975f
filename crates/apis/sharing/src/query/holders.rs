use lakeport_object::{BucketHandle, Engine, Error};
use lakeport_types::{BucketName, NodeId};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Longest wait for one answer about holders.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// What all questions of one query may take beyond their share: the tables of most queries are done by then.
const ALLOWANCE: Duration = Duration::from_millis(200);
/// After it they may take one part in so many of the time. The records of a million files that nobody
/// has read for long come from drives one by one, and no client waits for a hint.
const SHARE: u32 = 4;

/// Finds out which nodes hold the files of one query, as far as that costs little. It is a hint: what
/// can't be found out in time is left out, and never an error.
pub(super) struct HolderFinder {
    engine: Engine,
    bucket: BucketName,
    handle: Option<BucketHandle>,
    began: Instant,
    spent: Duration,
}

impl HolderFinder {
    /// For a bucket; `None` when its name is none.
    pub(super) fn new(engine: &Engine, bucket: &str) -> Option<Self> {
        Some(Self {
            engine: engine.clone(),
            bucket: BucketName::new(bucket).ok()?,
            handle: None,
            began: Instant::now(),
            spent: Duration::ZERO,
        })
    }

    /// The node to name for each of these keys, where there is one. The same key has the same one as long
    /// as the nodes are the same, and the keys of a table have all of them equally often.
    pub(super) async fn find(&mut self, keys: Vec<String>) -> HashMap<String, NodeId> {
        if keys.is_empty() || self.spent > ALLOWANCE + self.began.elapsed() / SHARE {
            return HashMap::new();
        }
        let requested = Instant::now();
        let found = timeout(LOOKUP_TIMEOUT, self.ask(&keys)).await;
        self.spent += requested.elapsed();
        let found = match found {
            Ok(Ok(found)) => found,
            Ok(Err(error)) => {
                tracing::debug!(%error, "failed to look up the nodes that hold the files");
                return HashMap::new();
            }
            Err(_) => {
                tracing::debug!("timed out looking up the nodes that hold the files");
                return HashMap::new();
            }
        };
        let pairs = keys.into_iter().zip(found);
        let chosen = pairs.filter_map(|(key, holders)| {
            let holder = choose(&key, &holders)?;
            Some((key, holder))
        });
        chosen.collect()
    }

    async fn ask(&mut self, keys: &[String]) -> Result<Vec<Arc<[NodeId]>>, Error> {
        let bucket = match self.handle.take() {
            Some(handle) => handle,
            None => self.engine.bucket(&self.bucket).await?,
        };
        let found = self.engine.holders(&bucket, keys).await;
        self.handle = Some(bucket);
        found
    }
}

/// One of the holders, by the key alone.
fn choose(key: &str, holders: &[NodeId]) -> Option<NodeId> {
    if let [] | [_] = holders {
        return holders.first().copied();
    }
    let hash = blake3::hash(key.as_bytes());
    let number = hash.as_bytes().first_chunk().map(|b| u64::from_le_bytes(*b));
    let at = number? % holders.len() as u64;
    holders.get(usize::try_from(at).ok()?).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holders_are_chosen_evenly_and_for_good() {
        let holders = [3, 5, 8].map(NodeId);
        let mut n_chosen = HashMap::new();
        for n in 0..9_000 {
            let key = format!("t/part-{n}.parquet");
            let holder = choose(&key, &holders).unwrap();
            assert_eq!(choose(&key, &holders), Some(holder));
            *n_chosen.entry(holder).or_insert(0) += 1;
        }
        assert_eq!(n_chosen.len(), 3);
        for (holder, n) in n_chosen {
            assert!((2_800..3_200).contains(&n), "{holder}: {n}");
        }
        assert_eq!(choose("k", &holders[1..2]), Some(NodeId(5)));
        assert_eq!(choose("k", &[]), None);
    }
}

//! The sealing keys that a node has: one, except during a rotation.

use anyhow::{Context, Result, bail};
use lakeport_env::{Randomness, SystemRandom};
use lakeport_gateway::Sealer;
use lakeport_metadata::control::FIRST_SEALING_KEY;
use lakeport_proto::control::SealingKeyRow;
use lakeport_types::Secret;
use parking_lot::Mutex;
use std::sync::Arc;

/// A key with its ID: `1` for a store's first key, else `GENERATION-CHECK`.
pub(super) type Key = (String, Secret<[u8; 32]>);

/// The keys, and the sealer that follows them. Clones share both.
#[derive(Clone)]
pub(crate) struct SealingKeys {
    /// Never empty. The first one is current.
    keys: Arc<Mutex<Vec<Key>>>,
    sealer: Arc<Sealer>,
}

impl SealingKeys {
    pub(crate) fn generate(random: &dyn Randomness) -> Self {
        Self::of((FIRST_SEALING_KEY.to_owned(), random_key(random)))
    }

    pub(super) fn of(key: Key) -> Self {
        let sealer = Sealer::new(&key.1, Arc::new(SystemRandom));
        let keys = vec![key];
        sealer.set_keys(&keys);
        Self { keys: Arc::new(Mutex::new(keys)), sealer: Arc::new(sealer) }
    }

    /// Parses what [`Self::encode`] wrote.
    pub(crate) fn decode(text: &str) -> Result<Self> {
        let mut keys = text.split(',').map(decode_key);
        let all = Self::of(keys.next().context("there is no sealing key")??);
        for key in keys {
            all.add(key?);
        }
        Ok(all)
    }

    /// For a node that joins, and for backups: `ID:HEX,…`. The first key has no `ID:`.
    pub(crate) fn encode(&self) -> String {
        let keys: Vec<String> = self.all().iter().map(encode_key).collect();
        keys.join(",")
    }

    /// Seals with the current key, and opens with any.
    pub(crate) fn sealer(&self) -> &Arc<Sealer> {
        &self.sealer
    }

    /// Makes the key current that control state names.
    pub(crate) fn select(&self, id: &str) -> Result<()> {
        self.change(|keys| {
            let Some(at) = keys.iter().position(|(known, _)| known == id) else {
                bail!(
                    "this node does not have the store's sealing key {id}\n  fix: copy lakeport/node/seal.key from a \
                     drive of another node to a drive of this one, and restart"
                );
            };
            keys.swap(0, at);
            Ok(())
        })
    }

    /// The key that seals.
    pub(crate) fn current(&self) -> Secret<[u8; 32]> {
        self.keys.lock()[0].1.clone()
    }

    pub(super) fn all(&self) -> Vec<Key> {
        self.keys.lock().clone()
    }

    /// Adds a key that is not current yet, unless its ID is known.
    pub(super) fn add(&self, key: Key) {
        self.change(|keys| {
            if keys.iter().all(|(id, _)| *id != key.0) {
                keys.push(key);
            }
        });
    }

    /// A key that is later than all of these.
    pub(super) fn next(&self, random: &dyn Randomness) -> Key {
        let last = self.all().iter().map(|(id, _)| generation(id)).max();
        let key = random_key(random);
        (format!("{}-{}", last.unwrap_or(0) + 1, check_of(key.expose())), key)
    }

    /// Whether [`Self::prune`] would drop a key.
    pub(super) fn has_obsolete(&self, row: &SealingKeyRow) -> bool {
        self.keys.lock().iter().any(|(id, _)| is_obsolete(id, row))
    }

    /// Drops the keys that a complete rotation has left behind. The key of `row` must be selected. The sealer still opens
    /// with them until [`Self::forget_pruned`]: a request may hold a view from before the rotation.
    pub(super) fn prune(&self, row: &SealingKeyRow) {
        self.keys.lock().retain(|(id, _)| !is_obsolete(id, row));
    }

    pub(super) fn forget_pruned(&self) {
        self.sealer.set_keys(&self.keys.lock());
    }

    fn change<T>(&self, change: impl FnOnce(&mut Vec<Key>) -> T) -> T {
        let mut keys = self.keys.lock();
        let before = keys.clone();
        let result = change(&mut keys);
        if *keys != before {
            self.sealer.set_keys(&keys);
        }
        result
    }
}

/// A key of a later generation belongs to a rotation that may be about to start.
fn is_obsolete(id: &str, row: &SealingKeyRow) -> bool {
    row.is_complete && id != row.key_id && generation(id) <= generation(&row.key_id)
}

fn generation(id: &str) -> u64 {
    let number = id.split('-').next().and_then(|n| n.parse().ok());
    number.unwrap_or(0)
}

fn random_key(random: &dyn Randomness) -> Secret<[u8; 32]> {
    let mut key = [0; 32];
    random.fill(&mut key);
    Secret::new(key)
}

/// The first 8 bytes of the key's SHA-256.
pub(super) fn check_of(key: &[u8; 32]) -> String {
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, key);
    hex::encode(&hash.as_ref()[..8])
}

pub(super) fn encode_key(key: &Key) -> String {
    let (id, key) = key;
    match id.as_str() {
        FIRST_SEALING_KEY => hex::encode(key.expose()),
        id => format!("{id}:{}", hex::encode(key.expose())),
    }
}

pub(super) fn decode_key(text: &str) -> Result<Key> {
    let (id, digits) = text.split_once(':').unwrap_or((FIRST_SEALING_KEY, text));
    let mut key = [0; 32];
    hex::decode_to_slice(digits, &mut key).context("invalid sealing key")?;
    Ok((id.to_owned(), Secret::new(key)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::SeededRandom;

    #[test]
    fn a_rotation_drops_older_keys_only_when_it_is_complete() {
        let random = SeededRandom::new(1);
        let keys = SealingKeys::generate(&random);
        assert_eq!(keys.encode().len(), 64);
        let old = keys.sealer().seal("x", b"secret");
        let second = keys.next(&random);
        let rival = keys.next(&random);
        keys.add(second.clone());
        keys.add(rival);
        let third = keys.next(&random);
        keys.add(third.clone());
        assert_eq!(SealingKeys::decode(&keys.encode()).unwrap().all(), keys.all());
        assert_eq!(keys.sealer().key_id(), "1");

        let mut row = SealingKeyRow { key_id: second.0.clone(), ..SealingKeyRow::default() };
        keys.select(&row.key_id).unwrap();
        keys.prune(&row);
        keys.forget_pruned();
        assert!(keys.sealer().open("x", &old).is_ok());
        row.is_complete = true;
        keys.prune(&row);
        keys.forget_pruned();
        assert!(keys.sealer().open("x", &old).is_err());
        assert_eq!(keys.all(), [second, third]);
        assert!(keys.select("1").is_err());
    }
}

//! S3 as a few maps: what versions, uploads and writes should be after each command. Slow and
//! simple; it shares no code with the machine.

use lakeport_proto::index::{Reason, Versioning, WriteState};
use std::collections::{BTreeMap, BTreeSet};

/// A write by its epoch and number.
pub(super) type Write = (u64, u64);

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Bytes {
    Inline,
    Striped(Write),
    /// Parts of a completed upload, by the upload's number.
    Parts(u8),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Version {
    /// As the machine named it.
    pub(super) id: String,
    pub(super) order: u64,
    pub(super) is_null: bool,
    /// `None` for a delete marker.
    pub(super) object: Option<(String, Bytes)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Bucket {
    pub(super) versioning: Versioning,
    /// Oldest version first.
    pub(super) keys: BTreeMap<String, Vec<Version>>,
}

#[derive(Clone, Debug)]
pub(super) struct Upload {
    pub(super) bucket: u64,
    pub(super) key: String,
    pub(super) parts: BTreeMap<u32, (String, Bytes)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub(super) buckets: BTreeMap<u64, Bucket>,
    pub(super) uploads: BTreeMap<u8, Upload>,
    /// Parts of completed uploads, for ever.
    pub(super) sets: BTreeMap<u8, Vec<Bytes>>,
    pub(super) garbage: BTreeSet<Write>,
    pub(super) fence: u64,
}

/// What a precondition asks for.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Condition {
    None,
    Absent,
    Etag(String),
}

impl Model {
    pub(super) fn current(&self, bucket: u64, key: &str) -> Option<&Version> {
        self.buckets[&bucket].keys.get(key)?.last()
    }

    pub(super) fn live_etag(&self, bucket: u64, key: &str) -> Option<&str> {
        let (etag, _) = self.current(bucket, key)?.object.as_ref()?;
        Some(etag)
    }

    pub(super) fn evaluate(&self, bucket: u64, key: &str, condition: &Condition) -> Option<Reason> {
        evaluate(self.live_etag(bucket, key), condition)
    }

    /// Holders of every write that has one.
    pub(super) fn holders(&self) -> BTreeMap<Write, u64> {
        let mut holders = BTreeMap::new();
        let mut held_sets = BTreeSet::new();
        let versions = self.buckets.values().flat_map(|b| b.keys.values().flatten());
        let bodies = versions
            .filter_map(|v| Some(&v.object.as_ref()?.1))
            .chain(self.uploads.values().flat_map(|u| u.parts.values().map(|p| &p.1)));
        for body in bodies {
            match body {
                Bytes::Inline => {}
                Bytes::Striped(write) => *holders.entry(*write).or_default() += 1,
                Bytes::Parts(set) => {
                    held_sets.insert(*set);
                }
            }
        }
        for set in held_sets {
            for body in &self.sets[&set] {
                if let Bytes::Striped(write) = body {
                    *holders.entry(*write).or_default() += 1;
                }
            }
        }
        holders
    }

    /// Runs a change; writes that lose their last holder by it become garbage.
    pub(super) fn change<T>(&mut self, change: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.holders();
        let told = change(self);
        let after = self.holders();
        for write in before.keys() {
            if !after.contains_key(write) {
                self.garbage.insert(*write);
            }
        }
        told
    }

    pub(super) fn state(&self, write: &Write, holders: &BTreeMap<Write, u64>) -> WriteState {
        if holders.contains_key(write) {
            assert!(!self.garbage.contains(write), "{write:?} is held and garbage");
            WriteState::Referenced
        } else if self.garbage.contains(write) {
            WriteState::Garbage
        } else if write.0 < self.fence {
            WriteState::Orphan
        } else {
            WriteState::InFlight
        }
    }

    /// Adds a version (or a delete marker) as the newest one.
    pub(super) fn put(
        &mut self,
        bucket: u64,
        key: &str,
        object: Option<(String, Bytes)>,
        id: String,
        order: u64,
    ) {
        let bucket = self.buckets.get_mut(&bucket).unwrap();
        let is_null = bucket.versioning != Versioning::Enabled;
        let versions = bucket.keys.entry(key.to_owned()).or_default();
        if is_null {
            versions.retain(|v| !v.is_null);
        }
        versions.push(Version {
            id: if is_null { "null".into() } else { id },
            order,
            is_null,
            object,
        });
    }

    /// Removes versions of a key; returns what was removed.
    pub(super) fn remove(
        &mut self,
        bucket: u64,
        key: &str,
        matches: impl Fn(&Version) -> bool,
    ) -> Option<Version> {
        let bucket = self.buckets.get_mut(&bucket).unwrap();
        let versions = bucket.keys.get_mut(key)?;
        let at = versions.iter().position(matches)?;
        let removed = versions.remove(at);
        if versions.is_empty() {
            bucket.keys.remove(key);
        }
        Some(removed)
    }
}

pub(super) fn evaluate(live: Option<&str>, condition: &Condition) -> Option<Reason> {
    match (condition, live) {
        (Condition::None, _) | (Condition::Absent, None) => None,
        (Condition::Absent, Some(_)) => Some(Reason::PreconditionFailed),
        (Condition::Etag(_), None) => Some(Reason::NoSuchKey),
        (Condition::Etag(wanted), Some(etag)) if wanted == etag => None,
        (Condition::Etag(_), Some(_)) => Some(Reason::PreconditionFailed),
    }
}

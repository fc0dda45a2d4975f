//! Everything that can be seen of a group, against the naive model: lookups, versions, listings,
//! holders, and the state of every write ever used.

use super::harness::*;
use super::model;
use super::model_test::{Both, KEYS, is_degraded, name};
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::{Reason, Reference};
use std::collections::BTreeMap;

impl Both {
    /// Compares everything that can be seen.
    pub(super) fn compare(&self) {
        for (bucket_id, bucket) in &self.m.buckets {
            self.compare_bucket(*bucket_id, bucket);
        }
        self.compare_writes();
        let n_objects = self.m.buckets.values().flat_map(|b| b.keys.values().flatten());
        let n_objects = n_objects.filter(|v| v.object.is_some()).count();
        let status = self.g.status();
        assert_eq!(status.n_objects, n_objects as u64);
        assert_eq!(status.n_garbage, self.m.garbage.len() as u64);
        assert_eq!(status.fence, self.m.fence);
    }

    fn compare_bucket(&self, bucket_id: u64, bucket: &model::Bucket) {
        let mut expected = Vec::new();
        let mut live = Vec::new();
        for (key, versions) in &bucket.keys {
            for (nth, version) in versions.iter().rev().enumerate() {
                let etag = version.object.as_ref().map(|(etag, _)| etag.clone());
                if nth == 0 && etag.is_some() {
                    live.push(key.clone());
                }
                expected.push((key.clone(), version.id.clone(), version.order, etag, nth == 0));
            }
        }
        for page in [1, 1_000] {
            let listed = self.g.versions(bucket_id, page);
            let found: Vec<_> = listed
                .into_iter()
                .map(|v| {
                    let object = v.object.unwrap();
                    let etag = (!object.delete_marker).then_some(object.etag);
                    (v.key, v.version_id, object.commit_order, etag, v.is_latest)
                })
                .collect();
            assert_eq!(found, expected, "versions of {bucket_id} in pages of {page}");
        }
        assert_eq!(self.g.keys(bucket_id), live);
        for (key, id, order, etag, is_latest) in expected {
            self.compare_lookup(bucket_id, &key, &id, order, etag.as_deref());
            if is_latest {
                self.compare_lookup(bucket_id, &key, "", order, etag.as_deref());
            }
        }
        for key in KEYS.iter().filter(|key| !bucket.keys.contains_key(**key)) {
            let answer = self.g.lookup(bucket_id, key, "");
            assert!(matches!(answer, Answer::Missing(m) if m.reason() == Reason::NoSuchKey));
        }
    }

    fn compare_lookup(&self, bucket: u64, key: &str, id: &str, order: u64, etag: Option<&str>) {
        match (self.g.lookup(bucket, key, id), etag) {
            (Answer::Object(object), Some(etag)) => {
                assert_eq!((object.etag.as_str(), object.commit_order), (etag, order));
                assert!(object.body.is_some());
            }
            (Answer::Missing(missing), None) => {
                assert!(missing.delete_marker);
                let reason =
                    if id.is_empty() { Reason::NoSuchKey } else { Reason::MethodNotAllowed };
                assert_eq!(missing.reason(), reason);
            }
            (answer, etag) => panic!("{key} {id}: {etag:?}, not {answer:?}"),
        }
    }

    /// Every write is referenced, garbage, or unknown, and its holders are what a recount finds.
    fn compare_writes(&self) {
        let holders = self.m.holders();
        let mut counted = BTreeMap::new();
        for pg in 0..N_PLACEMENT_GROUPS {
            for reference in self.g.references(pg, false) {
                let write = reference.write.unwrap();
                assert_eq!(write.placement_group, pg);
                counted.insert(name(&write), reference.n_holders);
            }
        }
        assert_eq!(counted, holders);
        let degraded = (0..N_PLACEMENT_GROUPS).flat_map(|pg| self.g.references(pg, true));
        let degraded: Vec<Reference> = degraded.collect();
        assert_eq!(self.g.backlog(), degraded);
        let degraded = degraded.into_iter();
        let mut degraded: Vec<model::Write> =
            degraded.map(|reference| name(&reference.write.unwrap())).collect();
        degraded.sort_unstable();
        assert!(degraded.iter().eq(holders.keys().filter(|write| is_degraded(write))));
        for chunk in self.writes.iter().collect::<Vec<_>>().chunks(1_000) {
            let ids = chunk.iter().map(|(_, striped)| striped.write_id.clone()).collect();
            for ((write, _), state) in chunk.iter().zip(self.g.states(ids)) {
                assert_eq!(state, self.m.state(write, &holders), "write {write:?}");
            }
        }
    }
}

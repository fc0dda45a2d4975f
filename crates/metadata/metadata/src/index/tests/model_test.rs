//! Random commands on few keys, against the naive model. After every command everything a reader can
//! see is compared ([`super::model_compare`]); at the end all commands are applied again in batches,
//! and must make the same rows.

use super::harness::*;
use super::model::{self, Condition, Model, Write, evaluate};
use crate::index::limits::INITIAL_RANGE_EPOCH;
use bytes::Bytes;
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::*;
use lakeport_types::WriteId;
use proptest::prelude::*;
use std::collections::BTreeMap;

pub(super) const KEYS: [&str; 4] = ["a", "a/", "a/b", "c"];
const BUCKETS: [u64; 2] = [BUCKET, 8];

/// Which condition a command carries.
#[derive(Clone, Copy, Debug)]
enum If {
    Nothing,
    Absent,
    Matches,
    Other,
}

#[derive(Clone, Debug)]
enum Op {
    Versioning(usize, bool),
    Put { at: (usize, usize), inline: bool, condition: If, retry: Option<u8> },
    Delete { at: (usize, usize), condition: If },
    DeleteVersion { at: (usize, usize), nth: usize },
    DeleteNull((usize, usize)),
    Copy { from: (usize, usize), nth: usize, to: (usize, usize), condition: If },
    Tags { at: (usize, usize), nth: usize },
    Move { at: (usize, usize), nth: usize },
    Begin { upload: u8, at: (usize, usize) },
    Part { upload: u8, number: u32, inline: bool },
    CopyPart { upload: u8, number: u32, from: (usize, usize) },
    Complete { upload: u8, skip: Option<u32>, wrong: bool, condition: If },
    Abort(u8),
    Fence,
    Collect,
    Orphans,
    LatePut((usize, usize)),
    Time(u16),
}

fn op() -> impl Strategy<Value = Op> {
    // Most commands meet on one key, so that its versions pile up and go again.
    let at = || {
        prop_oneof![
            2 => Just((0, 0)),
            1 => (0..BUCKETS.len(), 0..KEYS.len()),
        ]
    };
    let condition = || prop_oneof![6 => Just(If::Nothing), 1 => Just(If::Absent), 1 => Just(If::Matches), 1 => Just(If::Other)];
    let upload = || 0u8..6;
    prop_oneof![
        2 => (0..BUCKETS.len(), any::<bool>()).prop_map(|(b, e)| Op::Versioning(b, e)),
        8 => (at(), any::<bool>(), condition(), prop::option::weighted(0.4, 0u8..4))
            .prop_map(|(at, inline, condition, retry)| Op::Put { at, inline, condition, retry }),
        4 => (at(), condition()).prop_map(|(at, condition)| Op::Delete { at, condition }),
        4 => (at(), 0..4usize).prop_map(|(at, nth)| Op::DeleteVersion { at, nth }),
        1 => at().prop_map(Op::DeleteNull),
        5 => (at(), 0..3usize, at(), condition())
            .prop_map(|(from, nth, to, condition)| Op::Copy { from, nth, to, condition }),
        1 => (at(), 0..3usize).prop_map(|(at, nth)| Op::Tags { at, nth }),
        4 => (at(), 0..3usize).prop_map(|(at, nth)| Op::Move { at, nth }),
        3 => (upload(), at()).prop_map(|(upload, at)| Op::Begin { upload, at }),
        6 => (upload(), 1u32..4, any::<bool>())
            .prop_map(|(upload, number, inline)| Op::Part { upload, number, inline }),
        2 => (upload(), 1u32..4, at())
            .prop_map(|(upload, number, from)| Op::CopyPart { upload, number, from }),
        4 => (upload(), prop::option::of(1u32..4), prop::bool::weighted(0.1), condition())
            .prop_map(|(upload, skip, wrong, condition)| Op::Complete { upload, skip, wrong, condition }),
        1 => upload().prop_map(Op::Abort),
        1 => Just(Op::Fence),
        1 => Just(Op::Collect),
        1 => Just(Op::Orphans),
        1 => at().prop_map(Op::LatePut),
        1 => (0u16..2_000).prop_map(Op::Time),
    ]
}

/// The machine and the model side by side.
pub(super) struct Both {
    pub(super) g: Group,
    pub(super) m: Model,
    epoch: u64,
    n_etags: u32,
    /// Every write ever made.
    pub(super) writes: BTreeMap<Write, Striped>,
    /// Tokens whose first outcome is remembered, with it.
    remembered: BTreeMap<(u64, String, u8), Committed>,
    /// Uploads that were completed, and whether they are remembered (time never passes the limit).
    completed: BTreeMap<u8, (CompleteUpload, Committed)>,
    /// Numbers of uploads that were ever begun: an id serves once.
    begun: std::collections::BTreeSet<u8>,
}

impl Both {
    fn new() -> Self {
        let mut g = Group::new();
        g.create_bucket(BUCKETS[1]);
        let mut m = Model { fence: 1, ..Model::default() };
        for bucket in BUCKETS {
            m.buckets.insert(bucket, model::Bucket::default());
        }
        Self {
            g,
            m,
            epoch: 1,
            n_etags: 0,
            writes: BTreeMap::new(),
            remembered: BTreeMap::new(),
            completed: BTreeMap::new(),
            begun: Default::default(),
        }
    }

    fn etag(&mut self) -> String {
        self.n_etags += 1;
        format!("e{}", self.n_etags)
    }

    fn body(&mut self, inline: bool) -> (body::Kind, model::Bytes) {
        if inline {
            let kind = body::Kind::Inline(Bytes::from_static(b"inline"));
            return (kind, model::Bytes::Inline);
        }
        let (write, striped) = self.new_write();
        (body::Kind::Striped(striped), model::Bytes::Striped(write))
    }

    fn new_write(&mut self) -> (Write, Striped) {
        let mut striped = self.g.write_of_epoch(self.epoch);
        let write = name(&striped);
        if is_degraded(&write) {
            striped.flushed = 0b101;
        }
        self.writes.insert(write, striped.clone());
        (write, striped)
    }

    fn condition(&self, at: Object<'_>, condition: If) -> (Option<Precondition>, Condition) {
        let live = self.m.live_etag(at.0, at.1);
        match condition {
            If::Nothing => (None, Condition::None),
            If::Absent => (create_only(), Condition::Absent),
            If::Matches => {
                let etag = live.unwrap_or("none");
                (if_match(etag), Condition::Etag(etag.into()))
            }
            If::Other => (if_match("other"), Condition::Etag("other".into())),
        }
    }

    /// The `nth` version of a key, newest first.
    fn nth(&self, bucket: u64, key: &str, nth: usize) -> Option<model::Version> {
        self.m.buckets[&bucket].keys.get(key)?.iter().rev().nth(nth).cloned()
    }

    fn display_id(&self, bucket: u64, committed_id: &str) {
        let expected_len = match self.m.buckets[&bucket].versioning {
            Versioning::Unversioned => 0,
            Versioning::Enabled => 32,
            Versioning::Suspended => 4,
        };
        assert_eq!(committed_id.len(), expected_len);
    }

    fn run(&mut self, op: Op) {
        match op {
            Op::Versioning(bucket, enable) => {
                let versioning = if enable { Versioning::Enabled } else { Versioning::Suspended };
                self.g.set_versioning(BUCKETS[bucket], versioning);
                self.m.buckets.get_mut(&BUCKETS[bucket]).unwrap().versioning = versioning;
            }
            Op::Put { at, inline, condition, retry } => {
                self.put(bucket_and_key(at), inline, condition, retry)
            }
            Op::Delete { at, condition } => self.delete(bucket_and_key(at), condition),
            Op::DeleteVersion { at, nth } => self.delete_version(bucket_and_key(at), nth),
            Op::DeleteNull(at) => {
                let (bucket, key) = bucket_and_key(at);
                self.remove(bucket, key, "null");
            }
            Op::Copy { from, nth, to, condition } => {
                self.copy(bucket_and_key(from), nth, bucket_and_key(to), condition)
            }
            Op::Tags { at, nth } => self.tags(bucket_and_key(at), nth),
            Op::Move { at, nth } => self.move_body(bucket_and_key(at), nth),
            Op::Begin { upload, at } => self.begin(upload, bucket_and_key(at)),
            Op::Part { upload, number, inline } => self.part(upload, number, inline),
            Op::CopyPart { upload, number, from } => {
                self.copy_part(upload, number, bucket_and_key(from))
            }
            Op::Complete { upload, skip, wrong, condition } => {
                self.complete(upload, skip, wrong, condition);
            }
            Op::Abort(upload) => self.abort(upload),
            Op::Fence => self.fence(),
            Op::Collect => self.collect(),
            Op::Orphans => self.orphans(),
            Op::LatePut(at) => self.late_put(bucket_and_key(at)),
            Op::Time(ms) => self.g.now_ms += u64::from(ms),
        }
    }

    fn put_command(&mut self, at: Object<'_>, etag: &str, body: body::Kind) -> CommitVersion {
        let (bucket, key) = at;
        CommitVersion {
            bucket_id: bucket,
            range_epoch: INITIAL_RANGE_EPOCH,
            key: key.into(),
            object: Some(ObjectVersion { nonce: self.g.nonce(), ..object(etag, body) }),
            ..CommitVersion::default()
        }
    }

    fn put(&mut self, at: Object<'_>, inline: bool, condition: If, retry: Option<u8>) {
        let etag = self.etag();
        let (kind, bytes) = self.body(inline);
        let (precondition, wanted) = self.condition(at, condition);
        let token = retry.map(|n| RetryToken {
            principal: "alice".into(),
            operation: "PutObject".into(),
            invocation_id: format!("i{n}"),
            digest: Bytes::from_static(b"d"),
        });
        let command =
            CommitVersion { precondition, retry: token, ..self.put_command(at, &etag, kind) };
        let outcome = self.g.apply(Command::CommitVersion(command));
        let known = retry.map(|n| (at.0, at.1.to_owned(), n));
        if let Some(first) = known.as_ref().and_then(|k| self.remembered.get(k)) {
            let replayed = Committed { replayed: true, ..first.clone() };
            assert_eq!(outcome, Outcome::Committed(replayed));
            if let model::Bytes::Striped(write) = bytes {
                self.m.garbage.insert(write);
            }
            return;
        }
        if let Some(reason) = self.m.evaluate(at.0, at.1, &wanted) {
            return expect_refused(&outcome, reason);
        }
        let Outcome::Committed(committed) = outcome else { panic!("{outcome:?}") };
        self.display_id(at.0, &committed.version_id);
        assert!(!committed.replayed && committed.etag == etag);
        if let Some(known) = known {
            self.remembered.insert(known, committed.clone());
        }
        let id = committed.version_id;
        let order = committed.commit_order;
        self.m.change(|m| m.put(at.0, at.1, Some((etag, bytes)), id, order));
    }

    fn delete(&mut self, at: Object<'_>, condition: If) {
        let (bucket, key) = at;
        let (precondition, wanted) = self.condition((bucket, key), condition);
        let command =
            DeleteObject { bucket_id: bucket, precondition, ..self.g.delete_command(key, "") };
        let outcome = self.g.apply(Command::DeleteObject(command));
        if let Some(reason) = self.m.evaluate(bucket, key, &wanted) {
            return expect_refused(&outcome, reason);
        }
        let Outcome::Deleted(deleted) = outcome else { panic!("{outcome:?}") };
        assert_eq!(deleted.existed, self.m.live_etag(bucket, key).is_some());
        self.display_id(bucket, &deleted.version_id);
        if self.m.buckets[&bucket].versioning == Versioning::Unversioned {
            assert!(!deleted.delete_marker);
            self.m.change(|m| m.remove(bucket, key, |_| true));
        } else {
            assert!(deleted.delete_marker);
            let order = self.newest_order(bucket, key);
            self.m.change(|m| m.put(bucket, key, None, deleted.version_id, order));
        }
    }

    /// The commit order the machine gave to a key's newest version: a delete marker's is not told.
    fn newest_order(&self, bucket: u64, key: &str) -> u64 {
        let listed = self.g.versions(bucket, 1_000);
        let newest = listed.iter().find(|v| v.key == key).unwrap();
        newest.object.as_ref().unwrap().commit_order
    }

    fn delete_version(&mut self, at: Object<'_>, nth: usize) {
        let (bucket, key) = at;
        if let Some(version) = self.nth(bucket, key, nth) {
            self.remove(bucket, key, &version.id);
        }
    }

    fn remove(&mut self, bucket: u64, key: &str, id: &str) {
        let command = DeleteObject { bucket_id: bucket, ..self.g.delete_command(key, id) };
        let deleted = self.g.deleted(Command::DeleteObject(command));
        let removed = self.m.change(|m| m.remove(bucket, key, |v| v.id == id));
        assert_eq!(deleted.version_id, id);
        assert_eq!(deleted.existed, removed.is_some());
        assert_eq!(deleted.delete_marker, removed.is_some_and(|v| v.object.is_none()));
    }

    fn copy(&mut self, from: Object<'_>, nth: usize, to: Object<'_>, condition: If) {
        let source = self.nth(from.0, from.1, nth);
        let (precondition, wanted) = self.condition(to, condition);
        let command = CopyVersion {
            source_bucket_id: from.0,
            source_key: from.1.into(),
            source_commit_order: source.as_ref().map_or(u64::MAX, |v| v.order),
            bucket_id: to.0,
            range_epoch: INITIAL_RANGE_EPOCH,
            key: to.1.into(),
            precondition,
            object: Some(ObjectVersion { nonce: self.g.nonce(), ..ObjectVersion::default() }),
            retry: None,
        };
        let outcome = self.g.apply(Command::CopyVersion(command));
        let Some((etag, bytes)) = source.and_then(|v| v.object) else {
            return expect_refused(&outcome, Reason::SourceGone);
        };
        if let Some(reason) = self.m.evaluate(to.0, to.1, &wanted) {
            return expect_refused(&outcome, reason);
        }
        let Outcome::Committed(committed) = outcome else { panic!("{outcome:?}") };
        assert_eq!(committed.etag, etag);
        let id = committed.version_id;
        let order = committed.commit_order;
        self.m.change(|m| m.put(to.0, to.1, Some((etag, bytes)), id, order));
    }

    fn tags(&mut self, at: Object<'_>, nth: usize) {
        let (bucket, key) = at;
        let Some(version) = self.nth(bucket, key, nth) else {
            return;
        };
        let command = Command::SetTags(SetTags {
            bucket_id: bucket,
            range_epoch: INITIAL_RANGE_EPOCH,
            key: key.into(),
            version_id: version.id.clone(),
            tags: vec![Tag { key: "order".into(), value: version.order.to_string() }],
        });
        if version.object.is_none() {
            return self.g.refused(command, Reason::MethodNotAllowed);
        }
        self.g.ok(command);
        match self.g.lookup(bucket, key, &version.id) {
            Answer::Object(object) => assert_eq!(object.tags[0].value, version.order.to_string()),
            answer => panic!("{answer:?}"),
        }
    }

    fn begin(&mut self, upload: u8, at: Object<'_>) {
        let (bucket, key) = at;
        if self.m.uploads.contains_key(&upload) {
            return;
        }
        let command = Command::CreateUpload(CreateUpload {
            bucket_id: bucket,
            range_epoch: INITIAL_RANGE_EPOCH,
            key: key.into(),
            upload_id: vec![upload; 16].into(),
            ..CreateUpload::default()
        });
        if self.completed.contains_key(&upload) {
            return self.g.refused(command, Reason::InvalidCommand);
        }
        self.g.ok(command);
        self.begun.insert(upload);
        let parts = BTreeMap::new();
        self.m.uploads.insert(upload, model::Upload { bucket, key: key.into(), parts });
    }

    /// The first striped bytes of a version are written again.
    fn move_body(&mut self, at: Object<'_>, nth: usize) {
        let (bucket, key) = at;
        let Some(version) = self.nth(bucket, key, nth) else {
            return;
        };
        let bodies = self.g.bodies(bucket, 1_000);
        let mut bodies = bodies.into_iter();
        let Some(found) = bodies.find(|body| body.commit_order == version.order) else {
            return;
        };
        let former = name(found.write.as_ref().unwrap());
        let (write, striped) = self.new_write();
        self.g.ok(move_command(bucket, &found, striped));
        self.m.change(|m| {
            let versions = m.buckets.get_mut(&bucket).unwrap().keys.get_mut(key);
            let mut versions = versions.unwrap().iter_mut();
            let version = versions.find(|v| v.order == version.order).unwrap();
            let bytes = match &mut version.object.as_mut().unwrap().1 {
                model::Bytes::Parts(set) => {
                    let mut parts = m.sets.get_mut(set).unwrap().iter_mut();
                    parts.find(|part| !matches!(part, model::Bytes::Inline)).unwrap()
                }
                whole => whole,
            };
            assert_eq!(*bytes, model::Bytes::Striped(former));
            *bytes = model::Bytes::Striped(write);
        });
    }

    fn part(&mut self, upload: u8, number: u32, inline: bool) {
        let etag = self.etag();
        let (kind, bytes) = self.body(inline);
        let (size, body) = match kind {
            body::Kind::Inline(bytes) => (6, part::Body::Inline(bytes)),
            body::Kind::Striped(striped) => (striped.size, part::Body::Striped(striped)),
            body::Kind::Multipart(_) => unreachable!("bodies made here have no parts"),
        };
        let (bucket, key) = self.upload_target(upload);
        let command = Command::CommitPart(CommitPart {
            bucket_id: bucket,
            range_epoch: INITIAL_RANGE_EPOCH,
            key,
            upload_id: vec![upload; 16].into(),
            part: Some(Part {
                number,
                size,
                etag: etag.clone(),
                body: Some(body),
                ..Part::default()
            }),
        });
        if !self.m.uploads.contains_key(&upload) {
            return self.g.refused(command, Reason::NoSuchUpload);
        }
        self.g.committed(command);
        self.m.change(|m| m.uploads.get_mut(&upload).unwrap().parts.insert(number, (etag, bytes)));
    }

    fn upload_target(&self, upload: u8) -> (u64, String) {
        match self.m.uploads.get(&upload) {
            Some(found) => (found.bucket, found.key.clone()),
            None => (BUCKETS[0], KEYS[0].into()),
        }
    }

    fn copy_part(&mut self, upload: u8, number: u32, from: Object<'_>) {
        let Some(source) = self.nth(from.0, from.1, 0) else {
            return;
        };
        let (bucket, key) = self.upload_target(upload);
        let command = Command::CopyPart(CopyPart {
            bucket_id: bucket,
            range_epoch: INITIAL_RANGE_EPOCH,
            key,
            upload_id: vec![upload; 16].into(),
            part: Some(Part { number, ..Part::default() }),
            source_bucket_id: from.0,
            source_key: from.1.into(),
            source_commit_order: source.order,
        });
        if !self.m.uploads.contains_key(&upload) {
            return self.g.refused(command, Reason::NoSuchUpload);
        }
        match source.object {
            None => self.g.refused(command, Reason::SourceGone),
            Some((_, model::Bytes::Parts(_))) => self.g.refused(command, Reason::InvalidCommand),
            Some(object) => {
                assert_eq!(self.g.committed(command).etag, object.0);
                self.m.change(|m| m.uploads.get_mut(&upload).unwrap().parts.insert(number, object));
            }
        }
    }

    fn complete(&mut self, upload: u8, skip: Option<u32>, wrong: bool, condition: If) {
        if let Some((command, first)) = self.completed.get(&upload).cloned() {
            let replayed = Committed { replayed: true, ..first };
            let outcome = self.g.apply(Command::CompleteUpload(command));
            return assert_eq!(outcome, Outcome::Committed(replayed));
        }
        let (bucket, key) = self.upload_target(upload);
        let (precondition, wanted) = self.condition((bucket, &key), condition);
        let mut named: Vec<NamedPart> = Vec::new();
        let found = self.m.uploads.get(&upload).cloned();
        for (number, (etag, _)) in found.iter().flat_map(|u| &u.parts) {
            if Some(*number) != skip {
                let etag = etag.clone();
                named.push(NamedPart { number: *number, etag, checksums: Vec::new() });
            }
        }
        if wrong && let Some(last) = named.last_mut() {
            last.etag = "wrong".into();
        }
        let command = CompleteUpload {
            bucket_id: bucket,
            range_epoch: INITIAL_RANGE_EPOCH,
            key: key.clone(),
            upload_id: vec![upload; 16].into(),
            parts: named.clone(),
            precondition,
            nonce: self.g.nonce(),
            ..CompleteUpload::default()
        };
        let outcome = self.g.apply(Command::CompleteUpload(command.clone()));
        let Some(found) = found else {
            return expect_refused(&outcome, Reason::NoSuchUpload);
        };
        if named.is_empty() || wrong {
            return expect_refused(&outcome, Reason::InvalidPart);
        }
        if let Some(reason) = evaluate(self.m.live_etag(bucket, &key), &wanted) {
            return expect_refused(&outcome, reason);
        }
        let Outcome::Committed(committed) = outcome else { panic!("{outcome:?}") };
        assert!(committed.etag.ends_with(&format!("-{}", named.len())));
        let bytes: Vec<model::Bytes> =
            named.iter().map(|part| found.parts[&part.number].1.clone()).collect();
        let id = committed.version_id.clone();
        let order = committed.commit_order;
        let object = Some((committed.etag.clone(), model::Bytes::Parts(upload)));
        self.m.change(|m| {
            m.uploads.remove(&upload);
            m.sets.insert(upload, bytes);
            m.put(bucket, &key, object, id, order);
        });
        self.completed.insert(upload, (command, committed));
    }

    fn abort(&mut self, upload: u8) {
        let (bucket, key) = self.upload_target(upload);
        let command = Command::AbortUpload(AbortUpload {
            bucket_id: bucket,
            key,
            upload_id: vec![upload; 16].into(),
        });
        if !self.m.uploads.contains_key(&upload) {
            return self.g.refused(command, Reason::NoSuchUpload);
        }
        self.g.ok(command);
        self.m.change(|m| m.uploads.remove(&upload));
    }

    /// Everything in flight is over; from here on there is a new epoch.
    fn fence(&mut self) {
        let renew = RenewEpoch { incarnation: 1, lowest_in_flight: u64::MAX };
        let Outcome::Epoch(told) = self.g.ok(Command::RenewEpoch(renew)) else { panic!() };
        self.epoch = told.epoch;
        self.m.fence = told.fence;
        assert_eq!(told.fence, told.epoch);
    }

    fn collect(&mut self) {
        let found = self.g.garbage(0);
        let mut expected: Vec<Write> = self.m.garbage.iter().copied().collect();
        expected.retain(|write| write.0 < self.m.fence);
        let mut names: Vec<Write> =
            found.iter().map(|item| name(item.write.as_ref().unwrap())).collect();
        names.sort_unstable();
        assert_eq!(names, expected);
        // Whoever asks drops a little more than it was told: what is held must stay.
        let write_ids = self.writes.values().map(|write| write.write_id.clone()).collect();
        self.g.ok(Command::DropGarbage(DropGarbage { write_ids }));
        self.m.garbage.retain(|write| write.0 >= self.m.fence);
    }

    fn orphans(&mut self) {
        let holders = self.m.holders();
        let writes = self.writes.values().cloned().collect();
        self.g.ok(Command::QueueOrphans(QueueOrphans { writes }));
        for write in self.writes.keys() {
            if self.m.state(write, &holders) == WriteState::Orphan {
                self.m.garbage.insert(*write);
            }
        }
    }

    /// A write from before the fence arrives late.
    fn late_put(&mut self, at: Object<'_>) {
        let striped = self.g.write_of_epoch(self.epoch - 1);
        if self.epoch == 1 {
            return;
        }
        self.writes.insert(name(&striped), striped.clone());
        let command = self.put_command(at, "late", body::Kind::Striped(striped));
        self.g.refused(Command::CommitVersion(command), Reason::BelowFence);
    }
}

/// Indices into `BUCKETS` and `KEYS`.
type Indices = (usize, usize);
/// A bucket and a key.
type Object<'a> = (u64, &'a str);

fn bucket_and_key(at: Indices) -> Object<'static> {
    (BUCKETS[at.0], KEYS[at.1])
}

/// Every fifth write is committed with a shard missing, and nobody heals it.
pub(super) fn is_degraded(write: &Write) -> bool {
    write.1.is_multiple_of(5)
}

pub(super) fn name(striped: &Striped) -> Write {
    let id = WriteId::from_bytes(&striped.write_id).unwrap();
    (id.epoch, id.counter)
}

fn expect_refused(outcome: &Outcome, reason: Reason) {
    match outcome {
        Outcome::Refused(refused) => assert_eq!(refused.reason(), reason),
        outcome => panic!("{outcome:?}, not {reason:?}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn the_machine_is_s3(ops in prop::collection::vec(op(), 1..80), batch in 2usize..40) {
        let mut both = Both::new();
        for op in ops {
            both.run(op);
            both.compare();
        }
        // A replica that applies many commands over one overlay has the same rows.
        both.g.check_replay(batch);
    }
}

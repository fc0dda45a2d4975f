//! One index group over memory, and short names for what tests say to it.

use crate::index::IndexMachine;
use crate::index::limits::INITIAL_RANGE_EPOCH;
use crate::{ApplyContext, Overlay, StateMachine};
use bytes::Bytes;
use lakeport_kv::{
    Direction, Durability, Family, Kv, LogPosition, MemKv, RowIter, Rows, WriteBatch,
};
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::query::Kind as Query;
use lakeport_proto::index::*;
use lakeport_types::{IndexGroupId, TimestampMs, WriteId};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

pub(super) const HOME: IndexGroupId = IndexGroupId(3);
pub(super) const BUCKET: u64 = 7;
const ROWS: Family = Family("rows");

/// A snapshot that knows its position, and counts the rows that are scanned.
struct Snapshot {
    rows: Arc<dyn Rows>,
    next_index: u64,
    n_scanned: AtomicUsize,
}

impl Rows for Snapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, lakeport_kv::Error> {
        self.rows.get(key)
    }

    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> RowIter<'_> {
        Box::new(self.rows.scan(from, to, dir).inspect(|_| {
            self.n_scanned.fetch_add(1, Ordering::Relaxed);
        }))
    }

    fn log_position(&self) -> Option<LogPosition> {
        Some(LogPosition { generation: 0, next_index: self.next_index })
    }
}

/// An index group with its rows in memory.
pub(super) struct Group {
    machine: IndexMachine,
    kv: MemKv,
    raft_index: u64,
    /// Every command applied, with its time and outcome.
    log: Vec<(u64, Vec<u8>, Vec<u8>)>,
    pub(super) now_ms: u64,
    /// What commands carry from feature level 11 on.
    pub(super) time: Option<ClusterTime>,
    /// What they carry from feature level 16 on.
    pub(super) source: Option<lakeport_proto::index::RequestSource>,
    next_counter: u64,
    next_nonce: u64,
}

impl Group {
    /// A group with one incarnation of node 1 (incarnation 1, epoch 1) and an unversioned bucket.
    pub(super) fn new() -> Self {
        let mut group = Self {
            machine: IndexMachine::new(HOME),
            kv: MemKv::new(),
            raft_index: 0,
            log: Vec::new(),
            now_ms: 1_000_000,
            time: None,
            source: None,
            next_counter: 0,
            next_nonce: 0,
        };
        group.ok(Command::OpenIncarnation(OpenIncarnation { node: 1, incarnation: 1 }));
        group.create_bucket(BUCKET);
        group
    }

    pub(super) fn create_bucket(&mut self, bucket_id: u64) {
        self.ok(Command::CreateBucket(CreateBucket {
            bucket_id,
            name: format!("bucket-{bucket_id}"),
            settings: None,
            owner: "alice".into(),
        }));
    }

    pub(super) fn set_versioning(&mut self, bucket_id: u64, versioning: Versioning) {
        self.ok(Command::SetBucketSettings(SetBucketSettings {
            bucket_id,
            based_on_revision: 0,
            change: Some(set_bucket_settings::Change::Versioning(versioning.into())),
        }));
    }

    /// Applies commands as one batch: one overlay, one raft index, one write.
    pub(super) fn batch(&mut self, commands: Vec<Command>) -> Vec<Outcome> {
        self.raft_index += 1;
        let timed: Vec<(u64, Vec<u8>)> = commands
            .into_iter()
            .map(|command| {
                (
                    self.now_ms,
                    IndexMachine::encode_sourced(command, self.time.clone(), self.source.clone()),
                )
            })
            .collect();
        let outcomes = apply_batch(&self.machine, &self.kv, self.raft_index, &timed);
        for ((now_ms, command), outcome) in timed.into_iter().zip(&outcomes) {
            self.log.push((now_ms, command, outcome.clone()));
        }
        outcomes.iter().map(|outcome| IndexMachine::decode_outcome(outcome).unwrap()).collect()
    }

    /// Applies the whole log to an empty group in batches of another size: outcomes and rows must
    /// be the same.
    pub(super) fn check_replay(&self, batch: usize) {
        let kv = MemKv::new();
        for (n, commands) in (1u64..).zip(self.log.chunks(batch)) {
            let timed: Vec<_> = commands.iter().map(|(ms, c, _)| (*ms, c.clone())).collect();
            let outcomes = apply_batch(&IndexMachine::new(HOME), &kv, n, &timed);
            assert!(commands.iter().map(|(_, _, outcome)| outcome).eq(&outcomes));
        }
        assert_eq!(all_rows(&kv), self.snapshot_rows());
    }

    pub(super) fn apply(&mut self, command: Command) -> Outcome {
        self.batch(vec![command]).remove(0)
    }

    /// Applies a command that must not be refused.
    pub(super) fn ok(&mut self, command: Command) -> Outcome {
        match self.apply(command.clone()) {
            Outcome::Refused(refused) => panic!("{command:?} was refused: {refused:?}"),
            outcome => outcome,
        }
    }

    /// Applies a command that must be refused for this reason.
    pub(super) fn refused(&mut self, command: Command, reason: Reason) {
        match self.apply(command.clone()) {
            Outcome::Refused(refused) => assert_eq!(refused.reason(), reason, "{command:?}"),
            outcome => panic!("{command:?} was not refused: {outcome:?}"),
        }
    }

    pub(super) fn committed(&mut self, command: Command) -> Committed {
        match self.ok(command) {
            Outcome::Committed(committed) => committed,
            outcome => panic!("not a commit: {outcome:?}"),
        }
    }

    pub(super) fn deleted(&mut self, command: Command) -> Deleted {
        match self.ok(command) {
            Outcome::Deleted(deleted) => deleted,
            outcome => panic!("not a deletion: {outcome:?}"),
        }
    }

    pub(super) fn query(&self, query: Query) -> Answer {
        self.counted_query(query).0
    }

    /// Also returns the number of rows that were scanned.
    pub(super) fn counted_query(&self, query: Query) -> (Answer, usize) {
        let rows = self.kv.snapshot(ROWS).unwrap();
        let rows = Snapshot { rows, next_index: self.raft_index + 1, n_scanned: 0.into() };
        let answer = self.machine.query(&rows, &IndexMachine::encode_query(query));
        (IndexMachine::decode_answer(answer.unwrap()).unwrap(), rows.n_scanned.into_inner())
    }

    pub(super) fn lookup(&self, bucket_id: u64, key: &str, version_id: &str) -> Answer {
        self.query(Query::Lookup(Lookup {
            bucket_id,
            key: key.into(),
            version_id: version_id.into(),
        }))
    }

    /// The ETag of a version, or the reason why there is none.
    pub(super) fn etag(&self, key: &str, version_id: &str) -> Result<String, Reason> {
        match self.lookup(BUCKET, key, version_id) {
            Answer::Object(object) => Ok(object.etag),
            Answer::Missing(missing) => Err(missing.reason()),
            answer => panic!("not a lookup: {answer:?}"),
        }
    }

    pub(super) fn status(&self) -> Status {
        match self.query(Query::GroupStatus(GroupStatus {})) {
            Answer::Status(status) => status,
            answer => panic!("not a status: {answer:?}"),
        }
    }

    pub(super) fn state(&self, write: &Striped) -> WriteState {
        self.states(vec![write.write_id.clone()])[0]
    }

    pub(super) fn states(&self, write_ids: Vec<Bytes>) -> Vec<WriteState> {
        match self.query(Query::CheckWrites(CheckWrites { write_ids })) {
            Answer::WriteStates(states) => {
                states.states.into_iter().map(|s| WriteState::try_from(s).unwrap()).collect()
            }
            answer => panic!("not states: {answer:?}"),
        }
    }

    /// All garbage older than `grace_ms`.
    pub(super) fn garbage(&self, grace_ms: u64) -> Vec<Garbage> {
        match self.query(Query::ListGarbage(ListGarbage {
            now_ms: self.now_ms,
            grace_ms,
            max: 1_000,
            ..ListGarbage::default()
        })) {
            Answer::Garbage(page) => page.items,
            answer => panic!("not garbage: {answer:?}"),
        }
    }

    /// All references of a placement group.
    pub(super) fn references(&self, placement_group: u32, only_degraded: bool) -> Vec<Reference> {
        let mut all: Vec<Reference> = Vec::new();
        loop {
            let after = all.last().and_then(|r| r.write.as_ref());
            match self.query(Query::ScanReferences(ScanReferences {
                placement_group,
                after_write_id: after.map(|w| w.write_id.clone()).unwrap_or_default(),
                max: 3,
                only_degraded,
            })) {
                Answer::References(page) => {
                    all.extend(page.items);
                    if !page.truncated {
                        return all;
                    }
                }
                answer => panic!("not references: {answer:?}"),
            }
        }
    }

    /// All references that lack shards, in pages of two.
    pub(super) fn backlog(&self) -> Vec<Reference> {
        let mut all: Vec<Reference> = Vec::new();
        loop {
            let after = all.last().and_then(|r| r.write.clone()).unwrap_or_default();
            match self.query(Query::ListDegraded(ListDegraded {
                after_placement_group: after.placement_group,
                after_write_id: after.write_id,
                max: 2,
            })) {
                Answer::References(page) => {
                    all.extend(page.items);
                    if !page.truncated {
                        return all;
                    }
                }
                answer => panic!("not references: {answer:?}"),
            }
        }
    }

    /// All bodies of a bucket that lie on drives, in pages of `page` or more.
    pub(super) fn bodies(&self, bucket_id: u64, page: u32) -> Vec<StoredBody> {
        self.list_bodies(bucket_id, page, false)
    }

    pub(super) fn list_bodies(
        &self,
        bucket_id: u64,
        page: u32,
        with_pending: bool,
    ) -> Vec<StoredBody> {
        let mut all = Vec::new();
        let mut after = Bytes::new();
        loop {
            match self.query(Query::ListBodies(ListBodies {
                bucket_id,
                placement_groups: (0..N_PLACEMENT_GROUPS).collect(),
                after,
                max: page,
                with_pending,
                ..ListBodies::default()
            })) {
                Answer::Bodies(found) => {
                    all.extend(found.bodies);
                    if found.next.is_empty() {
                        return all;
                    }
                    after = found.next;
                }
                answer => panic!("not bodies: {answer:?}"),
            }
        }
    }

    /// All versions of a bucket, in pages of `page` items.
    pub(super) fn versions(&self, bucket_id: u64, page: u32) -> Vec<ListedObject> {
        let mut all = Vec::new();
        let mut key = String::new();
        let mut version = String::new();
        loop {
            match self.query(Query::ListVersions(ListVersions {
                bucket_id,
                key_marker: key,
                version_id_marker: version,
                max_keys: page,
                ..ListVersions::default()
            })) {
                Answer::Versions(found) => {
                    all.extend(found.versions);
                    if !found.truncated {
                        return all;
                    }
                    (key, version) = (found.next_key_marker, found.next_version_id_marker);
                }
                answer => panic!("not versions: {answer:?}"),
            }
        }
    }

    /// Keys of the live objects of a bucket.
    pub(super) fn keys(&self, bucket_id: u64) -> Vec<String> {
        match self.query(Query::ListObjects(ListObjects {
            bucket_id,
            internal: true,
            ..ListObjects::default()
        })) {
            Answer::Objects(page) => page.objects.into_iter().map(|o| o.key).collect(),
            answer => panic!("not objects: {answer:?}"),
        }
    }

    /// A write that was never used, of epoch 1.
    pub(super) fn write(&mut self) -> Striped {
        self.write_of_epoch(1)
    }

    pub(super) fn write_of_epoch(&mut self, epoch: u64) -> Striped {
        self.next_counter += 1;
        striped(WriteId { group: HOME, epoch, incarnation: 1, counter: self.next_counter })
    }

    pub(super) fn nonce(&mut self) -> Bytes {
        self.next_nonce += 1;
        self.next_nonce.to_be_bytes().to_vec().into()
    }

    /// A plain PUT of a striped object.
    pub(super) fn put(&mut self, key: &str, etag: &str) -> (Committed, Striped) {
        let write = self.write();
        let command = self.put_command(key, etag, &write);
        (self.committed(Command::CommitVersion(command)), write)
    }

    pub(super) fn put_command(&mut self, key: &str, etag: &str, write: &Striped) -> CommitVersion {
        let nonce = self.nonce();
        CommitVersion {
            origin: None,
            bucket_id: BUCKET,
            range_epoch: INITIAL_RANGE_EPOCH,
            key: key.into(),
            precondition: None,
            object: Some(ObjectVersion {
                nonce,
                ..object(etag, body::Kind::Striped(write.clone()))
            }),
            retry: None,
            exemption: Exemption::None.into(),
        }
    }

    /// A DELETE of the current version, or of the one named.
    pub(super) fn delete_command(&mut self, key: &str, version_id: &str) -> DeleteObject {
        DeleteObject {
            bucket_id: BUCKET,
            range_epoch: INITIAL_RANGE_EPOCH,
            key: key.into(),
            version_id: version_id.into(),
            nonce: self.nonce(),
            owner: "alice".into(),
            ..DeleteObject::default()
        }
    }

    pub(super) fn delete(&mut self, key: &str, version_id: &str) -> Deleted {
        let command = self.delete_command(key, version_id);
        self.deleted(Command::DeleteObject(command))
    }

    pub(super) fn snapshot_rows(&self) -> Vec<(Bytes, Bytes)> {
        all_rows(&self.kv)
    }
}

fn all_rows(kv: &MemKv) -> Vec<(Bytes, Bytes)> {
    use std::ops::Bound::Unbounded;
    let rows = kv.snapshot(ROWS).unwrap();
    let all: Result<Vec<_>, _> =
        rows.scan(Unbounded, Unbounded, lakeport_kv::Direction::Forward).collect();
    all.unwrap()
}

fn apply_batch(
    machine: &IndexMachine,
    kv: &MemKv,
    raft_index: u64,
    commands: &[(u64, Vec<u8>)],
) -> Vec<Vec<u8>> {
    let rows = kv.rows(ROWS);
    let mut overlay = Overlay::new(&*rows);
    let outcomes = commands
        .iter()
        .map(|(now_ms, command)| {
            let ctx = ApplyContext { index: raft_index, term: 1, stamp: TimestampMs(*now_ms) };
            machine.apply(&mut overlay, ctx, command).unwrap()
        })
        .collect();
    let mut batch = WriteBatch::new();
    for (key, change) in overlay.into_changes() {
        match change {
            Some(value) => batch.put(ROWS, key, value),
            None => batch.delete(ROWS, key),
        }
    }
    kv.write(batch, Durability::Synced).unwrap();
    outcomes
}

/// A whole 2+1 write of 10 bytes in a placement group that its counter tells.
pub(super) fn striped(id: WriteId) -> Striped {
    Striped {
        write_id: id.to_bytes().to_vec().into(),
        placement_group: placement_group(&id),
        group_epoch: 1,
        data: 2,
        parity: 1,
        cell_bytes: 65_536,
        size: 10,
        flushed: 0b111,
        roots_hash: Bytes::from_static(&[9; 32]),
    }
}

pub(super) const N_PLACEMENT_GROUPS: u32 = 2;

pub(super) fn placement_group(id: &WriteId) -> u32 {
    u32::try_from(id.counter % u64::from(N_PLACEMENT_GROUPS)).unwrap()
}

/// A record with this body; an inline one tells its size.
pub(super) fn object(etag: &str, body: body::Kind) -> ObjectVersion {
    let size = match &body {
        body::Kind::Inline(bytes) => u64::try_from(bytes.len()).unwrap(),
        body::Kind::Striped(striped) => striped.size,
        body::Kind::Multipart(_) => 0,
    };
    ObjectVersion {
        size,
        etag: etag.into(),
        owner: "alice".into(),
        headers: vec![Header { name: "content-type".into(), value: "text/plain".into() }],
        body: Some(Body { kind: Some(body) }),
        ..ObjectVersion::default()
    }
}

/// Has a version, or a part of one, hold another write.
pub(super) fn move_command(bucket_id: u64, body: &StoredBody, write: Striped) -> Command {
    let held = body.write.clone().unwrap();
    Command::MoveBody(MoveBody {
        bucket_id,
        range_epoch: INITIAL_RANGE_EPOCH,
        key: body.key.clone(),
        commit_order: body.commit_order,
        part_number: body.part_number,
        part_end: body.start + held.size,
        former_write_id: held.write_id,
        write: Some(write),
        upload_id: body.upload_id.clone(),
        is_unreplicated: body.is_unreplicated,
    })
}

pub(super) fn create_only() -> Option<Precondition> {
    Some(Precondition { if_none_match_any: true, ..Precondition::default() })
}

pub(super) fn if_match(etag: &str) -> Option<Precondition> {
    Some(Precondition { if_match: vec![etag.into()], ..Precondition::default() })
}

//! Three index groups and one bucket, and short ways to write commands.

use crate::control::FEATURE_LEVEL;
use crate::index::limits::RESERVATION_TTL_MS;
use crate::ranges::{self, Progress, RangeMap, raise_order};
use crate::{Freshness, MemoryMetadata, MetadataClient};
use bytes::Bytes;
use futures::FutureExt;
use lakeport_env::ManualClock;
use lakeport_proto::control::{self, command::Kind as Control};
use lakeport_proto::index::*;
use lakeport_types::{IndexGroupId, TimestampMs, WriteId};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(super) const NAME: &str = "lake";
pub(super) const BUCKET: u64 = 1;
pub(super) const HOME: IndexGroupId = IndexGroupId(1);
pub(super) const GROUPS: [IndexGroupId; 3] = [HOME, IndexGroupId(2), IndexGroupId(3)];
/// Bytes of every write.
pub(super) const SIZE: u64 = 100_000;

/// Metadata in memory never waits.
pub(super) fn now<T>(call: impl Future<Output = T>) -> T {
    call.now_or_never().unwrap()
}

pub(super) struct World {
    pub(super) metadata: Arc<MemoryMetadata>,
    clock: Arc<ManualClock>,
    counter: Cell<u64>,
}

impl World {
    pub(super) fn new() -> Self {
        let clock = Arc::new(ManualClock::at(TimestampMs(1_769_385_179_000)));
        let world = Self {
            metadata: Arc::new(MemoryMetadata::with_clock(4, clock.clone())),
            clock,
            counter: Cell::new(0),
        };
        world.control(Control::Initialize(initialize()));
        world.control(Control::BeginCreateBucket(control::BeginCreateBucket {
            name: NAME.into(),
            owner: "alice".into(),
            settings: Bytes::new(),
        }));
        let create =
            CreateBucket { bucket_id: BUCKET, name: NAME.into(), ..CreateBucket::default() };
        world.ok(HOME, command::Kind::CreateBucket(create));
        world.control(Control::FinishCreateBucket(control::FinishCreateBucket {
            name: NAME.into(),
            bucket_id: BUCKET,
        }));
        for group in GROUPS {
            let open = OpenIncarnation { node: 1, incarnation: 1 };
            world.ok(group, command::Kind::OpenIncarnation(open));
        }
        world
    }

    fn control(&self, command: Control) {
        let outcome = now(self.metadata.propose_control(command)).unwrap();
        assert!(!matches!(outcome, control::outcome::Kind::Refused(_)), "{outcome:?}");
    }

    pub(super) fn map(&self) -> RangeMap {
        let view = now(self.metadata.control(Freshness::Linearizable)).unwrap();
        view.range_map(&view.bucket(NAME).unwrap().unwrap()).unwrap()
    }

    pub(super) fn propose(
        &self,
        group: IndexGroupId,
        command: command::Kind,
    ) -> Result<outcome::Kind, Reason> {
        accepted(now(self.metadata.propose_index(group, command)).unwrap())
    }

    #[track_caller]
    pub(super) fn ok(&self, group: IndexGroupId, command: command::Kind) -> outcome::Kind {
        self.propose(group, command).unwrap()
    }

    pub(super) fn ask(&self, group: IndexGroupId, query: query::Kind) -> answer::Kind {
        now(self.metadata.query_index(group, query)).unwrap()
    }

    pub(super) fn lookup(&self, group: IndexGroupId, key: &str) -> Result<ObjectVersion, Reason> {
        let lookup = Lookup { bucket_id: BUCKET, key: key.into(), ..Lookup::default() };
        match self.ask(group, query::Kind::Lookup(lookup)) {
            answer::Kind::Object(object) => Ok(object),
            answer::Kind::Missing(missing) => Err(missing.reason()),
            other => panic!("{other:?}"),
        }
    }

    /// Changes a setting at the home alone, and returns the range epoch from then on.
    pub(super) fn set(&self, change: set_bucket_settings::Change) -> u64 {
        let set = SetBucketSettings {
            bucket_id: BUCKET,
            change: Some(change),
            ..SetBucketSettings::default()
        };
        match self.ok(HOME, command::Kind::SetBucketSettings(set)) {
            outcome::Kind::Bucket(row) => row.range_epoch,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn number(&self) -> u64 {
        self.counter.set(self.counter.get() + 1);
        self.counter.get()
    }

    pub(super) fn write(&self, group: IndexGroupId) -> Striped {
        let id = WriteId { group, epoch: 1, incarnation: 1, counter: self.number() };
        Striped {
            write_id: Bytes::copy_from_slice(&id.to_bytes()),
            placement_group: 1,
            group_epoch: 1,
            data: 2,
            parity: 1,
            cell_bytes: 64 * 1024,
            size: SIZE,
            flushed: 0b111,
            roots_hash: Bytes::from_static(&[9; 32]),
        }
    }

    /// The commit of a new write of `group`, with an ETag and a retry token of its own.
    pub(super) fn commit(&self, group: IndexGroupId, key: &str) -> CommitVersion {
        let number = self.number();
        CommitVersion {
            bucket_id: BUCKET,
            range_epoch: 1,
            key: key.into(),
            object: Some(ObjectVersion {
                nonce: Bytes::copy_from_slice(&number.to_be_bytes()),
                size: SIZE,
                etag: format!("v{number}"),
                body: Some(Body { kind: Some(body::Kind::Striped(self.write(group))) }),
                ..ObjectVersion::default()
            }),
            retry: Some(RetryToken { invocation_id: number.to_string(), ..RetryToken::default() }),
            ..CommitVersion::default()
        }
    }

    pub(super) fn put(&self, group: IndexGroupId, key: &str) -> Result<outcome::Kind, Reason> {
        self.propose(group, command::Kind::CommitVersion(self.commit(group, key)))
    }

    pub(super) fn delete(
        &self,
        group: IndexGroupId,
        key: &str,
        version_id: &str,
    ) -> Result<outcome::Kind, Reason> {
        let delete = DeleteObject {
            bucket_id: BUCKET,
            range_epoch: 1,
            key: key.into(),
            version_id: version_id.into(),
            nonce: Bytes::copy_from_slice(&self.number().to_be_bytes()),
            ..DeleteObject::default()
        };
        self.propose(group, command::Kind::DeleteObject(delete))
    }

    pub(super) fn create_upload(&self, group: IndexGroupId, key: &str) -> Result<Bytes, Reason> {
        let upload_id = Bytes::copy_from_slice(&u128::from(self.number()).to_be_bytes());
        let create = CreateUpload {
            bucket_id: BUCKET,
            range_epoch: 1,
            key: key.into(),
            upload_id: upload_id.clone(),
            ..CreateUpload::default()
        };
        self.propose(group, command::Kind::CreateUpload(create)).map(|_| upload_id)
    }

    pub(super) fn complete(
        &self,
        group: IndexGroupId,
        key: &str,
        upload_id: &Bytes,
        numbers: &[u32],
    ) -> Result<outcome::Kind, Reason> {
        let named = numbers.iter().map(|number| NamedPart {
            number: *number,
            etag: PART_ETAG.into(),
            ..NamedPart::default()
        });
        let complete = CompleteUpload {
            bucket_id: BUCKET,
            range_epoch: 1,
            key: key.into(),
            upload_id: upload_id.clone(),
            parts: named.collect(),
            nonce: Bytes::copy_from_slice(&self.number().to_be_bytes()),
            ..CompleteUpload::default()
        };
        self.propose(group, command::Kind::CompleteUpload(complete))
    }

    pub(super) fn begin(&self, start: &str, end: &str, target: IndexGroupId) -> u64 {
        now(ranges::begin_move(&*self.metadata, NAME, start, end, target)).unwrap().id
    }

    pub(super) fn advance(&self) -> Progress {
        now(ranges::advance(&*self.metadata, NAME)).unwrap()
    }

    pub(super) fn finish(&self) {
        assert!((0..100).any(|_| self.advance() == Progress::Idle), "the move does not end");
    }

    pub(super) fn move_range(&self, start: &str, end: &str, target: IndexGroupId) {
        self.begin(start, end, target);
        self.finish();
        assert_eq!(self.map().group_of(start), target);
    }

    /// Lets reservations expire and delivers all releases, also those that releases lead to.
    pub(super) fn settle(&self) {
        self.clock.advance(Duration::from_millis(RESERVATION_TTL_MS * 3 / 2));
        for _ in 0..8 {
            for group in GROUPS {
                self.ok(group, raise_order(0));
                self.ok(group, command::Kind::DropGarbage(DropGarbage::default()));
                while now(ranges::deliver_releases(&*self.metadata, group)).unwrap() > 0 {}
            }
        }
    }

    /// The referenced writes of all groups, and their numbers of holders.
    pub(super) fn referenced(&self) -> BTreeMap<Bytes, u64> {
        let scan =
            ScanReferences { placement_group: 1, max: u32::MAX, ..ScanReferences::default() };
        let rows = GROUPS.into_iter().flat_map(|group| {
            match self.ask(group, query::Kind::ScanReferences(scan.clone())) {
                answer::Kind::References(page) => page.items,
                other => panic!("{other:?}"),
            }
        });
        rows.map(|row| (row.write.unwrap().write_id, row.n_holders)).collect()
    }

    /// The versions that all groups count.
    pub(super) fn n_objects(&self) -> u64 {
        let count = |group| match self.ask(group, query::Kind::GroupStatus(GroupStatus {})) {
            answer::Kind::Status(status) => status.n_objects,
            other => panic!("{other:?}"),
        };
        GROUPS.into_iter().map(count).sum()
    }
}

const PART_ETAG: &str = "00112233445566778899aabbccddeeff";

pub(super) fn commit_part(
    key: &str,
    upload_id: &Bytes,
    number: u32,
    write: Striped,
) -> command::Kind {
    command::Kind::CommitPart(CommitPart {
        bucket_id: BUCKET,
        range_epoch: 1,
        key: key.into(),
        upload_id: upload_id.clone(),
        part: Some(Part {
            number,
            size: SIZE,
            etag: PART_ETAG.into(),
            body: Some(part::Body::Striped(write)),
            ..Part::default()
        }),
    })
}

pub(super) fn accepted(outcome: outcome::Kind) -> Result<outcome::Kind, Reason> {
    match outcome {
        outcome::Kind::Refused(refused) => Err(refused.reason()),
        outcome => Ok(outcome),
    }
}

fn initialize() -> control::Initialize {
    let groups = GROUPS.map(|group| control::IndexGroupRow {
        index_group: group.0,
        voters: vec![1],
        ..control::IndexGroupRow::default()
    });
    control::Initialize {
        cluster_id: Bytes::from_static(&[7; 16]),
        feature_level: FEATURE_LEVEL,
        nodes: vec![control::NodeRow {
            node_id: 1,
            cluster_address: "node-1:9010".into(),
            api_address: "node-1:9000".into(),
            feature_level: FEATURE_LEVEL,
            ..control::NodeRow::default()
        }],
        pools: vec![control::PoolRow {
            pool_id: 1,
            name: "default".into(),
            ..control::PoolRow::default()
        }],
        index_groups: groups.into(),
        ..control::Initialize::default()
    }
}

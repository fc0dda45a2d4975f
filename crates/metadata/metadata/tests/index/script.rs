//! A fixed history that leaves a row of every kind.

use bytes::Bytes;
use lakeport_metadata::index::limits::{INITIAL_RANGE_EPOCH, RELEASED_SET_TTL_MS};
use lakeport_proto::index::command::Kind;
use lakeport_proto::index::*;
use lakeport_types::{IndexGroupId, WriteId};

pub(super) const HOME: IndexGroupId = IndexGroupId(2);
pub(super) const VERSIONED: u64 = 0x0102;
pub(super) const PLAIN: u64 = 0x0103;
const DROPPED: u64 = 0x0104;

/// Commands with their stamps.
pub(super) fn commands() -> Vec<(u64, Kind)> {
    let mut script = Vec::new();
    let mut now_ms = 1_700_000_000_000;
    for command in incarnations_and_buckets()
        .into_iter()
        .chain(versions())
        .chain(uploads())
        .chain(maintenance())
    {
        now_ms += 1_000;
        script.push((now_ms, command));
    }
    // Late enough that the outcome remembered first is forgotten, and nothing else is.
    script.push((now_ms + RELEASED_SET_TTL_MS / 2, delete("gone", "")));
    script
}

/// A range in the middle of its export, holds in both directions, and a damaged write.
pub(super) fn level_11() -> Vec<Kind> {
    use range_command::Kind as Range;
    let range = |kind| Kind::Range(RangeCommand { kind: Some(kind) });
    let own = striped(1);
    let mut foreign = striped(2);
    let id = WriteId { group: IndexGroupId(3), ..WriteId::from_bytes(&foreign.write_id).unwrap() };
    foreign.write_id = id.to_bytes().to_vec().into();
    let reserve = range(Range::Reserve(ReserveHolds {
        held: vec![Held { id: foreign.write_id.clone(), home: 3 }],
    }));
    let mut script = incarnations_and_buckets();
    script.extend([
        range(Range::Step(MoveStep {
            bucket_id: PLAIN,
            move_id: 7,
            kind: MoveStepKind::BeginExport.into(),
            span: Some(KeySpan { start: "m".into(), end: "t".into() }),
            ..MoveStep::default()
        })),
        Kind::CommitVersion(put(PLAIN, "moving", body::Kind::Striped(own.clone()))),
        range(Range::Acquire(AcquireHolds {
            holder: 3,
            hold_id: 9,
            ids: vec![own.write_id.clone()],
            new_write: None,
        })),
        reserve.clone(),
        range(Range::Commit(CommitShared {
            hold_id: 1,
            kind: Some(commit_shared::Kind::Version(put(
                PLAIN,
                "copy",
                body::Kind::Striped(foreign),
            ))),
        })),
        reserve,
        range(Range::RaiseOrder(1_000)),
        Kind::MarkDamaged(MarkDamaged {
            writes: vec![DamagedWrite { write_id: own.write_id, shards: 0b10 }],
        }),
    ]);
    script
}

fn incarnations_and_buckets() -> Vec<Kind> {
    let open = |node, incarnation| Kind::OpenIncarnation(OpenIncarnation { node, incarnation });
    let create = |bucket_id, name: &str| {
        Kind::CreateBucket(CreateBucket {
            bucket_id,
            name: name.into(),
            settings: None,
            owner: "alice".into(),
        })
    };
    let document =
        Document { name: "policy".into(), body: Bytes::from_static(b"{}"), remove: false };
    vec![
        open(1, 0x11),
        open(2, 0x22),
        create(VERSIONED, "versioned"),
        create(PLAIN, "plain"),
        create(DROPPED, "dropped"),
        Kind::SealBucket(SealBucket { bucket_id: DROPPED }),
        Kind::DropBucket(DropBucket { bucket_id: DROPPED }),
        Kind::SetBucketSettings(SetBucketSettings {
            bucket_id: VERSIONED,
            based_on_revision: 1,
            change: Some(set_bucket_settings::Change::Document(document)),
        }),
    ]
}

fn set_versioning(versioning: Versioning) -> Kind {
    Kind::SetBucketSettings(SetBucketSettings {
        bucket_id: VERSIONED,
        based_on_revision: 0,
        change: Some(set_bucket_settings::Change::Versioning(versioning.into())),
    })
}

fn versions() -> Vec<Kind> {
    let inline = || body::Kind::Inline(Bytes::from_static(b"hello"));
    let mut retried = put(PLAIN, "retried", inline());
    retried.retry = Some(RetryToken {
        principal: "alice".into(),
        operation: "PutObject".into(),
        invocation_id: "5f0a".into(),
        digest: Bytes::from_static(b"digest"),
    });
    let mut degraded = striped(4);
    degraded.flushed = 0b0111;
    vec![
        Kind::CommitVersion(retried),
        Kind::CommitVersion(put(PLAIN, "striped", body::Kind::Striped(striped(1)))),
        Kind::CommitVersion(put(PLAIN, "striped", body::Kind::Striped(striped(2)))),
        Kind::CommitVersion(put(PLAIN, "in-debt", body::Kind::Striped(degraded))),
        // A null version, then one with an id above it, then a delete marker, then tags.
        Kind::CommitVersion(put(VERSIONED, "k", body::Kind::Striped(striped(3)))),
        set_versioning(Versioning::Enabled),
        Kind::CommitVersion(put(VERSIONED, "k", inline())),
        delete("k", ""),
        Kind::SetTags(SetTags {
            bucket_id: VERSIONED,
            range_epoch: INITIAL_RANGE_EPOCH,
            key: "k".into(),
            version_id: "null".into(),
            tags: vec![Tag { key: "colour".into(), value: "blue".into() }],
        }),
        set_versioning(Versioning::Suspended),
    ]
}

fn uploads() -> Vec<Kind> {
    let mut script = Vec::new();
    for (n, key) in [(1, "kept"), (2, "removed"), (3, "open")] {
        script.push(Kind::CreateUpload(CreateUpload {
            bucket_id: PLAIN,
            range_epoch: INITIAL_RANGE_EPOCH,
            key: key.into(),
            upload_id: vec![n; 16].into(),
            object: Some(record()),
            checksum_algorithm: ChecksumAlgorithm::Unspecified.into(),
            checksum_full_object: false,
        }));
        for number in [1, 3] {
            let body = if number == 1 {
                part::Body::Striped(striped(u64::from(n) * 16))
            } else {
                part::Body::Inline(Bytes::from_static(b"tail"))
            };
            script.push(Kind::CommitPart(CommitPart {
                bucket_id: PLAIN,
                range_epoch: INITIAL_RANGE_EPOCH,
                key: key.into(),
                upload_id: vec![n; 16].into(),
                part: Some(Part {
                    number,
                    size: if number == 1 { 100_000 } else { 4 },
                    etag: format!("{number:032x}"),
                    crc64nvme: 7,
                    has_crc64nvme: true,
                    body: Some(body),
                    ..Part::default()
                }),
            }));
        }
    }
    for (n, key) in [(1, "kept"), (2, "removed")] {
        let named = |number: u32| NamedPart {
            number,
            etag: format!("{number:032x}"),
            checksums: Vec::new(),
        };
        script.push(Kind::CompleteUpload(CompleteUpload {
            bucket_id: PLAIN,
            range_epoch: INITIAL_RANGE_EPOCH,
            key: key.into(),
            upload_id: vec![n; 16].into(),
            parts: vec![named(1), named(3)],
            nonce: Bytes::from_static(b"nonce-nn"),
            ..CompleteUpload::default()
        }));
    }
    script.push(Kind::DeleteObject(DeleteObject {
        bucket_id: PLAIN,
        range_epoch: INITIAL_RANGE_EPOCH,
        key: "removed".into(),
        ..DeleteObject::default()
    }));
    script
}

fn maintenance() -> Vec<Kind> {
    vec![
        Kind::RenewEpoch(RenewEpoch { incarnation: 0x22, lowest_in_flight: u64::MAX }),
        Kind::QueueOrphans(QueueOrphans { writes: Vec::new() }),
    ]
}

fn delete(key: &str, version_id: &str) -> Kind {
    Kind::DeleteObject(DeleteObject {
        bucket_id: VERSIONED,
        range_epoch: INITIAL_RANGE_EPOCH,
        key: key.into(),
        version_id: version_id.into(),
        nonce: Bytes::from_static(b"nonce-dm"),
        owner: "bob".into(),
        ..DeleteObject::default()
    })
}

fn put(bucket_id: u64, key: &str, body: body::Kind) -> CommitVersion {
    let size = match &body {
        body::Kind::Inline(bytes) => bytes.len() as u64,
        body::Kind::Striped(striped) => striped.size,
        body::Kind::Multipart(_) => 0,
    };
    CommitVersion {
        bucket_id,
        range_epoch: INITIAL_RANGE_EPOCH,
        key: key.into(),
        object: Some(ObjectVersion {
            size,
            etag: "5d41402abc4b2a76b9719d911017c592".into(),
            body: Some(Body { kind: Some(body) }),
            ..record()
        }),
        ..CommitVersion::default()
    }
}

fn record() -> ObjectVersion {
    ObjectVersion {
        nonce: Bytes::from_static(b"nonce-01"),
        headers: vec![Header { name: "content-type".into(), value: "text/plain".into() }],
        user_metadata: vec![Header { name: "origin".into(), value: "golden".into() }],
        checksums: vec![Checksum {
            algorithm: ChecksumAlgorithm::Crc32.into(),
            value: Bytes::from_static(&[0x36, 0x10, 0xa6, 0x86]),
            composite_parts: 0,
        }],
        crc64nvme: 0x0102_0304_0506_0708,
        has_crc64nvme: true,
        owner: "alice".into(),
        ..ObjectVersion::default()
    }
}

pub(super) fn striped(counter: u64) -> Striped {
    let id = WriteId { group: HOME, epoch: 1, incarnation: 0x11, counter };
    Striped {
        write_id: id.to_bytes().to_vec().into(),
        placement_group: 5,
        group_epoch: 9,
        data: 2,
        parity: 2,
        cell_bytes: 65_536,
        size: 100_000,
        flushed: 0b1111,
        roots_hash: Bytes::from_static(&[0xab; 32]),
    }
}

/// An imported version, its retained removal, and a replica's delete marker.
pub(super) fn level_12() -> Vec<Kind> {
    let bucket_id = VERSIONED;
    let range_epoch = INITIAL_RANGE_EPOCH;
    let key = || "k".to_owned();
    let rule = NotificationRule {
        id: "rule".into(),
        target: "hook".into(),
        kinds: ChangeKind::Put.bit(),
        prefix: key(),
        suffix: key(),
    };
    let settings = BucketSettings {
        versioning: Versioning::Enabled.into(),
        is_counted: true,
        notifications: vec![rule],
        ..BucketSettings::default()
    };
    let cursor =
        LogCursor { name: "replica".into(), scope: LogScope::All.into(), ..LogCursor::default() };
    let body = Some(Body { kind: Some(body::Kind::Inline("ab".into())) });
    let object =
        ObjectVersion { size: 2, nonce: vec![3; 8].into(), body, ..ObjectVersion::default() };
    let origin = Origin {
        modified_ms: 7,
        version_id: vec![0x11; 16].into(),
        etag: "etag".into(),
        ..Origin::default()
    };
    let version_id = "11111111-1111-1111-1111-111111111111".to_owned();
    vec![
        Kind::CreateBucket(CreateBucket {
            bucket_id,
            name: "lake".into(),
            settings: Some(settings),
            owner: "root".into(),
        }),
        Kind::ChangeLog(ChangeLogCommand { kind: Some(change_log_command::Kind::Put(cursor)) }),
        Kind::CommitVersion(CommitVersion {
            bucket_id,
            range_epoch,
            key: key(),
            object: Some(object),
            origin: Some(origin),
            ..CommitVersion::default()
        }),
        Kind::DeleteObject(DeleteObject {
            bucket_id,
            range_epoch,
            key: key(),
            version_id,
            ..DeleteObject::default()
        }),
        Kind::Role(GroupRole { revision: 1, is_read_only: true, session: 1, last_order: 9 }),
        replicated_marker(),
    ]
}

fn replicated_marker() -> Kind {
    let marker = ObjectVersion {
        delete_marker: true,
        is_null_version: true,
        commit_order: 12,
        ..ObjectVersion::default()
    };
    Kind::ReplicateChange(ReplicateChange {
        bucket_id: VERSIONED,
        range_epoch: INITIAL_RANGE_EPOCH,
        key: "k".into(),
        origin: Some(Origin { session: 2, ..Origin::default() }),
        kind: Some(replicate_change::Kind::Marker(marker)),
    })
}

/// Two overwrites that retain, beside a replica, and the release of the first version.
pub(super) fn level_14() -> Vec<Kind> {
    let cursor =
        LogCursor { name: "replica.b".into(), scope: LogScope::All.into(), ..LogCursor::default() };
    let mut script = incarnations_and_buckets();
    script.push(Kind::ChangeLog(ChangeLogCommand {
        kind: Some(change_log_command::Kind::Put(cursor)),
    }));
    script.extend((1..=3).map(|n| {
        Kind::CommitVersion(CommitVersion {
            precondition: Some(Precondition { retain: true, ..Precondition::default() }),
            ..put(PLAIN, "k", body::Kind::Striped(striped(n)))
        })
    }));
    script.push(Kind::ReleaseRetained(ReleaseRetained {
        is_checksum: false,
        bucket_id: PLAIN,
        range_epoch: INITIAL_RANGE_EPOCH,
        key: "k".into(),
        commit_order: 1,
    }));
    script
}

/// A key with three contents in turn, the second of which is retained.
pub(super) fn contents() -> Vec<Kind> {
    let mut script = incarnations_and_buckets();
    script.extend((1..=3).map(|n| {
        let mut commit = put(PLAIN, "k", body::Kind::Inline(vec![0; n].into()));
        let asked = commit.precondition.get_or_insert_default();
        (asked.records_contents, asked.retain) = (true, n == 3);
        Kind::CommitVersion(commit)
    }));
    script
}

/// Two overwrites in a bucket with a recovery window, which has a gap.
pub(super) fn recovery_window() -> Vec<Kind> {
    let mut script = incarnations_and_buckets();
    let change = Some(set_bucket_settings::Change::RecoveryWindowMs(60_000));
    script.push(Kind::SetBucketSettings(SetBucketSettings {
        bucket_id: PLAIN,
        based_on_revision: 0,
        change,
    }));
    script.extend(
        (1..=3).map(|n| Kind::CommitVersion(put(PLAIN, "k", body::Kind::Striped(striped(n))))),
    );
    let kind = Some(window_command::Kind::Gap(WindowGap { from_ms: 2_000, to_ms: 3_000 }));
    script.push(Kind::Window(WindowCommand { bucket_id: PLAIN, kind }));
    script
}

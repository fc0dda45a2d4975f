//! Buckets from creation to the end, and what every command checks of them.

use super::harness::*;
use super::multipart::{commit, complete, create as create_upload, striped_part};
use crate::ApplyError;
use crate::index::IndexMachine;
use crate::{ApplyContext, Overlay, StateMachine};
use lakeport_kv::{Family, Kv, MemKv};
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::set_bucket_settings::Change;
use lakeport_proto::index::*;
use lakeport_types::TimestampMs;
use prost::Message;

fn create(bucket_id: u64, name: &str) -> Command {
    Command::CreateBucket(CreateBucket {
        bucket_id,
        name: name.into(),
        settings: None,
        owner: "alice".into(),
    })
}

fn seal() -> Command {
    Command::SealBucket(SealBucket { bucket_id: BUCKET })
}

fn drop_bucket() -> Command {
    Command::DropBucket(DropBucket { bucket_id: BUCKET })
}

fn row(outcome: Outcome) -> BucketRow {
    match outcome {
        Outcome::Bucket(row) => row,
        outcome => panic!("{outcome:?}"),
    }
}

#[test]
fn creation_is_idempotent_and_ids_are_used_once() {
    let mut g = Group::new();
    let again = row(g.ok(create(BUCKET, "bucket-7")));
    assert_eq!((again.revision, again.range_epoch), (1, 1));
    g.refused(create(BUCKET, "other"), Reason::BucketExists);
    g.refused(create(8, ""), Reason::InvalidCommand);
    g.ok(seal());
    g.ok(seal());
    g.refused(create(BUCKET, "bucket-7"), Reason::BucketExists);
    g.ok(drop_bucket());
    g.ok(drop_bucket());
    g.refused(create(BUCKET, "bucket-7"), Reason::BucketExists);
    let gone = g.query(query::Kind::GetBucket(GetBucket { bucket_id: BUCKET }));
    assert!(matches!(gone, Answer::Missing(m) if m.reason() == Reason::NoSuchBucket));
}

#[test]
fn only_an_empty_bucket_is_sealed() {
    let mut g = Group::new();
    g.set_versioning(BUCKET, Versioning::Enabled);
    let version = g.put("k", "a").0.version_id;
    g.refused(seal(), Reason::BucketNotEmpty);
    let marker = g.delete("k", "").version_id;
    g.delete("k", &version);
    g.refused(seal(), Reason::BucketNotEmpty);
    g.delete("k", &marker);
    g.refused(drop_bucket(), Reason::BucketNotEmpty);
    g.ok(seal());
    let write = g.write();
    let late = g.put_command("k", "b", &write);
    g.refused(Command::CommitVersion(late), Reason::NoSuchBucket);
    let upload = CreateUpload {
        bucket_id: BUCKET,
        range_epoch: 1,
        key: "k".into(),
        upload_id: vec![1; 16].into(),
        ..CreateUpload::default()
    };
    g.refused(Command::CreateUpload(upload), Reason::NoSuchBucket);
    let unknown = SealBucket { bucket_id: 99 };
    g.refused(Command::SealBucket(unknown), Reason::NoSuchBucket);
}

/// A deletion used to abort uploads first and to seal the bucket afterwards. An object that came in
/// between kept the bucket, and the uploads were gone all the same.
#[test]
fn a_closed_bucket_lets_go_of_its_uploads() {
    let mut g = Group::new();
    let close = || Command::CloseBucket(CloseBucket { bucket_id: BUCKET });
    g.ok(Command::CreateUpload(create_upload(1)));
    let write = g.write();
    g.ok(commit(1, striped_part(1, "e", &write)));
    g.put("k", "a");
    g.refused(close(), Reason::BucketNotEmpty);
    assert_eq!(g.state(&write), WriteState::Referenced);
    g.delete("k", "");
    g.refused(seal(), Reason::BucketNotEmpty);
    g.ok(close());
    g.ok(close());

    g.refused(Command::CreateUpload(create_upload(2)), Reason::NoSuchBucket);
    let late = g.write();
    g.refused(commit(1, striped_part(2, "f", &late)), Reason::NoSuchBucket);
    g.refused(Command::CompleteUpload(complete(1, &[(1, "e")])), Reason::NoSuchBucket);
    g.refused(drop_bucket(), Reason::BucketNotEmpty);
    g.ok(Command::AbortUpload(AbortUpload {
        bucket_id: BUCKET,
        key: "k".into(),
        upload_id: vec![1; 16].into(),
    }));
    g.ok(drop_bucket());
    assert_eq!(g.state(&write), WriteState::Garbage);
    g.refused(close(), Reason::NoSuchBucket);
}

#[test]
fn settings_name_what_they_are_based_on() {
    let mut g = Group::new();
    let set = |based_on_revision, change| {
        Command::SetBucketSettings(SetBucketSettings {
            bucket_id: BUCKET,
            based_on_revision,
            change: Some(change),
        })
    };
    let document = |name: &str, body: &'static [u8], remove| {
        Change::Document(Document { name: name.into(), body: body.into(), remove })
    };
    let tagged = row(
        g.ok(set(1, Change::Tags(Tags { tags: vec![Tag { key: "a".into(), value: "b".into() }] })))
    );
    assert_eq!(tagged.revision, 2);
    g.refused(set(1, document("policy", b"{}", false)), Reason::StaleRevision);
    g.ok(set(2, document("policy", b"{}", false)));
    let enabled = row(g.ok(set(0, Change::Versioning(Versioning::Enabled.into()))));
    let settings = enabled.settings.clone().unwrap();
    assert_eq!(settings.versioning(), Versioning::Enabled);
    assert_eq!(settings.documents["policy"].as_ref(), b"{}");
    assert_eq!(settings.tags.len(), 1);
    assert_eq!(
        g.query(query::Kind::GetBucket(GetBucket { bucket_id: BUCKET })),
        Answer::Bucket(enabled)
    );
    let back = Change::Versioning(Versioning::Unversioned.into());
    g.refused(set(0, back), Reason::InvalidCommand);
    g.refused(set(0, Change::Versioning(77)), Reason::InvalidCommand);
    let huge = Change::Document(Document {
        name: "policy".into(),
        body: vec![0; 600_000].into(),
        remove: false,
    });
    g.refused(set(0, huge), Reason::InvalidCommand);
    let bare = row(g.ok(set(0, document("policy", b"", true))));
    assert!(bare.settings.unwrap().documents.is_empty());
}

#[test]
fn range_epoch_and_key_are_checked() {
    let mut g = Group::new();
    let write = g.write();
    let good = g.put_command("k", "a", &write);
    let mut check = |change: &dyn Fn(&mut CommitVersion), reason| {
        let mut command = good.clone();
        change(&mut command);
        g.refused(Command::CommitVersion(command), reason);
    };
    check(&|c| c.range_epoch = 2, Reason::StaleRange);
    check(&|c| c.bucket_id = 99, Reason::NoSuchBucket);
    check(&|c| c.key = String::new(), Reason::InvalidCommand);
    check(&|c| c.key = "a\0b".into(), Reason::InvalidCommand);
    check(&|c| c.key = "k".repeat(1025), Reason::InvalidCommand);
    check(&|c| c.object = None, Reason::InvalidCommand);
    check(&|c| c.object.as_mut().unwrap().delete_marker = true, Reason::InvalidCommand);
    check(&|c| c.object.as_mut().unwrap().nonce = vec![1; 7].into(), Reason::InvalidCommand);
    check(&|c| c.object.as_mut().unwrap().owner = "x".repeat(40_000), Reason::InvalidCommand);
    check(
        &|c| {
            c.object.as_mut().unwrap().body =
                Some(Body { kind: Some(body::Kind::Inline(vec![0; 16_385].into())) });
            c.object.as_mut().unwrap().size = 16_385;
        },
        Reason::InvalidCommand,
    );
    for key in ["../x", "//", "a//b", "é", "\u{10ffff}", &"k".repeat(1024)] {
        g.put(key, "e");
        assert_eq!(g.etag(key, ""), Ok("e".into()), "{key}");
    }
}

/// A command of a later version stops the node; nothing is skipped.
#[test]
fn unknown_commands_stop_the_node() {
    let machine = IndexMachine::new(HOME);
    let kv = MemKv::new();
    let rows = kv.rows(Family("rows"));
    let ctx = ApplyContext { index: 1, term: 1, stamp: TimestampMs(1) };
    let apply = |command: &[u8]| machine.apply(&mut Overlay::new(&*rows), ctx, command);
    let newer =
        lakeport_proto::index::Command { version: 2, kind: Some(seal()), ..Default::default() };
    assert!(matches!(
        apply(&newer.encode_to_vec()),
        Err(ApplyError::UnknownCommand { version: 2, .. })
    ));
    // Version 1, and field 99 that this version has never heard of.
    assert!(matches!(
        apply(&[0x08, 1, 0x9a, 0x06, 0]),
        Err(ApplyError::UnknownCommand { version: 1, .. })
    ));
    assert!(matches!(apply(&[0xff]), Err(ApplyError::Corrupt { .. })));
    assert!(matches!(machine.query(&*rows, &[]), Err(ApplyError::UnknownQuery { .. })));
}

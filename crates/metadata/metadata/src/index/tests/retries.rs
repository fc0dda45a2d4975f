//! A client that never heard of its success asks again.

use super::harness::*;
use crate::index::limits::RETRY_TTL_MS;
use bytes::Bytes;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::*;

fn token(invocation: &str, digest: &'static [u8]) -> Option<RetryToken> {
    Some(RetryToken {
        principal: "alice".into(),
        operation: "PutObject".into(),
        invocation_id: invocation.into(),
        digest: Bytes::from_static(digest),
    })
}

fn put(
    g: &mut Group,
    etag: &str,
    precondition: Option<Precondition>,
    retry: Option<RetryToken>,
) -> (Command, Striped) {
    let write = g.write();
    let command = CommitVersion { precondition, retry, ..g.put_command("k", etag, &write) };
    (Command::CommitVersion(command), write)
}

/// The failure of trinodb/trino#27402: the PUT commits, the answer is lost, and the retry meets its
/// own success as 412.
#[test]
fn a_retry_of_a_create_gets_the_first_outcome() {
    let mut g = Group::new();
    let (first, kept) = put(&mut g, "a", create_only(), token("i1", b"d"));
    let (again, spare) = put(&mut g, "a", create_only(), token("i1", b"d"));
    let told = g.committed(first);
    assert!(!told.replayed);
    let retold = g.committed(again);
    assert_eq!(retold, Committed { replayed: true, ..told });
    assert_eq!(g.state(&kept), WriteState::Referenced);
    assert_eq!(g.state(&spare), WriteState::Garbage);
    assert_eq!((g.status().n_garbage, g.status().n_objects), (1, 1));
}

#[test]
fn what_is_no_retry() {
    let mut g = Group::new();
    let (first, _) = put(&mut g, "a", create_only(), token("i1", b"d"));
    g.ok(first);
    let mut check = |retry: Option<RetryToken>, why: &str| {
        let (command, write) = put(&mut g, "a", create_only(), retry);
        g.refused(command, Reason::PreconditionFailed);
        assert_eq!(g.state(&write), WriteState::InFlight, "{why}");
    };
    check(None, "no token");
    check(token("i2", b"d"), "another invocation");
    check(token("i1", b"other"), "another body");
    check(token("", b"d"), "no invocation id");
    let mut foreign = token("i1", b"d").unwrap();
    foreign.principal = "bob".into();
    check(Some(foreign), "another principal");
    let mut other = token("i1", b"d").unwrap();
    other.operation = "CopyObject".into();
    check(Some(other), "another operation");
}

/// A retry after somebody else's write is still a retry: the first outcome, and the later object
/// stays.
#[test]
fn a_retry_does_not_undo_what_came_between() {
    let mut g = Group::new();
    let (first, _) = put(&mut g, "a", None, token("i1", b"d"));
    let (between, kept) = put(&mut g, "b", None, None);
    let (again, spare) = put(&mut g, "a", None, token("i1", b"d"));
    g.ok(first);
    g.ok(between);
    assert_eq!(g.committed(again).etag, "a");
    assert_eq!(g.etag("k", ""), Ok("b".into()));
    assert_eq!(g.state(&kept), WriteState::Referenced);
    assert_eq!(g.state(&spare), WriteState::Garbage);
}

#[test]
fn a_refusal_is_not_remembered() {
    let mut g = Group::new();
    let (refused, _) = put(&mut g, "a", if_match("x"), token("i1", b"d"));
    g.refused(refused, Reason::NoSuchKey);
    g.put("k", "x");
    let (again, _) = put(&mut g, "a", if_match("x"), token("i1", b"d"));
    assert!(!g.committed(again).replayed);
}

#[test]
fn outcomes_are_forgotten_by_stamped_time() {
    let mut g = Group::new();
    let (first, _) = put(&mut g, "a", None, token("i1", b"d"));
    g.ok(first);
    let rows = g.snapshot_rows().len();
    g.now_ms += RETRY_TTL_MS - 1;
    let (again, spare) = put(&mut g, "a", None, token("i1", b"d"));
    assert!(g.committed(again).replayed);
    assert_eq!(g.state(&spare), WriteState::Garbage);
    g.now_ms += 1;
    let (late, _) = put(&mut g, "b", create_only(), token("i1", b"d"));
    g.refused(late, Reason::PreconditionFailed);
    // Any applied command clears the expired rows away: the outcome and when to forget it, against
    // the spare write's row and its place in the queue.
    g.delete("nothing", "");
    assert_eq!(g.snapshot_rows().len(), rows);
}

/// A clock that jumps back must not bring expired outcomes, or time itself, back.
#[test]
fn stamps_never_go_back() {
    let mut g = Group::new();
    let later = g.put("a", "e").0.modified_ms;
    g.now_ms -= 500_000;
    assert_eq!(g.put("b", "e").0.modified_ms, later);
    assert_eq!(g.status().last_stamp_ms, later);
}

#[test]
fn deletes_and_copies_are_recognised_too() {
    let mut g = Group::new();
    g.set_versioning(BUCKET, Versioning::Enabled);
    let source = g.put("k", "a").0;
    let mut first = g.delete_command("k", "");
    first.retry = token("i1", b"");
    let mut again = g.delete_command("k", "");
    again.retry = token("i1", b"");
    let told = g.deleted(Command::DeleteObject(first));
    assert_eq!(g.deleted(Command::DeleteObject(again)), told);
    assert_eq!(g.versions(BUCKET, 10).len(), 2);

    let copy = |g: &mut Group| {
        let nonce = g.nonce();
        Command::CopyVersion(CopyVersion {
            source_bucket_id: BUCKET,
            source_key: "k".into(),
            source_commit_order: source.commit_order,
            bucket_id: BUCKET,
            range_epoch: 1,
            key: "copy".into(),
            precondition: create_only(),
            object: Some(ObjectVersion { nonce, ..ObjectVersion::default() }),
            retry: token("i2", b""),
        })
    };
    let first = copy(&mut g);
    let again = copy(&mut g);
    let told = g.committed(first);
    let retold = g.committed(again);
    assert_eq!(retold.version_id, told.version_id);
    assert!(retold.replayed);
}

/// The proposer itself may send one command twice, when it never heard of the first outcome and no
/// client token goes with it.
#[test]
fn the_same_write_twice_is_one_version() {
    let mut g = Group::new();
    let write = g.write();
    let command = CommitVersion { precondition: create_only(), ..g.put_command("k", "a", &write) };
    let told = g.committed(Command::CommitVersion(command.clone()));
    let retold = g.committed(Command::CommitVersion(command.clone()));
    assert_eq!(retold, Committed { replayed: true, ..told });
    // Once it was overwritten there is nothing to tell any more, and nothing may be changed.
    g.put("k", "b");
    g.refused(Command::CommitVersion(command.clone()), Reason::InvalidCommand);
    let elsewhere = CommitVersion { key: "other".into(), ..command };
    g.refused(Command::CommitVersion(elsewhere), Reason::InvalidCommand);
    assert_eq!(g.state(&write), WriteState::Garbage);
}

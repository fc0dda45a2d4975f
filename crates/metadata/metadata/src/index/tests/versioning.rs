//! What the three versioning states make of writes and removals, step by step.

use super::harness::*;
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::*;

/// One step on key `k`: puts name their ETag, and versions are named by the ETag they were put
/// with (`!n` for the n-th delete marker, counted from 1).
enum Step {
    Enable,
    Suspend,
    Put(&'static str),
    Delete,
    DeleteVersion(&'static str),
    DeleteNull,
}
use Step::*;

/// Plays the steps, then compares the key's versions (newest first; `!` for a delete marker, and
/// `0` behind a null version), and the ETags of versions whose bytes are garbage.
fn check(steps: &[Step], versions: &str, garbage: &str) {
    let mut g = Group::new();
    let mut ids: Vec<(String, String)> = Vec::new();
    let mut writes: Vec<(String, Striped)> = Vec::new();
    let mut n_markers = 0;
    for step in steps {
        match step {
            Enable => g.set_versioning(BUCKET, Versioning::Enabled),
            Suspend => g.set_versioning(BUCKET, Versioning::Suspended),
            Put(etag) => {
                let (committed, write) = g.put("k", etag);
                ids.push((etag.to_string(), committed.version_id));
                writes.push((etag.to_string(), write));
            }
            Delete => {
                let deleted = g.delete("k", "");
                if deleted.delete_marker {
                    n_markers += 1;
                    ids.push((format!("!{n_markers}"), deleted.version_id));
                }
            }
            DeleteVersion(name) => {
                let (_, id) = ids.iter().find(|(n, _)| n == name).unwrap().clone();
                let deleted = g.delete("k", &id);
                assert!(deleted.existed, "{name}");
                assert_eq!(deleted.delete_marker, name.starts_with('!'));
                assert_eq!(deleted.version_id, id);
            }
            DeleteNull => {
                g.delete("k", "null");
            }
        }
    }
    for page in [1, 2, 1000] {
        let listed: Vec<String> = g.versions(BUCKET, page).iter().map(describe).collect();
        assert_eq!(listed.join(" "), versions, "page of {page}");
    }
    let listed = g.versions(BUCKET, 1000);
    let latest: Vec<bool> = listed.iter().map(|v| v.is_latest).collect();
    assert_eq!(latest.iter().filter(|l| **l).count(), usize::from(!listed.is_empty()));
    assert!(latest.first().copied().unwrap_or(true));
    for version in &listed {
        let object = version.object.as_ref().unwrap();
        match g.lookup(BUCKET, "k", &version.version_id) {
            Answer::Object(found) => assert_eq!(found.etag, object.etag),
            Answer::Missing(missing) => {
                assert_eq!(missing.reason(), Reason::MethodNotAllowed);
                assert!(object.delete_marker && missing.delete_marker);
            }
            answer => panic!("{answer:?}"),
        }
    }
    let dead: Vec<&str> = writes
        .iter()
        .filter(|(_, write)| g.state(write) == WriteState::Garbage)
        .map(|(etag, _)| etag.as_str())
        .collect();
    assert_eq!(dead.join(" "), garbage);
    let n_objects = listed.iter().filter(|v| !v.object.as_ref().unwrap().delete_marker).count();
    assert_eq!(g.status().n_objects, n_objects as u64);
    assert_eq!(g.status().n_garbage, dead.len() as u64);
}

fn describe(version: &ListedObject) -> String {
    let object = version.object.as_ref().unwrap();
    let null = if object.is_null_version { "0" } else { "" };
    assert_eq!(object.is_null_version, version.version_id == "null");
    assert!(object.body.is_none() && object.headers.is_empty());
    if object.delete_marker { format!("!{null}") } else { format!("{}{null}", object.etag) }
}

#[test]
fn never_versioned() {
    check(&[], "", "");
    check(&[Put("a")], "a0", "");
    check(&[Put("a"), Put("b")], "b0", "a");
    check(&[Put("a"), Delete], "", "a");
    check(&[Delete], "", "");
    check(&[Put("a"), DeleteNull], "", "a");
    check(&[Put("a"), Delete, Put("b")], "b0", "a");
}

#[test]
fn enabled() {
    check(&[Enable, Put("a"), Put("b")], "b a", "");
    check(&[Enable, Delete], "!", "");
    check(&[Enable, Put("a"), Delete, Delete], "! ! a", "");
    check(&[Enable, Put("a"), Delete, DeleteVersion("!1")], "a", "");
    check(&[Enable, Put("a"), Put("b"), DeleteVersion("b")], "a", "b");
    check(&[Enable, Put("a"), Put("b"), DeleteVersion("a")], "b", "a");
    check(&[Enable, Put("a"), Put("b"), Put("c"), DeleteVersion("b")], "c a", "b");
    check(&[Enable, Put("a"), DeleteVersion("a"), Put("b")], "b", "a");
    check(&[Enable, Put("a"), DeleteNull], "a", "");
}

#[test]
fn enabled_on_objects_that_were_there() {
    check(&[Put("a"), Enable, Put("b")], "b a0", "");
    check(&[Put("a"), Enable, Put("b"), DeleteNull], "b", "a");
    check(&[Put("a"), Enable, Delete], "! a0", "");
    check(&[Put("a"), Enable, Put("b"), DeleteVersion("b")], "a0", "b");
    check(&[Put("a"), Enable, Put("b"), DeleteVersion("b"), DeleteNull], "", "a b");
}

#[test]
fn suspended() {
    check(&[Suspend, Put("a"), Put("b")], "b0", "a");
    check(&[Suspend, Put("a"), Delete], "!0", "a");
    check(&[Suspend, Delete, Delete], "!0", "");
    check(&[Enable, Put("a"), Suspend, Put("b")], "b0 a", "");
    check(&[Enable, Put("a"), Suspend, Put("b"), Put("c")], "c0 a", "b");
    check(&[Enable, Put("a"), Suspend, Delete], "!0 a", "");
    check(&[Enable, Put("a"), Suspend, Delete, DeleteNull], "a", "");
}

/// The null version is replaced wherever it lies, also below versions that came after it.
#[test]
fn null_version_below_others() {
    let low = || vec![Put("a"), Enable, Put("b"), Put("c"), Suspend];
    let then = |more: Vec<Step>| low().into_iter().chain(more).collect::<Vec<_>>();
    check(&low(), "c b a0", "");
    check(&then(vec![Put("d")]), "d0 c b", "a");
    check(&then(vec![Delete]), "!0 c b", "a");
    check(&then(vec![Put("d"), Put("e")]), "e0 c b", "a d");
    check(&then(vec![Put("d"), Enable, Put("e"), Suspend, Put("f")]), "f0 e c b", "a d");
    check(&then(vec![DeleteVersion("c"), DeleteVersion("b"), Put("d")]), "d0", "a b c");
    check(&then(vec![DeleteVersion("c"), Enable, Put("d"), DeleteNull]), "d b", "a c");
}

/// The null version comes to the top again and goes: nothing may still point to where it lay.
#[test]
fn null_version_comes_to_the_top_and_goes() {
    check(
        &[Put("a"), Enable, Put("b"), DeleteVersion("b"), DeleteNull, Put("c"), Suspend, Put("d")],
        "d0 c",
        "a b",
    );
    check(&[Put("a"), Enable, Put("b"), DeleteNull, Suspend, Put("c")], "c0 b", "a");
}

#[test]
fn version_ids_displayed() {
    let mut g = Group::new();
    assert_eq!(g.put("k", "a").0.version_id, "");
    g.set_versioning(BUCKET, Versioning::Enabled);
    assert_eq!(g.put("k", "b").0.version_id.len(), 32);
    g.set_versioning(BUCKET, Versioning::Suspended);
    assert_eq!(g.put("k", "c").0.version_id, "null");
    assert_eq!(g.delete("k", "").version_id, "null");
}

/// Several commands of one Raft entry share its index; their versions must not.
#[test]
fn one_entry_makes_two_versions() {
    let mut g = Group::new();
    g.set_versioning(BUCKET, Versioning::Enabled);
    let a = g.write();
    let b = g.write();
    let commands = [("a", &a), ("b", &b)]
        .map(|(etag, write)| Command::CommitVersion(g.put_command("k", etag, write)));
    g.batch(commands.into());
    let etags: Vec<String> = g.versions(BUCKET, 10).iter().map(describe).collect();
    assert_eq!(etags, ["b", "a"]);
}

#[test]
fn lookups_that_find_nothing() {
    let mut g = Group::new();
    let check = |g: &Group, key: &str, version: &str, reason| {
        assert_eq!(g.etag(key, version), Err(reason), "{key} {version}");
    };
    check(&g, "k", "", Reason::NoSuchKey);
    check(&g, "k", "null", Reason::NoSuchVersion);
    check(&g, "k", "nonsense", Reason::NoSuchVersion);
    g.set_versioning(BUCKET, Versioning::Enabled);
    let version = g.put("k", "a").0.version_id;
    // The right order with another nonce is another version.
    let other = format!("{}ffffffffffffffff", &version[..16]);
    check(&g, "k", &other, Reason::NoSuchVersion);
    assert_eq!(g.etag("k", &version), Ok("a".into()));
    g.put("k", "b");
    check(&g, "k", &other, Reason::NoSuchVersion);
    assert_eq!(g.etag("k", &version), Ok("a".into()));
    let marker = g.delete("k", "").version_id;
    match g.lookup(BUCKET, "k", "") {
        Answer::Missing(missing) => {
            assert_eq!(missing.reason(), Reason::NoSuchKey);
            assert!(missing.delete_marker);
            assert_eq!(missing.version_id, marker);
        }
        answer => panic!("{answer:?}"),
    }
    check(&g, "k", &marker, Reason::MethodNotAllowed);
    match g.lookup(99, "k", "") {
        Answer::Missing(missing) => assert_eq!(missing.reason(), Reason::NoSuchBucket),
        answer => panic!("{answer:?}"),
    }
}

#[test]
fn preconditions_are_evaluated_in_commit_order() {
    let mut g = Group::new();
    let put = |g: &mut Group, etag: &str, precondition: Option<Precondition>| {
        let write = g.write();
        let mut command = g.put_command("k", etag, &write);
        command.precondition = precondition;
        (Command::CommitVersion(command), write)
    };
    let (replace_nothing, write) = put(&mut g, "x", if_match("a"));
    g.refused(replace_nothing, Reason::NoSuchKey);
    assert_eq!(g.state(&write), WriteState::InFlight);

    // Two writers race for one key in one entry: one wins.
    let (first, winner) = put(&mut g, "a", create_only());
    let (second, loser) = put(&mut g, "b", create_only());
    let outcomes = g.batch(vec![first, second]);
    assert!(matches!(outcomes[0], outcome::Kind::Committed(_)));
    assert!(matches!(&outcomes[1], outcome::Kind::Refused(r)
        if r.reason() == Reason::PreconditionFailed));
    assert_eq!(g.state(&winner), WriteState::Referenced);
    assert_eq!(g.state(&loser), WriteState::InFlight);

    let (wrong, _) = put(&mut g, "c", if_match("b"));
    g.refused(wrong, Reason::PreconditionFailed);
    let (right, _) = put(&mut g, "c", if_match("a"));
    g.ok(right);
    assert_eq!(g.etag("k", ""), Ok("c".into()));

    // A delete marker counts as absent.
    g.set_versioning(BUCKET, Versioning::Enabled);
    let mut wrong = g.delete_command("k", "");
    wrong.precondition = if_match("a");
    g.refused(Command::DeleteObject(wrong), Reason::PreconditionFailed);
    let mut right = g.delete_command("k", "");
    right.precondition = if_match("c");
    g.ok(Command::DeleteObject(right));
    let (create, _) = put(&mut g, "d", create_only());
    g.ok(create);
    assert_eq!(g.etag("k", ""), Ok("d".into()));
}

#[test]
fn tags_change_in_place() {
    let mut g = Group::new();
    g.set_versioning(BUCKET, Versioning::Enabled);
    let first = g.put("k", "a").0;
    g.put("k", "b");
    let set = |version_id: &str, value: &str| {
        Command::SetTags(SetTags {
            bucket_id: BUCKET,
            range_epoch: 1,
            key: "k".into(),
            version_id: version_id.into(),
            tags: vec![Tag { key: "t".into(), value: value.into() }],
        })
    };
    let tag = |g: &Group, version_id: &str| match g.lookup(BUCKET, "k", version_id) {
        Answer::Object(object) => (object.etag, object.tags[0].value.clone(), object.modified_ms),
        answer => panic!("{answer:?}"),
    };
    g.now_ms += 5_000;
    let told = g.committed(set(&first.version_id, "old"));
    assert_eq!((told.version_id, told.etag), (first.version_id.clone(), "a".into()));
    g.ok(set("", "new"));
    assert_eq!(tag(&g, &first.version_id), ("a".into(), "old".into(), first.modified_ms));
    assert_eq!(tag(&g, "").1, "new");
    let marker = g.delete("k", "").version_id;
    g.refused(set("", "x"), Reason::NoSuchKey);
    g.refused(set(&marker, "x"), Reason::MethodNotAllowed);
    g.refused(set("null", "x"), Reason::NoSuchVersion);
    g.refused(set("nonsense", "x"), Reason::NoSuchVersion);
}

/// A copy shares the bytes; they go with the last holder, and a copy onto itself loses nothing.
#[test]
fn copies_hold_the_same_bytes() {
    let mut g = Group::new();
    let (source, write) = g.put("a", "e");
    let copy = |g: &mut Group, from: &Committed, to: &str| {
        let nonce = g.nonce();
        Command::CopyVersion(CopyVersion {
            source_bucket_id: BUCKET,
            source_key: "a".into(),
            source_commit_order: from.commit_order,
            bucket_id: BUCKET,
            range_epoch: 1,
            key: to.into(),
            object: Some(ObjectVersion { nonce, owner: "bob".into(), ..ObjectVersion::default() }),
            ..CopyVersion::default()
        })
    };
    let holders = |g: &Group| -> u64 {
        (0..N_PLACEMENT_GROUPS).flat_map(|pg| g.references(pg, false)).map(|r| r.n_holders).sum()
    };
    let to_b = copy(&mut g, &source, "b");
    let told = g.committed(to_b);
    assert_eq!((told.etag.as_str(), told.size), ("e", 10));
    assert_eq!(holders(&g), 2);
    let to_itself = copy(&mut g, &source, "a");
    g.ok(to_itself);
    assert_eq!(holders(&g), 2);
    // The version that was looked up is gone by now, though the key is not.
    let stale = copy(&mut g, &source, "c");
    g.refused(stale, Reason::SourceGone);
    g.delete("a", "");
    assert_eq!(g.state(&write), WriteState::Referenced);
    g.delete("b", "");
    assert_eq!(g.state(&write), WriteState::Garbage);
    assert_eq!(g.status().n_garbage, 1);
}

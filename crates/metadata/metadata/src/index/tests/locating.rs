//! Where many objects lie, in one question.

use super::harness::*;
use super::multipart;
use crate::index::limits::MAX_LOCATED_KEYS;
use bytes::Bytes;
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::query::Kind as Query;
use lakeport_proto::index::*;

fn locate(g: &Group, bucket_id: u64, keys: Vec<String>) -> Answer {
    g.query(Query::LocateObjects(LocateObjects { bucket_id, keys }))
}

/// What is known of a write that has one.
fn of(write: &Striped) -> Location {
    Location {
        placement_group: write.placement_group,
        size: write.size,
        cell_bytes: write.cell_bytes,
    }
}

#[test]
fn every_key_has_its_answer() {
    let mut g = Group::new();
    let (_, a) = g.put("a", "1");
    let (_, b) = g.put("b", "2");
    assert_ne!(a.placement_group, b.placement_group);
    let (_, newer) = g.put("b", "3");
    let inline = CommitVersion {
        object: Some(object("4", body::Kind::Inline(Bytes::from_static(b"x")))),
        ..g.put_command("inline", "4", &a)
    };
    g.ok(Command::CommitVersion(inline));
    g.set_versioning(BUCKET, Versioning::Enabled);
    g.put("gone", "5");
    g.delete("gone", "");
    g.ok(Command::CreateUpload(multipart::create(1)));
    let parts = [g.write(), g.write()];
    for (number, write) in (1..).zip(&parts) {
        let part = multipart::striped_part(number, "e", write);
        g.ok(multipart::commit(1, part));
    }
    let complete = multipart::complete(1, &[(1, "e"), (2, "e")]);
    g.ok(Command::CompleteUpload(complete));

    let nowhere = Location::default();
    for (key, expected) in [
        ("b", of(&newer)),
        ("a", of(&a)),
        ("inline", nowhere),
        ("gone", nowhere),
        ("k", of(&parts[0])),
        ("never", nowhere),
        ("a", of(&a)),
    ] {
        let locations = vec![expected];
        let answer = locate(&g, BUCKET, vec![key.to_owned()]);
        assert_eq!(answer, Answer::Locations(Locations { locations }), "{key}");
    }
    let all = locate(&g, BUCKET, ["never", "b", "a"].map(str::to_owned).into());
    let locations = vec![nowhere, of(&newer), of(&a)];
    assert_eq!(all, Answer::Locations(Locations { locations }));
    let elsewhere = locate(&g, BUCKET + 1, vec!["a".to_owned()]);
    let locations = vec![nowhere];
    assert_eq!(elsewhere, Answer::Locations(Locations { locations }));
}

#[test]
fn a_question_has_a_limit() {
    let g = Group::new();
    let ask = |n: usize| locate(&g, BUCKET, vec!["k".to_owned(); n]);
    assert!(matches!(ask(MAX_LOCATED_KEYS), Answer::Locations(l) if l.locations.len() == 1_000));
    assert!(matches!(ask(MAX_LOCATED_KEYS + 1), Answer::Missing(_)));
}
